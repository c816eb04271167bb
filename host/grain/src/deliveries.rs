//! The turns that no caller waits for: those of messages, schedules, callbacks and tasks' steps.
//!
//! A delivery's commit consumes the entry that has caused it. One that fails is tried again, and ends as a dead letter.

pub(crate) mod attempts;
pub(crate) mod failures;
pub(crate) mod listing;
pub(crate) mod repairs;
pub(crate) mod waking;

use std::sync::Arc;

use granary_core::id::{CallId, GrainName};
use granary_core::identity::Identity;
use granary_core::system::{CallRecord, Message, RetryKey, Schedule, Sender, TaskId, WaitId};

/// A turn that runs because of an effect.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) origin: Origin,
    pub(crate) message: Arc<Message>,
    /// The same in every attempt, so that a retried turn does not repeat its synchronous calls.
    pub(crate) call: CallId,
    /// The calls of earlier attempts, if they have kept a record.
    pub(crate) record: Option<Arc<CallRecord>>,
}

/// The entry that a delivery's commit consumes.
#[derive(Debug)]
pub(crate) enum Origin {
    Message(Sender, u64),
    Schedule(Arc<str>, Arc<Schedule>),
    Fetch(u64),
    Step(TaskId),
}

impl Delivery {
    /// The caller that the turn sees.
    pub(crate) fn identity(&self) -> Identity {
        match (&self.message.on_behalf_of, &self.origin) {
            (Some(caller), _) => Identity::clone(caller),
            (None, Origin::Message(sender, _)) => Identity::Grain(sender.grain.clone()),
            (None, Origin::Schedule(name, _)) => Identity::Schedule(name.clone()),
            (None, Origin::Fetch(_) | Origin::Step(_)) => Identity::Callback,
        }
    }

    /// The task that waits for this message's result.
    pub(crate) fn awaited_by(&self) -> Option<(GrainName, WaitId)> {
        match &self.origin {
            Origin::Message(sender, _) => Some((sender.grain.clone(), self.message.reply_to?)),
            _ => None,
        }
    }
}

impl Origin {
    /// A step has none: it makes no writing calls, so there is nothing to record.
    pub(crate) fn key(&self) -> Option<RetryKey> {
        match self {
            Origin::Message(sender, number) => Some(RetryKey::Message(sender.clone(), *number)),
            Origin::Schedule(name, _) => Some(RetryKey::Schedule(name.clone())),
            Origin::Fetch(number) => Some(RetryKey::Fetch(*number)),
            Origin::Step(_) => None,
        }
    }
}
