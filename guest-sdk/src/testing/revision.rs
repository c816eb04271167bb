//! States that pass from one revision to another, without a host.

use crate::instance::Instance;
use crate::{Fault, Grain};

use super::Host;

/// The state as JSON, as it passes to a revision that reads nothing else: one that was built with an older SDK.
///
/// # Panics
/// When JSON can't hold the whole state: a host wouldn't upgrade such a grain.
pub fn save<G: Grain>(state: &G) -> String {
    let json = (G::passage().json)(state).unwrap_or_else(|fault| panic!("{}", fault.message));
    String::from_utf8(json).expect("JSON is UTF-8")
}

/// Makes a grain's state of one that a revision with this state version saved. The state is migrated and checked, as
/// when a host upgrades the grain to this code.
///
/// ```
/// # use granary_sdk::prelude::*;
/// # #[derive(Default, Serialize, Deserialize)]
/// # pub struct Counter { #[serde(alias = "value")] total: i64 }
/// # #[grain]
/// # impl Counter {
/// #     #[read] pub fn get(&self) -> i64 { self.total }
/// # }
/// let counter: Counter = granary_sdk::testing::load(1, r#"{"value": 5}"#).unwrap();
/// assert_eq!(counter.get(), 5);
/// ```
///
/// # Errors
/// Why the grain would stay on its old revision.
pub fn load<G: Grain>(version: u32, saved: &str) -> Result<G, Fault> {
    load_bytes(version, saved.as_bytes().to_owned())
}

fn load_bytes<G: Grain>(version: u32, saved: Vec<u8>) -> Result<G, Fault> {
    let mut instance = Instance::<G>::new();
    instance.load(&Host::new().context("test"), version, saved)?;
    instance.check()?;
    instance
        .into_state()
        .ok_or_else(|| Fault::state("the saved state is empty: the grain is initialized on its next call".to_owned()))
}

/// Turns a state of one type into one of the other, as a host upgrades a grain: `Old` saves, `New` loads and
/// checks. The two stand for two revisions of one type; they may be two modules of a test.
///
/// # Errors
/// Why the grain would stay on its old revision.
pub fn upgrade<Old: Grain, New: Grain>(old: &Old) -> Result<New, Fault> {
    let saved = match (Old::passage().form)(old) {
        Err(Fault {
            error: Some(unverified),
            ..
        }) if New::SKIP_SAVE_CHECK => unverified,
        saved => saved?,
    };
    load_bytes(Old::VERSION, saved)
}
