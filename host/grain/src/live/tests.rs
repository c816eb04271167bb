//! The rules of live reads, without a turn.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{Ballot, GrainKey, GrainName, GrainType, HostId, ModuleHash, Revision};
use granary_core::message::Reply;
use granary_core::rows::entries::Content;
use granary_schema::description::Contract;
use serde_json::json;

use super::following::BATCH_LIMIT;
use super::ranges::ReadRange;
use super::sources::{GRAIN_LIMIT, RANGE_LIMIT};
use super::{Due, Following, RowChanges, Sources};
use crate::deployed::Deployed;
use crate::rows::bodies::{KeyedRow, Page};
use crate::rows::cursors::of_lookup;
use crate::rows::footprint::Footprint;
use crate::rows::lookup::{Plan, parse_lookup};

fn card(key: impl ToString) -> GrainName {
    GrainName::new(
        GrainType::new("card").unwrap(),
        GrainKey::new(&key.to_string()).unwrap(),
    )
}

fn deployed() -> Arc<Deployed> {
    let result = json!({"type": "object", "properties": {"rank": {"type": "integer"}}});
    let description = json!({
        "name": "card", "durability": "committed", "edition": 3,
        "methods": [{"name": "row", "kind": "read", "result": result}],
        "row": {"method": "row", "indexes": [{"name": "ranks", "fields": ["rank"]}]},
    });
    Arc::new(Deployed {
        kind: card("a").kind,
        revision: Revision(1),
        module: ModuleHash([0; 32]),
        at_ms: 0,
        contract: Arc::new(Contract::of(serde_json::from_value(description).unwrap()).unwrap()),
        imports_effects: false,
        is_tombstone: false,
    })
}

fn row(rank: usize) -> Content {
    Content::Row(format!(r#"{{"rank":{rank}}}"#).into(), 1)
}

fn moved(key: &str, rank: usize) -> Arc<RowChanges> {
    RowChanges::new(deployed(), vec![(card(key).key, row(rank))])
}

/// A full page of the ranks from `least` on, whose only row is that of `key`, at the rank 20.
fn page(least: usize, key: &str) -> ReadRange {
    let lookup = parse_lookup(json!({"gte": least, "limit": 1}).to_string().as_bytes()).unwrap();
    let plan = Plan::new(&deployed(), "ranks", &lookup, None).unwrap();
    let entry = [&row(20).values(&plan.index).unwrap()[0], key.as_bytes()].concat();
    let page = Page {
        rows: vec![KeyedRow {
            key: key.to_owned(),
            row: None,
        }],
        cursor: Some(of_lookup(plan.index.id, &plan.range, &entry)),
        ..Page::default()
    };
    ReadRange::new(&card(key).kind, &plan, Footprint::of_page_alone(&plan, &page))
}

fn sources(grains: &[&str], ranges: impl IntoIterator<Item = ReadRange>) -> Sources {
    let mut sources = Sources::default();
    grains.iter().for_each(|key| sources.add_grain(&card(key), None));
    ranges.into_iter().for_each(|range| sources.add_range(range));
    sources
}

fn evaluate(following: &mut Following, sources: Sources) -> Result<Due, Code> {
    following.begin();
    following.finish(Some(sources)).map_err(|failure| failure.code)
}

fn reply(result: Result<Vec<u8>, CallFailure>) -> Reply {
    Reply {
        result,
        ..Reply::refused(CallFailure::moved())
    }
}

#[test]
fn only_a_new_source_needs_another_evaluation() {
    let following = &mut Following::default();
    assert_eq!(evaluate(following, sources(&[], [])), Ok(Due::OnChange));
    assert_eq!(evaluate(following, sources(&["a", "b"], [])), Ok(Due::Now));
    assert_eq!(evaluate(following, sources(&["b"], [])), Ok(Due::OnChange));
    assert_eq!(evaluate(following, sources(&["a"], [])), Ok(Due::Now));
    assert_eq!(evaluate(following, sources(&["a"], [page(10, "a")])), Ok(Due::Now));
    // The type's rows are followed already.
    assert_eq!(evaluate(following, sources(&["a"], [page(5, "a")])), Ok(Due::OnChange));
    following.begin();
    assert_eq!(following.finish(None), Ok(Due::OnChange));
    assert_eq!((following.grains().len(), following.row_types().len()), (1, 1));
}

#[test]
fn a_row_matters_if_it_was_on_the_page_or_belongs_there() {
    let following = &mut Following::default();
    evaluate(following, sources(&[], [page(10, "a")])).unwrap();
    let matters =
        [("a", 0), ("b", 10), ("b", 9), ("b", 21)].map(|(key, rank)| following.rows_changed(&moved(key, rank)));
    assert_eq!(matters, [true, true, false, false]);
}

#[test]
fn changes_during_an_evaluation_are_compared_with_its_result() {
    let following = &mut Following::default();
    evaluate(following, sources(&[], [page(10, "a")])).unwrap();
    for (found, due) in [("b", Due::Now), ("c", Due::OnChange)] {
        following.begin();
        assert!(!following.rows_changed(&moved("b", 0)));
        assert_eq!(following.finish(Some(sources(&[], [page(10, found)]))), Ok(due));
    }
    following.begin();
    assert!((0..BATCH_LIMIT).all(|_| !following.rows_changed(&moved("z", 0))));
    assert!(following.rows_changed(&moved("z", 0)));
}

#[test]
fn repeats_count_once_towards_the_limits() {
    let mut full = sources(&[], (0..RANGE_LIMIT).map(|least| page(least, "a")));
    (0..GRAIN_LIMIT).for_each(|key| full.add_grain(&card(key), None));
    let following = &mut Following::default();
    let mut with = |below: Sources| {
        let mut all = full.clone();
        all.merge(below);
        evaluate(following, all)
    };
    assert_eq!(with(full.clone()), Ok(Due::Now));
    assert_eq!(with(sources(&[], [page(0, "b")])), Ok(Due::Soon));
    assert_eq!(with(sources(&["other"], [])), Err(Code::TooLarge));
    assert_eq!(with(sources(&[], [page(RANGE_LIMIT, "a")])), Err(Code::TooLarge));
}

#[test]
fn a_reply_is_as_before_once_its_sources_are_detached() {
    let mut listed = sources(&["a"], [page(10, "a")]);
    listed.add_type(&card("a").kind, Revision(7));
    let failure = |error: Option<&[u8]>| CallFailure {
        error: error.map(Vec::from),
        ..CallFailure::before(Code::GuestError, "no")
    };
    for result in [
        Ok(b"1".to_vec()),
        Ok(Vec::new()),
        Err(failure(None)),
        Err(failure(Some(b"2"))),
    ] {
        let (plain, mut live) = (reply(result.clone()), reply(result));
        assert_eq!((Sources::detach(&mut live), &live), (None, &plain));
        listed.attach(match &mut live.result {
            Ok(value) => value,
            Err(failure) => failure.error.get_or_insert_default(),
        });
        assert_eq!((Sources::detach(&mut live).as_ref(), &live), (Some(&listed), &plain));
    }
    let mut bytes = Vec::new();
    listed.attach(&mut bytes);
    for length in 1..bytes.len() {
        let mut cut = reply(Ok(bytes[..length].to_vec()));
        assert_eq!(Sources::detach(&mut cut), None);
        assert_eq!(cut.result.unwrap_err().code, Code::Internal);
    }
}

#[test]
fn a_grain_on_the_replying_host_is_followed_there() {
    let (replying, third, mut bytes) = (HostId([1; 16]), HostId([2; 16]), Vec::new());
    let mut listed = sources(&["a"], []);
    listed.add_grain(&card("b"), Some(third));
    listed.attach(&mut bytes);
    let mut reply = reply(Ok(bytes));
    reply.by = Some(Ballot {
        host: replying,
        ..Ballot::LEAST
    });
    let hosts = Vec::from_iter(Sources::detach(&mut reply).unwrap().grains.into_values());
    assert_eq!(hosts, [Some(replying), Some(third)]);
}
