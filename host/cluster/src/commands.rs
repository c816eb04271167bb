//! Commands to the cluster task and its answers: the types between this task and the rest of the host.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_core::id::{Ballot, GrainId, GrainName, HostId, Seq};
use granary_core::message::Token;
use granary_protocol::cluster::{self as machine, Input};
pub use granary_protocol::cluster::{ActivationEvent, Edited};
use granary_protocol::configuration::config::{Config, ConfigNumber};
use granary_protocol::placement::LoadReport;
use granary_protocol::replication::messages::{Accepted, CommitHash, GrainState};
use granary_protocol::routing::{self, ForwardState, RouteRequest};
use granary_protocol::shared::{Request, Response};
use granary_protocol::slot::{Slot, SlotSet};
use granary_storage::Stored;
use tokio::sync::{Notify, oneshot};

use super::transport::quic::Held;

/// Hears the events of an activation. Called on the cluster task: must be quick.
pub trait ActivationListener: Send + Sync {
    /// Takes an event of the activation.
    fn on_event(self: Arc<Self>, event: ActivationEvent);
}

/// The state with which an activation begins.
#[derive(Debug)]
pub struct Opened {
    /// The activation's ballot.
    pub ballot: Ballot,
    /// The grain's last commit.
    pub head: Option<Accepted>,
    /// The state after `head`, when this host's storage doesn't have it.
    pub state: Option<Stored>,
    /// See [`machine::Opened::is_speculative`].
    pub is_speculative: bool,
}

/// Why an activation doesn't open on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// Another host has the grain.
    Held(HostId),
    /// The grain's state can't be read.
    Unreadable,
    /// Another activation has taken over before this one began, or the host stops.
    Over,
}

/// Where routing sends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The request is for this host.
    Here,
    /// The request is for another host.
    There(HostId, ForwardState),
    /// No host gets the request, for this reason.
    Refused(routing::RouteError),
    /// This host stops and routes no more requests.
    Closed,
}

/// Makes the next version of a table out of the present one; `None` leaves the table as it is. After [`Edited::Again`]
/// the edit may be in the table already, so it has to check.
pub(crate) type Edit = Box<dyn FnOnce(Option<&[u8]>) -> Option<Vec<u8>> + Send>;

/// Commands that the cluster task takes.
pub(super) enum ClusterCommand {
    Frame {
        from: HostId,
        frame: bytes::Bytes,
        /// The frame's share of what may wait, given back when the frame is taken.
        held: Held,
    },
    /// The verified messages of a frame.
    Decoded {
        inputs: Vec<Input>,
        _held: Held,
    },
    Durable,
    /// An input for the machine; nobody waits for an answer.
    Tell(Input),
    /// A state was read. Dropping `taken` lets the reader go on.
    Loaded {
        grain: GrainId,
        state: Option<GrainState>,
        taken: SyncSender<()>,
    },
    Open {
        name: GrainName,
        may_speculate: bool,
        listener: Arc<dyn ActivationListener>,
        reply: oneshot::Sender<Result<machine::Opened, OpenError>>,
    },
    Reload {
        grain: GrainId,
        last: CommitHash,
        reply: oneshot::Sender<bool>,
    },
    Read {
        grain: GrainId,
        by: Ballot,
        sees: Seq,
        reply: oneshot::Sender<bool>,
    },
    Route {
        request: RouteRequest,
        reply: oneshot::Sender<Route>,
    },
    Withdraw {
        grain: GrainId,
        token: Token,
    },
    Edit {
        table: GrainId,
        edit: Edit,
        reply: oneshot::Sender<Edited>,
    },
    Look(oneshot::Sender<TaskStatus>),
    Loads(oneshot::Sender<Vec<(HostId, LoadReport)>>),
    Ping(oneshot::Sender<()>),
    Accepted {
        grains: Vec<GrainId>,
        reply: oneshot::Sender<Vec<Option<Accepted>>>,
    },
    IsSealed {
        grain: GrainId,
        by: Ballot,
        reply: oneshot::Sender<bool>,
    },
    Freeze(Hold),
    Store(StoreEvent),
    Stop,
}

/// News from a shared store.
pub(crate) enum StoreEvent {
    /// Commits wait in the link's queue.
    Proposed,
    Answered(Arc<Request>, Response),
    Configured(Arc<Config>),
    /// Other hosts may have taken over some of this one's grains.
    Displaced,
}

/// An order to take no commands for a moment.
pub(super) struct Hold {
    pub(super) limit: Duration,
    pub(super) stopped: oneshot::Sender<()>,
    /// Brings the channel on which the task confirms that it has waited until then.
    pub(super) released: oneshot::Receiver<oneshot::Sender<()>>,
}

impl Hold {
    pub(super) async fn wait(self) {
        if self.stopped.send(()).is_ok()
            && let Ok(Ok(confirm)) = tokio::time::timeout(self.limit, self.released).await
        {
            let _ = confirm.send(());
        }
    }
}

/// Counters of the cluster task's backlog.
#[derive(Debug, Default)]
pub(super) struct Counts {
    /// Frames that wait for the cluster task.
    pub(super) frames: AtomicUsize,
    /// Frames that were dropped.
    pub(super) dropped: AtomicU64,
    /// Bytes of records that aren't in the journal yet.
    pub(super) journal_bytes: AtomicU64,
    /// Rises with each group that the journal syncs, and each record that it rewrites.
    pub(super) journal_steps: Arc<AtomicU64>,
    /// See `Handle::set_withdrawn`.
    pub(super) is_withdrawn: AtomicBool,
    /// Rounds of the cluster task that took longer than they may.
    pub(super) busy: AtomicU64,
    /// Rises when a round begins and when it ends, and so is odd during one.
    pub(super) round_edges: AtomicU64,
    /// Activations, each counted from the request to open it until its end.
    pub(super) activations: AtomicUsize,
    /// Slots in which some replica may lack committed states.
    pub(super) lagging: Mutex<SlotSet>,
    /// Slots of this configuration whose new replicas are known to serve them.
    pub(super) served: Mutex<(ConfigNumber, SlotSet)>,
    /// See `Handle::last_seal`.
    pub(super) last_seal: Arc<AtomicU64>,
    /// See `Handle::last_absence`.
    pub(super) last_absence: AtomicU64,
    /// See `Handle::until_revisions_needed`.
    pub(super) needs_revisions: Notify,
    /// Hosts that have shown another configuration under the number that goes with each.
    pub(super) conflicting: Mutex<Vec<(ConfigNumber, HostId)>>,
    /// Whether the journal's file is damaged, and must be written again from memory.
    pub(super) is_journal_damaged: AtomicBool,
}

/// Status of the cluster task.
#[derive(Clone, Debug, Default)]
pub(crate) struct TaskStatus {
    /// The configuration in force.
    pub(crate) config: Option<Arc<Config>>,
    /// Slots that this host serves.
    pub(crate) serving: usize,
    /// Slots that this host is taking over.
    pub(crate) installing: usize,
    /// Slots that the configuration with this number gives this host, and that it does not serve yet or has
    /// provisional commits in.
    pub(crate) unserved: (ConfigNumber, BTreeSet<Slot>),
    /// Registers in memory.
    pub(crate) registers: usize,
    /// Activations on this host.
    pub(crate) activations: usize,
    /// Activations without a quorum.
    pub(crate) isolated: usize,
    /// Routing's counters.
    pub(crate) counts: routing::Counts,
    /// Grains whose host routing remembers.
    pub(crate) cached: usize,
    /// Recent load reports, by host.
    pub(crate) load_reports: Vec<(HostId, LoadReport)>,
}
