//! The IDs of the webhooks that a grain has processed. Their senders retry for days with new signatures, which stored replies
//! can neither outlast nor match.
//!
//! 1. An ID is recorded in the commit of the turn that has processed it, and stays until it expires, also if the grain is deleted.
//! 2. While a task is processing a delivery, its entry names that task. Once the task has ended without recording the ID, the entry
//!    counts as absent. So no way in which a task can end has to know of it.
//! 3. A full table refuses new deliveries, which their senders then repeat. It never drops an ID early.

use std::collections::{BTreeMap, BTreeSet};

use super::encoding::fields;
use super::task_ids::TaskId;
use crate::id::CallId;

/// What a grain knows of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebhookState {
    /// Nothing.
    New,
    /// A task is processing it.
    Running,
    /// It has been processed.
    Done,
}

/// The entry of a delivery, whose key is a hash of its ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Webhook {
    /// In Unix milliseconds.
    pub expires_ms: u64,
    /// The task that is processing it.
    pub task: Option<TaskId>,
}
fields!(Webhook: expires_ms, task);

/// The section of a grain's effects that holds the entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Webhooks {
    pub all: BTreeMap<CallId, Webhook>,
    pub by_expiry: BTreeSet<(u64, CallId)>,
}

impl Webhooks {
    pub(super) fn set(&mut self, id: CallId, new: Option<Webhook>) {
        if let Some(old) = self.all.remove(&id) {
            self.by_expiry.remove(&(old.expires_ms, id));
        }
        self.by_expiry.extend(new.map(|new| (new.expires_ms, id)));
        self.all.extend(new.map(|new| (id, new)));
    }
}
