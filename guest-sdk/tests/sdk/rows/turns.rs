//! How rows follow turns: unique values, claims, invalid rows, messages and tasks.

use std::time::Duration;

use granary_sdk::Committed;
use granary_sdk::testing::{self, DeliveryOutcome, Fail, Host};

use super::grains::{Card, Member, card, club, code, keys};

fn holder(host: &Host, name: &str) -> String {
    keys(host.find::<Member>().by_name().equals(name))
}

fn stored(host: &Host, key: &str) -> Option<Card> {
    host.state(key, |member: &Member| member.card.clone()).flatten()
}

#[test]
fn a_duplicate_undoes_the_turn_and_its_effects() {
    let host = club();
    let error = host
        .grain::<Member>("b")
        .rename_and_tell("ann".into(), "e".into())
        .unwrap_err();
    assert!(error.is_duplicate() && error.committed() == Committed::No, "{error}");
    host.settle();
    assert_eq!(stored(&host, "b").unwrap().name.unwrap(), "bob");
    assert_eq!(["ann", "bob", "told"].map(|name| holder(&host, name)), ["a", "b", ""]);
}

#[test]
fn a_value_is_freed_by_a_change_by_no_row_and_by_deletion() {
    let host = club();
    host.grain::<Member>("a").rename("amy".into()).unwrap();
    host.grain::<Member>("b").set(None).unwrap();
    host.grain::<Member>("c").leave().unwrap();
    for name in ["ann", "bob", "Anke"] {
        host.grain::<Member>("new").rename(name.into()).unwrap();
        assert_eq!(holder(&host, name), "new");
    }
    assert_eq!(keys(host.find::<Member>().by_team().equals("red")), "da");
}

#[test]
fn any_number_of_grains_can_have_no_value() {
    let host = club();
    host.grain::<Member>("f").set(Some(Card::default())).unwrap();
    assert_eq!(keys(host.find::<Member>().by_name().equals(())), "df");
}

#[test]
fn a_claim_holds_until_the_turn_ends() {
    let host = club();
    let reserve = |key, name: &str, keep| host.grain::<Member>(key).reserve(name.into(), "b".into(), keep);
    assert_eq!(code(reserve("c", "ann", true)), "duplicate");
    assert_eq!(reserve("a", "ann", true).unwrap(), "duplicate");
    assert_eq!(reserve("c", "kept", true).unwrap(), "duplicate");
    assert_eq!(holder(&host, "kept"), "c");
    assert_eq!(reserve("c", "dropped", false).unwrap(), "duplicate");
    assert_eq!(code(reserve("panics", "undone", true)), "trap");
    for name in ["dropped", "undone"] {
        assert_eq!(host.grain::<Member>("b").rename(name.into()), Ok(()));
    }
}

#[test]
fn a_claim_of_nan_is_refused() {
    let claimed = granary_sdk::rows::claim(club().outside(), "member", "by_name", &(f64::NAN,));
    assert_eq!(code(claimed), "bad_arguments");
}

#[test]
fn a_claim_needs_a_turn_that_commits() {
    let host = club();
    assert_eq!(code(host.grain::<Member>("a").claim_in_a_read()), "effect_not_allowed");
    assert_eq!(
        code(host.outside().claim::<Member>().by_name("zoe")),
        "effect_not_allowed"
    );
}

#[test]
fn exactly_one_of_concurrent_claimants_wins() {
    testing::seeds(0..30, |host| {
        let host = host.with::<Member>();
        let reserve = |key| host.prepare::<Member>(key).reserve("ann".into(), "rival".into(), true);
        let replies = host.outside().all(["a", "b", "c"].map(reserve));
        let winners = ["a", "b", "c"]
            .into_iter()
            .zip(replies)
            .filter(|(_, reply)| reply.is_ok());
        let winners: Vec<_> = winners.map(|(key, _)| key).collect();
        assert_eq!(winners, [holder(&host, "ann")]);
    });
}

#[test]
fn a_turn_finds_its_own_committed_row() {
    let host = Host::new().with::<Member>();
    let rename = |name: &str| host.grain::<Member>("a").rename_and_find(name.into()).unwrap();
    assert_eq!([rename("ann"), rename("amy")], [None, Some("ann".into())]);
    host.fail_next::<Member>("a", Fail::Trap);
    assert_eq!(code(host.grain::<Member>("a").rename("zoe".into())), "trap");
    assert_eq!(holder(&host, "amy"), "a");
}

#[test]
fn an_invalid_row_undoes_the_turn() {
    let host = club();
    let before = stored(&host, "a");
    let noted = |note: &str| Card {
        note: note.into(),
        ..Card::default()
    };
    for (card, cause) in [
        (noted("panic"), "asked to panic"),
        (noted("call"), "cannot call"),
        (noted("find"), "cannot call"),
        (noted("effect"), "only available in a grain's write methods"),
        (noted(&"x".repeat(16 << 10)), "may have 16384"),
        (card(None, "", 0, &["x"; 257]), "at most 256 elements"),
        (card(Some(&"x".repeat(1100)), "", 0, &[]), "more than 1024 bytes"),
    ] {
        let error = host.grain::<Member>("a").set(Some(card)).unwrap_err();
        assert!(
            error.code() == "bad_row" && error.to_string().contains(cause),
            "{error}"
        );
        assert_eq!(error.committed(), Committed::No);
        assert_eq!((stored(&host, "a"), &*holder(&host, "ann")), (before.clone(), "a"));
    }
    let largest = card(Some(&"x".repeat(1024)), "", 0, &["x"; 256]);
    assert_eq!(host.grain::<Member>("a").set(Some(largest)), Ok(()));
}

#[test]
fn a_message_that_makes_a_duplicate_is_a_dead_letter() {
    let host = club();
    host.outside().send::<Member>("b").rename("ann".into()).unwrap();
    host.settle();
    assert_eq!(host.dead_letters()[0].code, "duplicate");
    assert_eq!(holder(&host, "bob"), "b");
}

#[test]
fn a_lookup_does_not_hide_a_transient_failure() {
    let host = club();
    let message = host.outside().send::<Member>("a");
    message.rename_other("b".into(), "zoe".into()).unwrap();
    // Each attempt in half a minute fails. Any other panic would make a dead letter after five.
    for _ in 0..300 {
        host.fail_next::<Member>("b", "overloaded");
        host.advance(Duration::from_millis(100));
    }
    host.advance(Duration::from_secs(600));
    assert!(!host.take_failures().is_empty());
    assert_eq!(host.dead_letters(), []);
    assert_eq!(holder(&host, "zoe"), "b");
}

#[test]
fn each_step_of_a_task_commits_a_row() {
    let host = club();
    let rename = |key| {
        host.start(host.prepare::<Member>(key).rename_slowly("zoe".into()))
            .unwrap()
    };
    let first = rename("f");
    host.settle();
    assert_eq!(first.result(), Some(Ok(6)));
    let second = rename("g");
    host.settle();
    let failure = &host.take_failures()[0];
    assert_eq!(
        (failure.outcome, &*failure.code),
        (DeliveryOutcome::TaskPaused, "duplicate")
    );
    second.kill();
    assert_eq!((stored(&host, "g"), &*holder(&host, "zoe")), (None, "f"));
}

#[test]
fn a_task_does_not_start_if_the_row_of_its_first_step_is_refused() {
    let host = club();
    host.grain::<Member>("f").rename("zoe".into()).unwrap();
    let invalid = Card {
        note: "panic".into(),
        ..Card::default()
    };
    for (card, expect) in [(card(Some("zoe"), "red", 0, &[]), "duplicate"), (invalid, "bad_row")] {
        let error = host.start(host.prepare::<Member>("g").set_at_once(card)).unwrap_err();
        assert_eq!((error.code(), error.committed()), (expect, Committed::No));
        assert!(host.tasks::<Member>("g").is_empty());
    }
    assert_eq!((stored(&host, "g"), host.take_failures()), (None, vec![]));
}

#[cfg(feature = "http")]
mod handlers {
    use granary_sdk::handlers::{Request, Response};
    use granary_sdk::prelude::*;
    use granary_sdk::testing::Host;

    #[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
    pub struct Site {
        path: String,
    }

    #[grain]
    impl Site {
        #[row(unique(by_path(path)))]
        pub fn row(&self) -> Self {
            self.clone()
        }

        /// Takes the request's path, and responds with the number of sites before that.
        #[http]
        pub fn publish(&mut self, ctx: &Context, request: Request) -> Result<Response, CallError> {
            self.path = request.uri().path().to_owned();
            let count = ctx.find::<Self>().by_path().all()?.len();
            Ok(Response::new(count.to_string().into_bytes()))
        }
    }

    #[test]
    fn a_handler_finds_rows_and_leaves_one() {
        let host = Host::new().with::<Site>();
        let publish = |key, path: &str| {
            let request = http::Request::post(path).body(Vec::new()).unwrap();
            host.request::<Site>(key, "publish", request).map(Response::into_body)
        };
        assert_eq!(publish("a", "/one").unwrap(), b"0");
        assert_eq!(publish("b", "/two").unwrap(), b"1");
        assert!(publish("c", "/one").unwrap_err().is_duplicate());
    }
}
