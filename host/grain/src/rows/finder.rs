//! Where turns' lookups go.
//!
//! **Not here:** asking the replicas (`granary_rows`).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::rows::layout::Index;
use granary_core::system::UniqueValue;

use super::bodies::{Count, Lookup, Page};
use super::footprint::Footprint;

/// The result of a lookup.
pub type Finding<T> = Pin<Box<dyn Future<Output = Result<T, CallFailure>> + Send>>;

/// Another grain that stands in the way of a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rival {
    /// Its committed row has the value.
    Holder(GrainKey),
    /// Its running turn may still commit the value.
    Busy(GrainKey),
}

/// Looks rows up, wherever their grains are.
pub trait RowFinder: Send + Sync {
    /// Answers a guest's lookup.
    fn find(self: Arc<Self>, kind: GrainType, index: String, lookup: Lookup, timeout: Duration) -> Finding<Page>;

    /// Answers a guest's count, whose lookup has `count` set.
    fn count(
        self: Arc<Self>,
        kind: GrainType,
        index: String,
        lookup: Lookup,
        timeout: Duration,
    ) -> Finding<(Count, Footprint)>;

    /// Checks once whether another grain has or wants a value that `claimant` has announced.
    fn rival(self: Arc<Self>, claimant: GrainName, value: UniqueValue, timeout: Duration) -> Finding<Option<Rival>>;

    /// Whether a check of a unique index has begun.
    fn has_check_begun(self: Arc<Self>, kind: GrainType, index: Index, timeout: Duration) -> Finding<bool>;
}
