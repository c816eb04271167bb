//! Where turns' calls to other grains go.
//!
//! **Not here:** the way there (`calls`).

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use granary_core::id::{Ballot, GrainName, Lsn, Seq};
use granary_core::message::{Envelope, Reply};
use granary_core::system::{Held, Receipt};
use granary_grain::messages::lanes::Shipment;
use granary_grain::messages::releases::Release;

/// Replies, each with the place up to which it has seen commits of this host's log.
pub(crate) type Replies = Pin<Box<dyn Future<Output = Vec<(Reply, Lsn)>> + Send>>;

/// A batch's receipt; `None` if its outcome is unknown.
pub(crate) type Receipted = Pin<Box<dyn Future<Output = Option<Receipt>> + Send>>;

/// A batch of messages with the activation that sends it.
#[derive(Debug)]
pub struct Delivery {
    pub(crate) shipment: Shipment,
    pub(crate) sender: GrainName,
    pub(crate) ballot: Ballot,
    pub(crate) seq: Seq,
}

/// Takes calls to their grains, wherever those are.
pub trait CallRouter: Send + Sync {
    /// Makes the calls of one turn, those to the same grain one after the other. Replies come in the order of the
    /// calls.
    fn call_all(self: Arc<Self>, calls: Vec<Envelope>) -> Replies;

    /// Makes one attempt to deliver a batch of messages.
    fn ship(self: Arc<Self>, delivery: Delivery) -> Receipted;

    /// Tells a receiver, some time later, that it can drop a mark of `sender`.
    fn release(self: Arc<Self>, sender: &GrainName, release: Release);

    /// Fails a call that waits for the upgrade of `grain`, some time later, if that upgrade waits for the call.
    fn check_held(self: Arc<Self>, grain: &GrainName, held: Held);
}
