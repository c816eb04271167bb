//! A guest's HTTP request, as a test sees it.

use std::sync::Arc;

use granary_core::id::GrainName;
use granary_core::system::{Fetch, FetchId};

/// A request that waits for its server.
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The grain that has made it.
    pub grain: GrainName,
    /// Identifies it within that grain.
    pub id: FetchId,
    /// Its head, body and callback.
    pub fetch: Arc<Fetch>,
}
