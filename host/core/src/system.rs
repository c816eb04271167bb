//! The part of a grain's state that the host owns: cached replies, messages, schedules, tasks, dead letters, events, sockets, blobs and its row.
//!
//! It is committed together with the grain's memory, but does not depend on the module, so it survives upgrades and
//! rollbacks. [`SystemState::apply`] is pure: activations, log replay and replicas all reach the same state.
//!
//! A grain that has never had an effect has no [`Effects`], and its commits and images stay in format 1.
//!
//! **Not here:** the rules that change it (`granary_grain`).

mod blobs;
mod call_record;
mod due;
mod edit;
mod effects;
mod encoding;
mod entries;
mod events;
mod fetches;
mod presence;
mod retries;
mod row;
mod sockets;
mod task_ids;
mod tasks;
mod timing;
mod transactions;
mod webhooks;
mod work;

use std::sync::Arc;

pub use self::blobs::{
    Blob, BlobBatch, BlobEdit, BlobId, BlobKey, BlobPage, BlobRequest, BlobSet, BlobUsage, Blobs, NamedBlob, Transfer,
    TransferId, Upload,
};
pub use self::call_record::{
    Aftermath, CallRecord, CallState, RECORD_REPLY_LIMIT, RecordedCall, RecordedError, SMALL_REPLY, Verdict, trim,
};
pub use self::due::DueIndex;
pub use self::edit::Edit;
pub use self::effects::{
    Agenda, DEAD_LETTER_LIMIT, Effects, Header, OUTBOX_BYTE_LIMIT, OUTBOX_LIMIT, SCHEDULE_LIMIT, SCHEDULE_NAME_LIMIT,
    Stamp, TRAP_LIMIT, WorkKind,
};
pub use self::encoding::Encoding;
pub use self::entries::{ARGUMENT_LIMIT, Attempt, Counters, DeadLetter, Mark, Message, Schedule, Sender};
pub use self::events::{
    Cursor, EVENT_LIMIT, HISTORY_BYTE_LIMIT, HISTORY_LIMIT, Publication, Ring, Run, TOPIC_LIMIT, Topics, event_cost,
};
pub use self::fetches::{
    Claim, ClaimFetch, Claimed, CompleteFetch, FETCH_LIMIT, Fetch, FetchId, FetchProgress, Part, PartReceipt,
    PendingFetch, idempotency_key,
};
pub use self::presence::{Connections, Declaration, DeclarationReply, Hook};
pub use self::retries::{Attempted, Holdup, Retry, RetryKey};
pub use self::row::{CLAIM_LIMIT, Contest, ROW_LIMIT, Row, RowReply, Stance, UniqueValue};
pub use self::sockets::{
    Audience, Frame, Offer, SOCKET_MESSAGE_LIMIT, SOCKET_METHOD, SOCKET_OUTPUT_LIMIT, SOCKET_REASON_LIMIT,
    SOCKET_TOPIC, SOCKET_UNANSWERED, Socket, SocketEvent, SocketId, SocketOutput, Sockets,
};
pub use self::tasks::{
    CANCEL, CANCEL_TASK, Control, EarlySignal, Ended, EventKind, Groups, PendingCall, Place, Progress, Pull, Pulled,
    QUEUE_BYTE_LIMIT, QUEUE_LIMIT, REPLY, Repeats, Resume, SIGNAL_LIMIT, Signal, Standing, Submitter, TASK_BYTE_LIMIT,
    TASK_LIMIT, TASK_METHOD, Task, TaskEdit, TaskError, TaskEvent, TaskFilter, TaskId, TaskKey, TaskRequest, TaskRerun,
    TaskResult, TaskRules, TaskRun, TaskState, TaskView, Tasks, USER_TASK_LIMIT, Unsent, UnsentRequest, WAIT_LIMIT,
    Wait, WaitGraph, WaitId, WaitKind, WaitingTask, Withholding, disconnected, is_last_part, restart_obstacle,
};
pub use self::timing::{Repeat, STEP_MS, TIME_LIMIT_MS, Timing};
pub use self::transactions::{
    Abort, Branch, BranchReply, Intent, Participant, Priority, RunHistory, Transaction, TransactionRequest,
    TransactionVerb,
};
pub use self::webhooks::{Webhook, WebhookState, Webhooks};
pub use self::work::{
    Awake, Batch, Details, FetchView, Held, Listing, Receipt, Resolution, Resolved, SystemWork, TopicView, call_id,
};
use crate::codec::{DecodeError, Reader, put_varint};
use crate::reply_table::{ReplyTable, StoredReply};

/// Everything that the host stores for a grain besides its memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SystemState {
    /// Cached replies for repeated calls.
    pub replies: ReplyTable,
    /// `None` until the grain's first effect.
    pub effects: Option<Arc<Effects>>,
}

/// What one commit changes in a [`SystemState`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SystemChange {
    /// Replies to add.
    pub replies: Vec<Arc<StoredReply>>,
    /// Set in every commit of a grain that has [`Effects`]. It selects commit format 2.
    pub effects: Option<Box<EffectsChange>>,
}

/// What one commit changes in a grain's [`Effects`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EffectsChange {
    /// The header after the commit.
    pub header: Header,
    /// Applied in order.
    pub edits: Vec<Edit>,
}

impl SystemState {
    /// Applies the next commit's change.
    pub fn apply(&mut self, change: SystemChange) {
        change.replies.into_iter().for_each(|reply| self.replies.insert(reply));
        if let Some(change) = change.effects {
            let effects = Arc::make_mut(self.effects.get_or_insert_default());
            effects.header = change.header;
            change.edits.into_iter().for_each(|edit| effects.apply(edit));
        }
    }

    /// The change that turns an empty state into this one.
    pub fn to_change(&self) -> SystemChange {
        SystemChange {
            replies: self.replies.iter().cloned().collect(),
            effects: self.effects.as_ref().map(|effects| Box::new(effects.to_change())),
        }
    }

    /// The grain's row, unless its revision has none.
    pub fn row(&self) -> Option<&Arc<Row>> {
        self.effects.as_ref()?.row.as_ref()
    }

    /// The grain's blobs, if it has any.
    pub fn blobs(&self) -> Option<&Blobs> {
        self.effects.as_ref()?.blobs.as_deref()
    }

    /// What the due index needs to know, if the grain has effects.
    pub fn agenda(&self) -> Option<Agenda> {
        self.effects.as_ref().map(|effects| effects.header.agenda)
    }

    /// Appends the encoding, which must come last in its record. Without effects, it equals format 1.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.replies.encode(out);
        if let Some(effects) = &self.effects {
            effects.put(out);
        }
    }

    /// Decodes the rest of the input.
    pub fn decode(reader: &mut Reader<'_>) -> Result<SystemState, DecodeError> {
        let replies = ReplyTable::decode(reader)?;
        let effects = (!reader.is_empty()).then(|| Encoding::take(reader)).transpose()?;
        Ok(SystemState { replies, effects })
    }
}

impl From<Vec<Arc<StoredReply>>> for SystemChange {
    fn from(replies: Vec<Arc<StoredReply>>) -> SystemChange {
        SystemChange { replies, effects: None }
    }
}

impl SystemChange {
    /// The header of a commit in format 2.
    pub fn header(&self) -> Option<Header> {
        self.effects.as_ref().map(|change| change.header)
    }

    /// The row that the change leaves, if it writes or removes one.
    pub fn row(&self) -> Option<Option<&Arc<Row>>> {
        let mut edits = self.effects.as_ref()?.edits.iter().rev();
        edits.find_map(|edit| match edit {
            Edit::Row(row) => Some(row.as_ref()),
            _ => None,
        })
    }

    /// Appends everything but the header, which a commit stores before its delta.
    pub(crate) fn encode_body(&self, out: &mut Vec<u8>) {
        put_varint(out, self.replies.len() as u64);
        self.replies.iter().for_each(|reply| reply.encode(out));
        if let Some(change) = &self.effects {
            change.edits.put(out);
        }
    }

    pub(crate) fn decode_body(header: Option<Header>, reader: &mut Reader<'_>) -> Result<SystemChange, DecodeError> {
        let count: usize = reader.varint()?;
        let mut replies = Vec::with_capacity(count.min(reader.rest().len()));
        for _ in 0..count {
            replies.push(Arc::new(StoredReply::decode(reader)?));
        }
        let with_edits = |header| Encoding::take(reader).map(|edits| Box::new(EffectsChange { header, edits }));
        let effects = header.map(with_edits).transpose()?;
        Ok(SystemChange { replies, effects })
    }
}
