//! One host's part in its cluster, without threads, files and network. A host and the simulator drive the same machine.
//!
//! ```text
//!  peers, membership --Received, Seen--> protocols --Send--> peers
//!  grains' drivers -----Open, Read, ...--> activations <--> protocols
//!                                             persistence <-- records -- protocols
//!  disks ----------LogDurable, Journaled--> persistence ----> the log, the journal
//! ```
//!
//! - [`protocols`] are configuration, replication, directory and routing: what hosts agree on.
//! - [`activations`] are the lives of this host's activations in the cluster, edits of tables included.
//! - [`garbage`] says when to look for leftovers of grains that are gone.
//! - [`persistence`] says which record goes into which file, and what may be durable before what; [`recovery`] reads
//!   both at a start.
//! - `repairs` fetches states in the place of damaged ones.
//! - [`soundness`] checks what peers send before a replica sees it, and `fences` refuses rows that come too late.
//!
//! **Not here:** membership (it probes on a thread of its own), turns, threads, sockets and files.

pub mod activations;
mod event;
mod fences;
pub mod garbage;
pub mod persistence;
pub mod protocols;
pub mod recovery;
mod repairs;
pub mod soundness;

use std::collections::{BTreeSet, VecDeque};

use granary_core::id::{GrainId, HostId};
use granary_core::message::Token;
use granary_core::time::Time;

use self::activations::{Activations, Effects};
pub use self::event::{
    ActivationEvent, Checked, ClusterRecord, Edited, Input, OpenError, Opened, Output, PeerMessage, RowFences,
};
use self::fences::Fences;
pub use self::fences::new_row_version;
use self::garbage::Rounds;
use self::persistence::{Files, Persistence};
pub use self::protocols::Settings;
use self::protocols::{Output as Said, Protocols};
use self::repairs::Repairs;
use crate::replication::messages::{CommitHash, GrainState, Handover, Message};
use crate::replication::proposer;
use crate::routing::ForwardState;
use crate::slot::Slot;

/// The capacity that the buffer of outputs keeps after a burst, such as a new configuration.
const KEPT_OUTPUTS: usize = 256;

/// All protocols of one host's part in its cluster, with their records. Made by
/// [`Recovery::finish`](recovery::Recovery::finish).
#[derive(Debug)]
pub struct Cluster {
    protocols: Protocols,
    activations: Activations,
    persistence: Persistence,
    garbage: Rounds,
    repairs: Repairs,
    fences: Fences,
    /// Grains whose whole state a proposer wants, for a replica that is far behind.
    images: BTreeSet<GrainId>,
    /// Inputs that the protocols still have to take in.
    inputs: VecDeque<protocols::Input>,
    /// Empty between steps; kept to save allocations.
    outputs: Vec<Said>,
}

impl Cluster {
    pub(super) fn new(protocols: Protocols, persistence: Persistence) -> Cluster {
        Cluster {
            protocols,
            activations: Activations::default(),
            persistence,
            garbage: Rounds::default(),
            repairs: Repairs::default(),
            fences: Fences::default(),
            images: BTreeSet::new(),
            inputs: VecDeque::new(),
            outputs: Vec::new(),
        }
    }

    /// Takes one input, writes records to `files`, and appends all other actions to `out`, in order. No message of a
    /// peer can make this panic.
    ///
    /// # Panics
    ///
    /// When a commit is proposed that doesn't follow the one before: a fault of this host.
    pub fn handle(&mut self, now: Time, input: Input, files: &mut dyn Files, out: &mut Vec<Output>) {
        match input {
            Input::Start { founds } => self.inputs.push_back(protocols::Input::Start { founds }),
            Input::Received { from, message } => self.received(from, Checked::new(message), out),
            Input::Checked { from, message } => self.received(from, message, out),
            Input::LogDurable(upto) => {
                let marks = self.persistence.log_durable(upto, files);
                self.inputs.extend(marks.into_iter().map(protocols::Input::Persisted));
            }
            Input::Journaled(marks) => {
                self.persistence.journaled(&marks);
                self.inputs.extend(marks.into_iter().map(protocols::Input::Persisted));
            }
            Input::Loaded { grain, state } => self.loaded(grain, state),
            Input::Damaged { grain, is_damaged } => {
                let (slot, is_damaged) = (Slot::of(grain), self.repairs.set(grain, is_damaged));
                self.inputs.push_back(protocols::Input::Damaged { slot, is_damaged });
            }
            Input::Leave => self.inputs.push_back(protocols::Input::Leave),
            Input::Evict { host, is_lost } => self.inputs.push_back(protocols::Input::Evict { host, is_lost }),
            Input::Seen(change) => self.inputs.push_back(protocols::Input::Seen(change)),
            Input::Load(load_report) => self.inputs.push_back(protocols::Input::Load(load_report)),
            Input::RowFences(by_type) => {
                self.fences.by_type.clone_from(&by_type);
                self.inputs.push_back(protocols::Input::RowFences(by_type));
            }
            Input::TableVersion { after, version } => {
                self.inputs.push_back(protocols::Input::TableVersion { after, version });
            }
            Input::Open {
                token,
                name,
                may_speculate,
            } => self.open(now, token, name.id(), may_speculate, files, out),
            Input::Verify(grain) => self.activations(out, |lives, to| lives.verify(grain, to)),
            Input::Propose {
                grain,
                proposal,
                new_row,
            } => self.activations(out, |lives, to| lives.propose(grain, proposal, new_row, to)),
            Input::Read { token, grain, by, sees } => {
                self.activations(out, |lives, to| lives.read(token, grain, (by, sees), to));
            }
            Input::Seal(grain) => self.activations(out, |lives, to| lives.seal(grain, to)),
            Input::Close { grain, to } => self.activations(out, |lives, effects| lives.close(grain, to, effects)),
            Input::Edit { token, table } => {
                let had = self.persistence.table(table).map(|state| state.hash);
                let is_busy = self.protocols.proposers().proposer(table).is_some();
                self.activations(out, |lives, to| lives.edit(token, table, had, is_busy, to));
            }
            Input::Rewritten { table, next } => self.activations(out, |lives, to| lives.rewritten(table, next, to)),
            Input::Route(input) => self.inputs.push_back(protocols::Input::Route(input)),
            Input::Wake => {
                self.inputs.push_back(protocols::Input::Wake);
                let turn = self.garbage.turn(now).map(protocols::Input::Collect);
                self.inputs.extend(turn);
            }
        }
        self.run(now, files, out);
        if let Some(config) = self.protocols.config() {
            let requests = self.repairs.requests(now, self.protocols.me(), config).into_iter();
            out.extend(requests.map(|(to, message)| Output::Send {
                to,
                message: PeerMessage::Replication(message),
            }));
        }
    }

    /// Returns where a new request goes if routing's cache alone decides that; otherwise give [`Input::Route`].
    pub fn forward_cached(&mut self, now: Time, grain: GrainId) -> Option<(HostId, ForwardState)> {
        self.protocols.forward_cached(now, grain)
    }

    /// When [`Input::Wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        self.protocols
            .deadline()
            .into_iter()
            .chain(self.garbage.deadline())
            .chain(self.repairs.deadline())
            .min()
    }

    /// Whether [`Cluster::tidy`] has something to do at once.
    pub fn has_work(&self) -> bool {
        self.persistence.has_work()
    }

    /// Does a bounded part of the background work: takes out grains that are gone, and rewrites the journal when it
    /// `is_long`.
    pub fn tidy(&mut self, is_long: bool, files: &mut dyn Files) {
        self.persistence.step(files);
        if is_long && !self.persistence.is_compacting() {
            self.persistence.compact(self.protocols.snapshot(), files);
        }
    }

    /// Whether this host's storage has `grain` with `last` as its newest commit, counting all that was written so far.
    /// Always true for zeros, which name no commit.
    pub fn has(&self, grain: GrainId, last: CommitHash) -> bool {
        let stored = self
            .persistence
            .stored(grain)
            .filter(|_| !self.repairs.is_damaged(grain));
        stored.is_some_and(|stored| stored.hash == last) || last == [0; 16]
    }

    /// The protocols, to be inspected.
    pub fn protocols(&self) -> &Protocols {
        &self.protocols
    }

    /// The activations, to be inspected.
    pub fn lives(&self) -> &Activations {
        &self.activations
    }

    fn received(&mut self, from: HostId, checked: Checked, out: &mut Vec<Output>) {
        if let Some(message) = self.fences.refusal(&checked, out) {
            return out.push(Output::Send { to: from, message });
        }
        let message = checked.into_message();
        if let Some(PeerMessage::Replication(Message::Handover(Handover::Pulled { grain, body, .. }))) = &message
            && self.repairs.is_damaged(*grain)
            && let Some(name) = self.persistence.name_of(*grain)
        {
            out.push(Output::Repair {
                name,
                state: body.clone(),
            });
        }
        match message {
            Some(message) => self.inputs.push_back(protocols::Input::Received { from, message }),
            None => out.push(Output::Unsound { from }),
        }
    }

    fn activations(&mut self, out: &mut Vec<Output>, act: impl FnOnce(&mut Activations, &mut Effects<'_>)) {
        let inputs = &mut self.inputs;
        act(&mut self.activations, &mut Effects { inputs, out });
    }

    /// Gives all waiting inputs to the protocols and acts on their outputs.
    fn run(&mut self, now: Time, files: &mut dyn Files, out: &mut Vec<Output>) {
        let mut said = std::mem::take(&mut self.outputs);
        while let Some(input) = self.inputs.pop_front() {
            self.protocols.handle(now, input, &mut said);
            for output in said.drain(..) {
                self.apply_output(output, files, out);
            }
        }
        said.shrink_to(KEPT_OUTPUTS);
        self.outputs = said;
    }

    fn apply_output(&mut self, said: Said, files: &mut dyn Files, out: &mut Vec<Output>) {
        match said {
            Said::Send { to, message } => out.push(Output::Send { to, message }),
            Said::Persist { mark, record } => self.persistence.write(mark, record, files),
            Said::Load { grain } => self.load(grain, out),
            Said::Grain {
                grain,
                output: proposer::Output::NeedImage,
            } => {
                self.images.insert(grain);
                self.load(grain, out);
            }
            Said::Grain { grain, output } => {
                let inputs = &mut self.inputs;
                let effects = &mut Effects { inputs, out };
                self.activations.hear(grain, output, &self.persistence, effects);
            }
            Said::Route(way) => out.push(Output::Route(way)),
            // An activation gives its host's replica the current state when it opens, and ends a tombstone when it closes.
            Said::Tombstones(grains) | Said::Missed(grains) => {
                self.activations(out, |lives, to| lives.end_tombstones(&grains, to));
            }
            Said::Lagging(slots) => out.push(Output::Lagging(slots)),
            Said::Served(n, slots) => out.push(Output::Served(n, slots)),
            Said::Absent(n) => out.push(Output::Absent(n)),
            Said::NeedTableVersion => out.push(Output::NeedTableVersion),
            Said::LateRow(grain) => out.push(Output::LateRow(grain)),
            Said::Configured(config) => out.push(Output::Configured(config)),
            Said::Outdated { grain, .. } => self.activations(out, |lives, to| lives.drop_it(grain, to)),
            Said::Forked { n, host, is_odd } => out.push(Output::Forked { n, host, is_odd }),
        }
    }

    fn open(
        &mut self,
        now: Time,
        token: Token,
        grain: GrainId,
        may_speculate: bool,
        files: &mut dyn Files,
        out: &mut Vec<Output>,
    ) {
        self.activations(out, |lives, to| lives.drop_it(grain, to));
        // The end of the earlier activation has to take effect first.
        self.run(now, files, out);
        let stored = self.persistence.stored(grain).filter(|stored| !stored.deleted);
        // An activation on a damaged replica gets its state from another one.
        let had = stored
            .filter(|_| !self.repairs.is_damaged(grain))
            .map(|stored| stored.hash);
        let is_busy = self.protocols.proposers().proposer(grain).is_some();
        self.activations(out, |lives, to| {
            lives.open(token, grain, had, is_busy, may_speculate, to)
        });
    }

    /// Gets a state from memory, or has it read.
    fn load(&mut self, grain: GrainId, out: &mut Vec<Output>) {
        if let Some(state) = self.in_memory(grain) {
            return self.loaded(grain, Some(state));
        }
        match self.persistence.name_of(grain) {
            Some(name) => out.push(Output::Load { name }),
            None => self.loaded(grain, None),
        }
    }

    /// The state of a deleted grain, or of a table.
    fn in_memory(&self, grain: GrainId) -> Option<GrainState> {
        let replica = self.protocols.replicas().replica(Slot::of(grain));
        let accepted = replica.and_then(|replica| replica.register(grain).1);
        match accepted.filter(|accepted| accepted.deleted) {
            Some(accepted) => Some(GrainState {
                seq: accepted.seq,
                hash: accepted.hash,
                deleted: true,
                body: Default::default(),
            }),
            None => self.persistence.table(grain).cloned(),
        }
    }

    fn loaded(&mut self, grain: GrainId, state: Option<GrainState>) {
        if self.images.remove(&grain)
            && let Some(state) = state.clone()
        {
            let input = proposer::Input::Image(state);
            self.inputs.push_back(protocols::Input::Grain { grain, input });
        }
        self.inputs.push_back(protocols::Input::Loaded { grain, state });
    }
}
