//! Where turns' calls to other grains go.
//!
//! **Not here:** the way there (`calls`).

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use granary_core::id::Lsn;
use granary_core::message::{Envelope, Reply};

/// Replies, each with the place up to which it has seen commits of this host's log.
pub(crate) type Replies = Pin<Box<dyn Future<Output = Vec<(Reply, Lsn)>> + Send>>;

/// Takes calls to their grains, wherever those are.
pub trait CallRouter: Send + Sync {
    /// Makes the calls of one turn, those to the same grain one after the other. Replies come in the order of the
    /// calls.
    fn call_all(self: Arc<Self>, calls: Vec<Envelope>) -> Replies;
}
