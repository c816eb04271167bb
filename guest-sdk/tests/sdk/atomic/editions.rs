//! Calls between editions 2 and 3, and the move from one to the other.

use granary_sdk::Committed;
use granary_sdk::prelude::*;
use granary_sdk::testing::Host;

use super::grains::{Account, balances, bank};

#[derive(Default, Serialize, Deserialize)]
pub struct OldDoor {
    knocks: u32,
}

#[grain(edition = 2)]
impl OldDoor {
    pub fn knock(&mut self) -> Result<(), String> {
        self.knocks += 1;
        Err("closed".into())
    }

    pub fn charge(&mut self, ctx: &Context) -> Committed {
        ctx.grain::<Account>("a")
            .transfer(vec!["b".into()], 101)
            .unwrap_err()
            .committed()
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct NewDoor {
    knocks: u32,
}

#[grain(name = "old-door", edition = 3)]
impl NewDoor {
    pub fn knock(&mut self) -> Result<(), String> {
        self.knocks += 1;
        Err("closed".into())
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Visitor;

#[grain(edition = 3)]
impl Visitor {
    pub fn visit(&mut self, ctx: &Context, gives_up: bool) -> Result<Committed, CallError> {
        let error = ctx.grain::<OldDoor>("d").knock().unwrap_err();
        if gives_up {
            Err(error.into())
        } else {
            Ok(error.committed())
        }
    }
}

#[test]
fn an_older_caller_learns_that_the_error_has_undone_everything() {
    let host = bank(Host::new()).with::<OldDoor>();
    assert_eq!(host.grain::<OldDoor>("d").charge(), Ok(Committed::No));
    assert_eq!(balances(&host, ["a", "b"]), [100, 100]);
}

#[test]
fn the_error_of_an_older_callee_commits_only_with_the_transaction() {
    let host = Host::new().with::<OldDoor>().with::<Visitor>();
    let visitor = host.grain::<Visitor>("v");
    assert_eq!(visitor.visit(true).unwrap_err().committed(), Committed::No);
    assert_eq!(visitor.visit(false), Ok(Committed::Yes));
    assert_eq!(host.state("d", |door: &OldDoor| door.knocks), Some(1));
}

#[test]
fn an_upgrade_changes_the_rule_and_keeps_the_state() {
    let host = Host::new().with::<OldDoor>().with::<Visitor>();
    assert_eq!(host.grain::<Visitor>("v").visit(false), Ok(Committed::Yes));
    assert!(host.upgrade::<NewDoor>().is_empty());
    assert_eq!(host.grain::<Visitor>("v").visit(false), Ok(Committed::No));
    assert_eq!(host.state("d", |door: &NewDoor| door.knocks), Some(1));
}
