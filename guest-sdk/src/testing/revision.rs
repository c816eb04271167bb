//! States that pass from one revision to another, without a host.

use crate::instance::Instance;
use crate::{Fault, Grain};

use super::Host;

/// Serializes a state as JSON, as for an upgrade to a revision that does not read the SDK's binary format. It is the
/// inverse of [`load`].
///
/// # Panics
/// If the state does not survive a round trip through JSON. A host would not upgrade the grain to such a revision.
pub fn save<G: Grain>(state: &G) -> String {
    let json = (G::passage().json)(state).unwrap_or_else(|fault| panic!("{}", fault.message));
    String::from_utf8(json).expect("JSON is UTF-8")
}

/// Loads a JSON state that a revision with this state version saved. Runs the migration and the `#[check]` method, as
/// an upgrade does.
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
/// The reason why the grain would stay on its old revision.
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

/// Upgrades a state as a host does: `Old` saves it, and `New` loads and checks it. The two types stand for two
/// revisions of one grain type. Swap them to test a rollback.
///
/// ```
/// # use granary_sdk::prelude::*;
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Old {
///     value: i64,
/// }
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct New {
///     #[serde(alias = "value")]
///     total: i64,
/// }
/// # #[grain(name = "counter")]
/// # impl Old { pub fn touch(&mut self) {} }
/// # #[grain(name = "counter")]
/// # impl New { pub fn touch(&mut self) {} }
///
/// let new: New = granary_sdk::testing::upgrade(&Old { value: 5 }).unwrap();
/// assert_eq!(new.total, 5);
/// // `Old` does not know the name `total`, so a rollback would fail.
/// assert!(granary_sdk::testing::upgrade::<New, Old>(&new).is_err());
/// ```
///
/// # Errors
/// The reason why the grain would stay on its old revision.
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
