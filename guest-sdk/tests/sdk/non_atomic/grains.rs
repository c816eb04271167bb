//! The callee that the tests share, and their helpers.

use std::time::Duration;

use granary_sdk::prelude::*;
use granary_sdk::testing::{DeliveryOutcome, Host};

pub const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
pub struct Ledger {
    entries: Vec<u64>,
}

#[grain]
impl Ledger {
    /// Panics until the test configures the ledger, if its key is `down`.
    pub fn book(&mut self, ctx: &Context, cents: u64) -> Result<(), String> {
        assert!(ctx.key() != "down" || ctx.config("up").is_some(), "the ledger is down");
        if ctx.key() == "closed" {
            return Err("the ledger is closed".into());
        }
        self.entries.push(cents);
        Ok(())
    }
}

pub fn book(ctx: &Context, key: &str, cents: u64) -> Result<(), CallError<String>> {
    ctx.grain::<Ledger>(key).book(cents)
}

pub fn entries(host: &Host, key: &str) -> Vec<u64> {
    let entries = host.state(key, |ledger: &Ledger| ledger.entries.clone());
    entries.unwrap_or_default()
}

/// Takes the failures, and asserts that there is exactly this one. Returns its number of attempts.
#[track_caller]
pub fn one_failure(host: &Host, outcome: DeliveryOutcome, code: &str) -> u32 {
    let failures = host.take_failures();
    let found: Vec<_> = failures
        .iter()
        .map(|failure| (failure.outcome, &*failure.code))
        .collect();
    assert_eq!(found, [(outcome, code)], "{failures:?}");
    failures[0].attempts
}
