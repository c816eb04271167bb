//! Conditions, order, pages and the rules for users.

use std::cell::RefCell;

use granary_sdk::RawCall;
use granary_sdk::access::User;
use granary_sdk::prelude::*;
use granary_sdk::serde_json::{Value, json};
use granary_sdk::testing::{Host, Transport, connect};

use super::grains::{Member, card, club, code, keys};

#[test]
fn rows_are_found_by_equality_prefix_and_range() {
    let host = club();
    let find = host.find::<Member>();
    let red = || find.by_team().equals("red");
    assert_eq!(keys(red()), "bdac");
    assert_eq!(keys(red().descending()), "cadb");
    assert_eq!(keys(red().equals(10.0)), "ac");
    assert_eq!(keys(red().gt(-3).lt("10")), "d");
    assert_eq!(keys(red().gte(-3).lte(9)), "bd");
    assert_eq!(keys(red().gt(None::<i64>)), "bdac");
    assert_eq!(keys(find.by_name()), "dcaeb");
    assert_eq!(keys(find.by_name().prefix("an")), "ae");
    assert_eq!(keys(find.by_name().equals(None::<&str>)), "d");
    assert_eq!(keys(find.by_name().lt("ann")), "c");
    assert_eq!(find.by_name().equals("zoe").first(), Ok(None));
}

#[test]
fn any_element_of_a_list_finds_its_grain_once() {
    let host = club();
    assert_eq!(keys(host.find::<Member>().by_tag().equals("go")), "ad");
    assert_eq!(keys(host.find::<Member>().by_tag().prefix("go")), "ad");
}

#[test]
fn a_field_that_was_skipped_gets_its_default_again() {
    let host = club();
    let bob = || host.find::<Member>().by_name().equals("bob");
    assert_eq!(
        bob().decode::<Value>().first().unwrap().unwrap().row.get("tags"),
        Some(&Value::Null)
    );
    assert_eq!(bob().first().unwrap().unwrap().row, card(Some("bob"), "red", -3, &[]));
    assert_eq!(code(bob().decode::<Vec<u8>>().first()), "bad_reply");
}

#[test]
fn a_cursor_continues_only_its_own_lookup() {
    let host = club();
    let red = || host.find::<Member>().by_team().equals("red");
    let first = red().descending().limit(1).page().unwrap();
    assert!(first.complete && first.rows[0].key == "c");
    // The row at the cursor may be gone.
    host.grain::<Member>("c").leave().unwrap();
    let rest = red().descending().limit(3).cursor(first.cursor.clone()).page().unwrap();
    assert_eq!((rest.rows.len(), &*rest.rows[0].key, rest.cursor), (3, "a", None));
    for other in [red().cursor(first.cursor), red().cursor("é0".to_owned())] {
        assert_eq!(code(other.page()), "bad_cursor");
    }
}

#[test]
fn iterating_reads_all_pages_up_to_the_limit() {
    let host = Host::new().with::<Member>();
    for score in 0..1100 {
        let card = card(None, "red", score, &[]);
        host.grain::<Member>(score.to_string()).set(Some(card)).unwrap();
    }
    let all = || host.find::<Member>().by_team();
    assert!(all().rows().map(|found| found.unwrap().row.score).eq(0..1100));
    assert_eq!(all().page().unwrap().rows.len(), 100);
    for limit in [0, 7, 1050] {
        assert_eq!(all().limit(limit).all().unwrap().len(), limit);
    }
}

#[test]
fn an_empty_page_with_a_cursor_is_not_the_end() {
    #[derive(Debug)]
    struct Pages(RefCell<Vec<(Value, Value)>>);

    impl Transport for Pages {
        fn call(&self, call: &RawCall) -> Result<Vec<u8>, CallError> {
            let (cursor, page) = self.0.borrow_mut().remove(0);
            assert_eq!(serde_json::from_slice::<Value>(&call.args).unwrap()["cursor"], cursor);
            Ok(page.to_string().into_bytes())
        }
    }

    let page = |rows: Value, cursor: &str| json!({"rows": rows, "cursor": cursor, "complete": true, "missing": []});
    let pages = vec![
        (json!(null), page(json!([]), "1")),
        (json!("1"), page(json!([{"key": "a", "row": {}}]), "2")),
    ];
    let ctx = connect(Pages(pages.into()));
    assert_eq!(
        ctx.find_in::<Value>("member", "by_name").first().unwrap().unwrap().key,
        "a"
    );
}

#[test]
fn a_lookup_that_does_not_fit_its_index_fails() {
    let host = club();
    let team = || host.find::<Member>().by_team();
    for lookup in [
        team().equals(5),
        team().equals("red").gt("many"),
        team().equals("red").gt(f64::NAN),
        team().equals("red").equals(1).equals(2),
        team().equals("red").equals(1).gt(2),
        team().equals("red").prefix("1"),
        team().prefix("r").gt("a"),
        team().gt(1).equals("red"),
        team().limit(0),
        team().limit(1001),
    ] {
        assert_eq!(code(lookup.page()), "bad_arguments", "{lookup:?}");
    }
    let mut rows = host.outside().find_in::<Value>("member", "by_age").rows();
    assert_eq!(code(rows.next().unwrap()), "unknown_index");
    assert!(rows.next().is_none());
    assert_eq!(
        code(host.outside().find_in::<Value>("absent", "by_age").page()),
        "unknown_type"
    );
}

#[test]
fn a_user_sees_only_what_the_rule_names() {
    let host = club();
    let ann = host.user(User::new("ann").with_claim("org", json!({"teams": ["blue", null]})));
    let find = ann.find::<Member>();
    let blue = find.by_team().equals("blue").decode::<Value>().all().unwrap();
    assert_eq!(blue[0].row, json!({"name": "anna", "score": 1}));
    assert_eq!(keys(find.own().equals("ann").decode::<Value>()), "a");
    for lookup in [
        find.by_team().equals("red"),
        find.by_team().equals(()),
        find.by_team().prefix("blue"),
        find.by_team(),
        find.own().equals("bob"),
        find.by_name().equals("ann"),
        ann.find_in("member", "by_age"),
    ] {
        assert_eq!(code(lookup.page()), "forbidden", "{lookup:?}");
    }
    assert_eq!(ann.grain::<Member>("a").team_size("red".into()), Ok(4));
}

#[test]
fn a_visitor_needs_a_rule_for_visitors() {
    let host = club();
    let visitor = User::visitor("v");
    let (subject, ctx) = (visitor.subject.clone(), host.user(visitor));
    assert_eq!(code(ctx.find::<Member>().by_tag().page()), "forbidden");
    let user = host.user(User::new("zoe"));
    assert_eq!(keys(user.find::<Member>().by_tag().decode::<Value>()), "becad");
    assert_eq!(ctx.find::<Member>().own().equals(subject).first(), Ok(None));
}

#[derive(Default, Serialize, Deserialize)]
pub struct Directory;

#[grain(stateless)]
impl Directory {
    pub fn key_of(&self, ctx: &Context, name: String) -> Result<Option<String>, CallError> {
        Ok(ctx
            .find::<Member>()
            .by_name()
            .equals(name)
            .first()?
            .map(|found| found.key))
    }
}

#[test]
fn a_stateless_type_finds_rows() {
    let host = club().with::<Directory>();
    assert_eq!(
        host.grain::<Directory>("any").key_of("bob".into()),
        Ok(Some("b".into()))
    );
}
