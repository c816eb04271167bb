//! The parts of a task, its progress and its waits that tasks stored by 0.4.0 lack.

use std::sync::Arc;

use super::{TaskError, WaitId};
use crate::codec::{DecodeError, Reader};
use crate::id::{CallId, GrainName};
use crate::system::encoding::{Encoding, fields, variants};
use crate::system::entries::Message;

/// How a task has come about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskRun {
    /// Those of the module that it has last started on.
    pub rules: TaskRules,
    /// The wait of the task that has started it by a call.
    pub parent: Option<(GrainName, WaitId)>,
    /// The idempotency key of the call that has started it.
    pub key: Option<TaskKey>,
    /// Whether its argument is an HTTP request, which may have credentials.
    pub is_handler: bool,
    /// See [`Attempt::groups`](crate::system::Attempt::groups).
    pub groups: Vec<u64>,
}
fields!(TaskRun: rules, parent, key, is_handler, groups);

/// Which rules a task follows. The default is for a task that was stored without a [`TaskRun`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskRules {
    number: u32,
}
fields!(TaskRules: number);

impl TaskRules {
    /// Those of a stored module that is older than transactions.
    pub const EARLIER: TaskRules = TaskRules { number: 2 };
    /// Those of all other modules.
    pub const CURRENT: TaskRules = TaskRules { number: 3 };
}

/// The parts of a [`Once`](crate::message::Once) that recognize a repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskKey {
    pub call: CallId,
    pub fingerprint: [u8; 16],
    pub exact: Option<[u8; 16]>,
}
fields!(TaskKey: call, fingerprint, exact);

/// How a task stands with its group, its operators and its grain's upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// Set if it belongs to a group.
    pub place: Option<Place>,
    /// The dead letter which says that it is stalled, or that it has failed.
    pub report: Option<u64>,
    /// What its next step does not get, so that it can compensate.
    pub withholding: Withholding,
    /// Whether it has been restarted before its wait had ended, so that its first step may only wait again.
    pub must_wait: bool,
    /// When that wait would have timed out. Otherwise each deploy would postpone the timeout.
    pub timeout_ms: Option<u64>,
    /// Whether an operator holds new tasks back until this one no longer pins the grain.
    pub is_drained: bool,
    /// Whether it streams a response, which may never end.
    pub is_streaming: bool,
    /// Set if it has ended with no step since its start or restart point: when it would have gone on.
    pub resume_ms: Option<u64>,
    /// Set while its stream holds an upgrade back: when that is aborted, and after that when the task is killed.
    pub abort_ms: Option<u64>,
    /// Whether its response has been aborted for an upgrade.
    pub is_aborted: bool,
}
fields!(Standing: place, report, withholding, must_wait, timeout_ms, is_drained, is_streaming, resume_ms, abort_ms,
    is_aborted);

/// A task's place in a group, or in the line for one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub group: Arc<str>,
    /// How many of the group's tasks may have a place.
    pub limit: u32,
    /// When it has got the place.
    pub since_ms: Option<u64>,
}
fields!(Place: group, limit, since_ms);

/// What the cancellation of a paused task does if its step traps again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Withholding {
    #[default]
    Nothing,
    /// Withhold the results, unless one is a reply or a response.
    Passive,
    /// Withhold those too.
    All,
    /// The step has trapped, and the next one gets only the cancellation.
    Active,
}
variants!(Withholding: Nothing = "nothing", Passive = "passive", All = "all", Active = "active");

/// The attempts of a call or request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Repeats {
    /// What the next attempt sends. The table of requests has a request that is under way.
    pub next: Option<Unsent>,
    /// Whether an attempt is under way.
    pub is_sent: bool,
    /// How many have begun.
    pub attempts: u32,
    /// When the next one is due. Otherwise it waits for the task's earlier calls to the same grain.
    pub due_ms: Option<u64>,
    /// When the task gets the failure instead.
    pub until_ms: Option<u64>,
    /// The last failure.
    pub failure: Option<TaskError>,
    /// Whether its receiver has not taken it for long.
    pub is_undelivered: bool,
    /// See [`Attempt::salt`](crate::system::Attempt::salt).
    pub salt: u64,
    /// Whether its callee can keep it as a dead letter, which a read method and a stateless type cannot.
    pub can_be_buried: bool,
}
fields!(Repeats: next, is_sent, attempts, due_ms, until_ms, failure, is_undelivered, salt, can_be_buried);

/// A call or request between two attempts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unsent {
    /// A call that no deployed method has fitted so far, with its arguments by position.
    Arguments(Arc<str>),
    Call(Arc<Message>),
    Request(Arc<UnsentRequest>),
}

/// The parts of a [`Fetch`](crate::system::Fetch) that its guest has given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsentRequest {
    pub head: Box<[u8]>,
    pub body: Box<[u8]>,
}
fields!(UnsentRequest: head, body);

impl Unsent {
    /// Bytes that it counts for in limits.
    pub fn cost(&self) -> usize {
        match self {
            Unsent::Arguments(args) => args.len(),
            Unsent::Call(message) => message.cost(),
            Unsent::Request(request) => request.head.len() + request.body.len(),
        }
    }
}

impl Encoding for Unsent {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Unsent::Arguments(args) => (0_u32, args.clone()).put(out),
            Unsent::Call(message) => (1_u32, message.clone()).put(out),
            Unsent::Request(request) => (2_u32, request.clone()).put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Unsent, DecodeError> {
        match u32::take(reader)? {
            0 => Encoding::take(reader).map(Unsent::Arguments),
            1 => Encoding::take(reader).map(Unsent::Call),
            2 => Encoding::take(reader).map(Unsent::Request),
            _ => Err(reader.error("an unsent call from 0 to 2")),
        }
    }
}
