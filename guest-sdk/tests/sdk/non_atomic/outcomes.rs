//! What `CallError::committed` says about a callee's application error.

use granary_sdk::Committed::{self, No, Unknown, Yes};
use granary_sdk::prelude::*;
use granary_sdk::testing::Host;

use super::grains::{Ledger, book};

/// Fails in the way that its key names.
#[derive(Default, Serialize, Deserialize)]
pub struct Clerk {
    turns: u32,
}

#[grain]
impl Clerk {
    fn activate(ctx: &Context) -> Result<Self, String> {
        match ctx.key() {
            "absent" => Err("absent".into()),
            _ => Ok(Self::default()),
        }
    }

    #[non_atomic]
    pub fn serve(&mut self, ctx: &Context) -> Result<(), String> {
        self.turns += 1;
        match ctx.key() {
            key if key.ends_with("own") => Err(key.into()),
            _ => book(ctx, "closed", 1).map_err(|_| "caused".into()),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Visitor {
    outcomes: Vec<Committed>,
    last: Option<CallError>,
}

#[grain]
impl Visitor {
    #[non_atomic]
    pub fn visit(&mut self, ctx: &Context, clerks: Vec<String>) {
        self.outcomes.clear();
        for key in clerks {
            let error = ctx.grain::<Clerk>(&key).serve().unwrap_err();
            assert_eq!(error, CallError::Guest(key));
            let error = <CallError>::from(error);
            self.outcomes.push(error.committed());
            self.last = Some(error);
        }
    }

    #[non_atomic]
    pub fn book(&mut self, ctx: &Context) -> Committed {
        book(ctx, "closed", 1).unwrap_err().committed()
    }

    pub fn recall(&mut self) -> Option<Committed> {
        self.last.as_ref().map(CallError::committed)
    }
}

fn start() -> Host {
    Host::new().with::<Visitor>().with::<Clerk>().with::<Ledger>()
}

fn outcomes(host: &Host) -> Vec<Committed> {
    host.state("v", |visitor: &Visitor| visitor.outcomes.clone()).unwrap()
}

#[test]
fn the_answer_is_yes_only_if_the_callee_kept_its_changes() {
    for (key, by_call, by_message) in [("own", Yes, Yes), ("caused", Yes, No), ("absent", No, No)] {
        let host = start();
        let turns = || host.state(key, |clerk: &Clerk| clerk.turns).unwrap_or(0);
        host.outside().send::<Visitor>("v").visit(vec![key.into()]).unwrap();
        host.settle();
        assert_eq!(outcomes(&host), [by_message], "{key}");
        assert_eq!(turns(), u32::from(by_message == Yes), "{key}");

        let before = turns();
        host.grain::<Visitor>("v").visit(vec![key.into()]).unwrap();
        assert_eq!(outcomes(&host), [by_call], "{key}");
        assert_eq!(turns() - before, u32::from(by_call == Yes), "{key}");
    }
}

#[test]
fn the_error_of_an_atomic_callee_has_undone_it() {
    let host = start();
    assert_eq!(host.grain::<Visitor>("v").book(), Ok(No));
}

#[test]
fn errors_that_cannot_be_told_apart_have_an_unknown_outcome() {
    let host = start();
    let visitor = host.grain::<Visitor>("v");
    let keys = ["absent", "absent", "own"];
    visitor.visit(keys.map(String::from).into()).unwrap();
    assert_eq!(outcomes(&host), [No, No, Unknown]);
    assert_eq!(visitor.recall(), Ok(Some(Unknown)));
}

#[test]
fn a_test_gets_the_outcome_of_each_call_and_no_mark_in_the_message() {
    let host = start();
    let error = host.outside().call_raw(Clerk::NAME, "absent", "serve", b"[]");
    let error = error.unwrap_err();
    assert_eq!(error.committed(), No);
    assert!(!error.to_string().contains("rolled back"), "{error}");
    for (key, outcome) in [("own", Yes), ("absent", No), ("the callee was rolled back: own", Yes)] {
        assert_eq!(host.grain::<Clerk>(key).serve().unwrap_err().committed(), outcome);
    }
}
