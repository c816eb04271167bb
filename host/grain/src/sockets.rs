//! The WebSockets that a grain has accepted. Their protocol is in `granary_core::system::sockets`.

pub(crate) mod batch;
pub mod frames;
pub(crate) mod functions;
mod staged;
pub(crate) mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::system::{Socket, SocketId};

/// A turn's changes to its grain's sockets.
#[derive(Clone, Debug, Default)]
pub(crate) struct StagedSockets {
    pub(crate) changed: BTreeMap<SocketId, Option<Arc<Socket>>>,
    pub(crate) marks: BTreeMap<SocketId, u64>,
    added: usize,
    /// By how much the changes have raised the sockets' cost.
    bytes: isize,
}
