//! Inputs and outputs of an activation: its only contact with the world.

use std::sync::Arc;

use granary_core::api::{CallFailure, Durability};
use granary_core::commit::Delta;
use granary_core::id::{GrainName, Lsn, Revision, Seq};
use granary_core::message::{Reply, Request, Token};
use granary_core::reply_table::{TableTime, Window};
use granary_core::system::{Held, Publication, Receipt, SystemChange, SystemState, UniqueValue};
use granary_core::time::Time;

use crate::messages::lanes::Shipment;
use crate::messages::releases::Release;
use crate::transactions::messages::{TransactionEvent, TransactionMessage};
use crate::turn::TurnEnd;

/// How much an activation takes in and lets run ahead.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Requests that may wait. Stops a hot grain from eating the host's memory.
    pub mailbox_messages: usize,
    /// Bytes of requests that may wait.
    pub mailbox_bytes: usize,
    /// Turns whose commits aren't durable yet. Stops a grain that is faster than the disk.
    pub pipeline_turns: usize,
    /// Bytes of commits and replies that wait for the disk.
    pub pipeline_bytes: usize,
    /// Failed turns in a row from which on the grain rests before it's rebuilt. Stops a grain that traps in a loop from
    /// taking the host's time for restores.
    pub backoff_after: u32,
    /// A grain's first rest in nanoseconds; each further one is twice as long.
    pub backoff_first_nanos: u64,
    /// A grain's longest rest in nanoseconds.
    pub backoff_most_nanos: u64,
    /// Whether a schedule or a step that has trapped waits before its next attempt. Only users' tests turn this off.
    pub backs_off_after_traps: bool,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            mailbox_messages: 1024,
            mailbox_bytes: 4 << 20,
            pipeline_turns: 1024,
            pipeline_bytes: 256 << 10,
            backoff_after: 3,
            backoff_first_nanos: 10_000_000,
            backoff_most_nanos: 1_000_000_000,
            backs_off_after_traps: true,
        }
    }
}

/// Facts about the world that come with every input.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// This host's monotonic clock.
    pub time: Time,
    /// Unix milliseconds, for effects only.
    pub wall_ms: u64,
    /// The commit log is durable up to here.
    pub durable: Lsn,
    /// The revision that is current for the grain's type; 0 when none is known.
    pub target: Revision,
    /// Whether the grain was loaded as a new one, and its replicas have yet to confirm that. [`Input::Durable`] follows when
    /// they have.
    pub is_speculative: bool,
}

/// An event for an activation, or an answer to its outputs.
#[derive(Debug)]
pub enum Input {
    /// A request arrives.
    Arrive(Box<Request>),
    /// The instance is loaded, in the grain's last state; answers [`Output::Load`].
    Loaded(Loaded),
    /// The instance can't be loaded; answers [`Output::Load`].
    LoadFailed(CallFailure),
    /// The turn is over; answers [`Output::Run`].
    Ended {
        /// How the turn ended.
        end: TurnEnd,
        /// The highest horizon among the replies that the turn has seen.
        seen: Lsn,
    },
    /// The turn is undone because its revision has been replaced, and this request, which is the turn's, has to run again;
    /// answers [`Output::Run`].
    Overtaken(Box<Request>),
    /// The upgrade to another revision is over; answers [`Output::Upgrade`].
    Upgraded(UpgradeEnd),
    /// The running turn or upgrade claims these values. It checks them once [`claims`](super::Activation::claims) are
    /// durable.
    Want(Vec<UniqueValue>),
    /// The commit is in the log; answers [`Output::Commit`] at once, before any other input.
    Appended {
        /// The commit's place in the log.
        lsn: Lsn,
        /// The commit's size in the log.
        bytes: usize,
    },
    /// [`Now::durable`] has risen.
    Durable,
    /// The batch for this target has ended, with a receipt or an unknown outcome; answers [`Output::Send`].
    Delivered(GrainName, Option<Receipt>),
    /// News of a transaction; may answer [`Output::Transaction`].
    Transaction(TransactionEvent),
    /// The caller's deadline has passed.
    Withdraw(Token),
    /// The request is part of a circle of calls: it fails, if it hasn't begun.
    Cancel(Token),
    /// Another activation of the grain has taken over. This one is over, and drops all that it has promised to nobody.
    Oust,
    /// The same for a speculative activation whose commits will never take effect.
    Abort,
    /// The grain goes to another host: finish running work, take nothing more, then leave.
    Depart,
    /// Memory is wanted: leave if nothing is going on.
    Evict,
    /// [`Activation::deadline`](super::Activation::deadline) has passed.
    Wake,
}

/// A grain's stored state, as far as the machine needs it.
#[derive(Debug, Default)]
pub struct Loaded {
    /// The grain's last commit; 0 when there is none.
    pub seq: Seq,
    /// Whether the grain has state: not before a commit or after a deletion.
    pub exists: bool,
    /// The place of the grain's last commit.
    pub lsn: Lsn,
    /// The revision that will run.
    pub revision: Revision,
    /// The revision's durability.
    pub durability: Durability,
    /// How long the revision keeps replies.
    pub window: Window,
    /// The grain's stored replies and effects.
    pub system: SystemState,
    /// Random, for generations and tickets.
    pub seed: u64,
    /// Random. A grain's counters go back when its disk or database does, and go on twice in a
    /// copy. So each ID that derives from a counter also derives from the nonce of the activation that has counted.
    pub nonce: u64,
    /// Time on the stored replies' clock, if this host has kept it since the grain was last in memory.
    pub shown: Option<TableTime>,
}

/// How an upgrade to another revision ended.
#[derive(Debug)]
pub enum UpgradeEnd {
    /// The instance runs the other revision and holds the state: commit it whole.
    Done(Upgraded),
    /// The same for a revision that cannot read the states of the grain's WebSockets, which that commit closes.
    DoneWithoutSockets(Upgraded),
    /// The instance runs the other revision, and there is nothing to commit: no state, or the same module.
    Unwritten(Upgraded),
    /// The grain's type was deleted after the grain's revision, so the grain is deleted instead; there is no instance.
    TypeDeleted,
    /// The grain is [pinned](super::Activation::is_pinned), and the instance is as it was.
    HeldBack(CallFailure),
    /// Old code, new code or a limit refuses; there is no instance. The grain stays as it is.
    Failed(CallFailure),
    /// The host has no room for an upgrade now: a turn goes first, then another try.
    Postponed {
        /// Says which room is missing.
        failure: CallFailure,
        /// Whether the instance is still there, as it was.
        has_instance: bool,
    },
    /// A [`Work::Memory`](granary_core::message::Work::Memory) has replaced the instance: commit its memory.
    Replaced {
        /// The revision that runs now.
        upgraded: Upgraded,
        /// Whether the grain had the memory of another module. A second, empty commit follows then.
        switches_module: bool,
    },
    /// The instance is as it was, and is to be committed although no turn has run.
    Rewritten(Upgraded),
    /// A [`Work::Memory`](granary_core::message::Work::Memory) has left the instance as it was. Holds the reply.
    Unchanged(Result<Vec<u8>, CallFailure>),
}

/// The revision that a grain was upgraded to.
#[derive(Clone, Copy, Debug)]
pub struct Upgraded {
    /// The revision that runs.
    pub revision: Revision,
    /// The revision's durability.
    pub durability: Durability,
    /// How long the revision keeps replies.
    pub window: Window,
}

/// An action for the activation's driver.
#[derive(Debug)]
pub enum Output {
    /// Restore the instance from the last commit and the [held changes](super::Activation::held_changes); answer with
    /// [`Input::Loaded`] or [`Input::LoadFailed`].
    Load,
    /// Run a turn; answer with [`Input::Ended`], or with [`Input::Upgraded`] if the request is for the memory as a whole.
    Run(Box<Request>),
    /// Bring the state to the current revision; answer with [`Input::Upgraded`].
    Upgrade,
    /// Append the changes since the last commit, or the whole state after an upgrade. Answer with [`Input::Appended`]
    /// at once.
    Commit(CommitOrder),
    /// Have the replicas confirm a speculative activation that has no commit to show them.
    Verify,
    /// Keep the turn's changes in memory, in case a `volatile` grain's instance has to be rebuilt.
    Keep,
    /// Take these changes of a transaction as those of a turn that has just ended. An instance has them already.
    Apply(Delta),
    /// [Send](TransactionMessage::send) a message, and give its result to [`Input::Transaction`].
    Transaction(TransactionMessage),
    /// Deliver messages whose commits are durable; answer with [`Input::Delivered`].
    Send(Shipment),
    /// Tell a receiver that it can drop a mark of this grain.
    Release(Release),
    /// A call waits for the upgrade. [`search`](crate::tasks::cycles::search) for a cycle through it, and break that.
    Held(Held),
    /// Pass a turn's events to the grain's subscribers. All that they depend on is durable.
    Publish(Arc<Publication>),
    /// Let the caller go on.
    Answer {
        /// The waiting caller.
        token: Token,
        /// The caller's reply.
        reply: Reply,
        /// The place that the reply depends on: durable already, unless the caller is a grain.
        horizon: Lsn,
    },
    /// Drop the instance: nobody needs its memory any more.
    Drop,
    /// The request came too late for this activation: ask the catalog again.
    Return(Box<Request>),
    /// The activation has ended: forget it.
    Gone,
}

/// The effect of a commit on its grain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Makes {
    /// The commit holds the turns' changes.
    Changes,
    /// The commit changes only the host's part of the state, and needs no instance.
    SystemOnly,
    /// The grain is as if never called, but keeps its stored replies, pending messages, marks and dead letters.
    Vacancy,
    /// The grain is as if never called, without stored replies.
    Deletion,
}

/// The commit to make.
#[derive(Debug, PartialEq, Eq)]
pub struct CommitOrder {
    /// The commit's number.
    pub seq: Seq,
    /// The commit's effect.
    pub makes: Makes,
    /// Changes to the stored replies and effects.
    pub system: SystemChange,
}
