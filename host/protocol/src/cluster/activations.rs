//! The lives of this host's activations in the cluster. An activation opens when replicas have promised, and hears what
//! becomes of its commits. An activation is over when another one takes over, or when the host lets it go.
//!
//! ```text
//! Waits -> Preparing -> Active -> over
//!   |          '-> refused: held by another host
//!   '- an earlier activation of the grain on this host has to end first
//! ```
//!
//! A *table* is a small state that no guest has (which revisions a type has). Each edit is an activation of its own,
//! which reads the agreed version, proposes the next one, and ends.
//!
//! A *tombstone* that replicas still have is ended by an activation that does nothing else
//! ([`garbage`](super::garbage)).
//!
//! **Not here:** ballots and quorums ([`proposer`]), turns and mailboxes (`granary_grain`).

use std::collections::{BTreeMap, VecDeque};

use granary_core::commit::NOTHING;
use granary_core::id::{Ballot, GrainId, HostId, Seq};
use granary_core::message::Token;

use super::event::{ActivationEvent, Edited, OpenError, Opened, Output};
use super::persistence::{Persistence, TABLE};
use super::protocols;
use crate::replication::messages::{Accepted, CommitHash, Payload, Proposal};
use crate::replication::proposer;

/// How many tombstones are ended at a time: calls have other work for replicas and disks.
const TOMBSTONES_AT_ONCE: usize = 256;

/// The lives of this host's activations in the cluster, from their first ballot to their end.
#[derive(Debug, Default)]
pub struct Activations {
    lives: BTreeMap<GrainId, Life>,
}

/// An activation's life.
#[derive(Debug)]
struct Life {
    token: Token,
    /// Hash of the state stored here when the activation began.
    had: Option<CommitHash>,
    /// Set once the activation is active.
    ballot: Option<Ballot>,
    phase: Phase,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Waits,
    Preparing,
    Active,
}

#[derive(Debug)]
enum Kind {
    Grain {
        may_speculate: bool,
    },
    Table(Editing),
    /// Ends a deleted grain's tombstone, or brings this host's replica up to date; nobody waits for it.
    Tombstone,
}

/// How far an edit of a table is.
#[derive(Debug)]
enum Editing {
    Reads,
    /// The next version is being made from this one.
    Edits(Option<Accepted>, Option<Vec<u8>>),
    /// The next version is proposed.
    Written(Seq, Vec<u8>),
    Done,
}

/// Targets of an activation's actions: the protocols, and the driver.
pub(super) struct Effects<'a> {
    pub(super) inputs: &'a mut VecDeque<protocols::Input>,
    pub(super) out: &'a mut Vec<Output>,
}

impl Effects<'_> {
    fn proposer(&mut self, grain: GrainId, input: proposer::Input) {
        self.inputs.push_back(protocols::Input::Grain { grain, input });
    }
}

impl Activations {
    /// Counts activations, including tables that are being edited.
    pub fn len(&self) -> usize {
        self.lives.len()
    }

    /// Whether there are no activations.
    pub fn is_empty(&self) -> bool {
        self.lives.is_empty()
    }

    /// All grains with an activation.
    pub fn grains(&self) -> impl Iterator<Item = GrainId> {
        self.lives.keys().copied()
    }

    /// Opens an activation of a grain. `is_busy`: the grain's proposer is still at work for an earlier activation.
    pub(super) fn open(
        &mut self,
        token: Token,
        grain: GrainId,
        had: Option<CommitHash>,
        is_busy: bool,
        may_speculate: bool,
        to: &mut Effects<'_>,
    ) {
        self.begin(token, grain, had, is_busy, Kind::Grain { may_speculate }, to);
    }

    /// Begins an edit of a table.
    pub(super) fn edit(
        &mut self,
        token: Token,
        table: GrainId,
        had: Option<CommitHash>,
        is_busy: bool,
        to: &mut Effects<'_>,
    ) {
        if self.lives.contains_key(&table) {
            let edited = Edited::Again;
            to.out.push(Output::Edited { token, edited });
            return;
        }
        self.begin(token, table, had, is_busy, Kind::Table(Editing::Reads), to);
    }

    /// Has all replicas forget these deleted grains, or as many as there is room for.
    pub(super) fn end_tombstones(&mut self, grains: &[GrainId], to: &mut Effects<'_>) {
        let at_work = self
            .lives
            .values()
            .filter(|life| matches!(life.kind, Kind::Tombstone))
            .count();
        let idle = grains.iter().filter(|grain| !self.lives.contains_key(grain));
        let room = TOMBSTONES_AT_ONCE.saturating_sub(at_work);
        for grain in idle.take(room).copied().collect::<Vec<_>>() {
            self.begin(Token(0), grain, None, false, Kind::Tombstone, to);
            to.proposer(grain, proposer::Input::Vouch);
        }
    }

    fn begin(
        &mut self,
        token: Token,
        grain: GrainId,
        had: Option<CommitHash>,
        is_busy: bool,
        kind: Kind,
        to: &mut Effects<'_>,
    ) {
        let phase = if is_busy { Phase::Waits } else { Phase::Preparing };
        let life = Life {
            token,
            had,
            ballot: None,
            phase,
            kind,
        };
        if !is_busy {
            life.activate(grain, to);
        }
        self.lives.insert(grain, life);
    }

    pub(super) fn propose(&mut self, grain: GrainId, proposal: Proposal, new_row: Option<u64>, to: &mut Effects<'_>) {
        if self.is_active(grain) {
            to.inputs
                .extend(new_row.map(|version| protocols::Input::NewRow { grain, version }));
            to.proposer(grain, proposer::Input::Propose(proposal));
        }
    }

    /// Has a quorum confirm a read that the activation `by` has served. A later activation of this host can't confirm
    /// an earlier one's reads.
    pub(super) fn read(&mut self, token: Token, grain: GrainId, (by, sees): (Ballot, Seq), to: &mut Effects<'_>) {
        if self.lives.get(&grain).is_some_and(|life| life.ballot == Some(by)) {
            let ticket = token.0;
            to.proposer(grain, proposer::Input::Read { ticket, sees });
        } else {
            let is_confirmed = false;
            to.out.push(Output::Confirmed { token, is_confirmed });
        }
    }

    pub(super) fn seal(&self, grain: GrainId, to: &mut Effects<'_>) {
        if self.is_active(grain) {
            to.proposer(grain, proposer::Input::Seal);
        }
    }

    pub(super) fn verify(&self, grain: GrainId, to: &mut Effects<'_>) {
        if self.is_active(grain) {
            to.proposer(grain, proposer::Input::Verify);
        }
    }

    pub(super) fn close(&mut self, grain: GrainId, migration_target: Option<HostId>, to: &mut Effects<'_>) {
        if self.lives.contains_key(&grain) {
            to.proposer(grain, proposer::Input::Release { to: migration_target });
        }
    }

    /// Ends an activation at once, whatever it was doing.
    pub(super) fn drop_it(&mut self, grain: GrainId, to: &mut Effects<'_>) {
        if let Some(life) = self.lives.remove(&grain) {
            to.proposer(grain, proposer::Input::Release { to: None });
            life.end(to);
        }
    }

    /// Proposes a table's next version; `None` ends the edit.
    pub(super) fn rewritten(&mut self, table: GrainId, next: Option<Vec<u8>>, to: &mut Effects<'_>) {
        let Some(life) = self.lives.get_mut(&table) else { return };
        let Kind::Table(editing) = &mut life.kind else { return };
        let Editing::Edits(head, bytes) = editing else { return };
        match next {
            Some(next) => {
                let proposal = table_proposal(*head, &next);
                *editing = Editing::Written(proposal.seq, next);
                to.proposer(table, proposer::Input::Propose(proposal));
            }
            None => {
                let version = head.map_or(0, |head| head.seq.0);
                let edited = Edited::Done(version, bytes.take());
                life.edited(edited, to);
                self.close(table, None, to);
            }
        }
    }

    /// Acts on an output of an activation's proposer.
    pub(super) fn hear(&mut self, grain: GrainId, said: proposer::Output, here: &Persistence, to: &mut Effects<'_>) {
        use proposer::Output as Said;
        match said {
            Said::ReadReady(ticket) => confirmed(ticket, true, to),
            Said::ReadRefused(ticket) => confirmed(ticket, false, to),
            Said::Held { holder, .. } => {
                if let Some(life) = self.lives.remove(&grain) {
                    life.refused(OpenError::Held(holder), to);
                }
            }
            // A speculative activation is open already.
            Said::Active { .. } if self.is_active(grain) => {}
            Said::Active { ballot, head, state } => self.active(grain, Opened::new(ballot, head, state), here, to),
            Said::Speculative(ballot) => {
                let opened = Opened {
                    is_speculative: true,
                    ..Opened::new(ballot, None, None)
                };
                self.active(grain, opened, here, to);
            }
            Said::Aborted if self.is_active(grain) => {
                self.tell(grain, ActivationEvent::Aborted, to);
                self.lives.remove(&grain);
            }
            Said::Fenced { .. } | Said::Released | Said::Aborted => self.ended(grain, to),
            Said::Committed(seq) => self.committed(grain, seq, to),
            Said::Rejected => self.tell(grain, ActivationEvent::Rejected, to),
            Said::Isolated => self.tell(grain, ActivationEvent::Isolated, to),
            Said::Reachable => self.tell(grain, ActivationEvent::Reachable, to),
            // Handled before they come here.
            Said::Send { .. } | Said::NeedImage | Said::Behind(_) => {}
        }
    }

    fn is_active(&self, grain: GrainId) -> bool {
        self.lives.get(&grain).is_some_and(|life| life.phase == Phase::Active)
    }

    fn tell(&self, grain: GrainId, event: ActivationEvent, to: &mut Effects<'_>) {
        if let Some(Life {
            token,
            kind: Kind::Grain { .. },
            ..
        }) = self.lives.get(&grain)
        {
            to.out.push(Output::Event { token: *token, event });
        }
    }

    /// A proposer has ended: this activation's, or an earlier one's that it waits for.
    fn ended(&mut self, grain: GrainId, to: &mut Effects<'_>) {
        match self.lives.get_mut(&grain) {
            Some(life) if life.phase == Phase::Waits => {
                life.phase = Phase::Preparing;
                life.activate(grain, to);
            }
            Some(_) => self.lives.remove(&grain).into_iter().for_each(|life| life.end(to)),
            None => {}
        }
    }

    fn active(&mut self, grain: GrainId, opened: Opened, here: &Persistence, to: &mut Effects<'_>) {
        if !is_known(grain, &opened, here) {
            return self.drop_it(grain, to);
        }
        let Some(life) = self.lives.get_mut(&grain) else { return };
        (life.phase, life.ballot) = (Phase::Active, Some(opened.ballot));
        let token = life.token;
        match &mut life.kind {
            Kind::Grain { .. } => {
                let state = opened.state.filter(|state| !state.deleted);
                let opened = Ok(Opened { state, ..opened });
                to.out.push(Output::Opened { token, opened });
            }
            Kind::Table(editing) => {
                let agreed = opened.head.and(opened.state.as_ref().or(here.table(grain)));
                let bytes = agreed.and_then(|state| Some(state.body.as_bytes().get(1..)?.to_vec()));
                *editing = Editing::Edits(opened.head, bytes.clone());
                let table = grain;
                to.out.push(Output::Edit { token, table, bytes });
            }
            // Closing this activation ends the tombstone. A grain that was created again meanwhile takes no harm.
            Kind::Tombstone => {
                to.proposer(grain, proposer::Input::Vouch);
                self.close(grain, None, to);
            }
        }
    }

    fn committed(&mut self, grain: GrainId, seq: Seq, to: &mut Effects<'_>) {
        let Some(life) = self.lives.get_mut(&grain) else { return };
        match &mut life.kind {
            Kind::Grain { .. } => {
                let (token, event) = (life.token, ActivationEvent::Committed(seq));
                to.out.push(Output::Event { token, event });
            }
            Kind::Table(Editing::Written(version, bytes)) if seq >= *version => {
                let edited = Edited::Done(version.0, Some(std::mem::take(bytes)));
                life.edited(edited, to);
                self.close(grain, None, to);
            }
            Kind::Table(_) | Kind::Tombstone => {}
        }
    }
}

impl Life {
    fn activate(&self, grain: GrainId, to: &mut Effects<'_>) {
        to.inputs.push_back(protocols::Input::Activate {
            grain,
            have: self.had,
            may_speculate: matches!(self.kind, Kind::Grain { may_speculate: true }),
        });
    }

    /// Reports to the driver that the activation is over.
    fn end(self, to: &mut Effects<'_>) {
        match (self.token, &self.kind, self.phase) {
            (token, Kind::Grain { .. }, Phase::Active) => {
                let event = ActivationEvent::Over;
                to.out.push(Output::Event { token, event });
            }
            _ => self.refused(OpenError::Over, to),
        }
    }

    fn refused(mut self, error: OpenError, to: &mut Effects<'_>) {
        let token = self.token;
        match &self.kind {
            Kind::Grain { .. } => {
                let opened = Err(error);
                to.out.push(Output::Opened { token, opened });
            }
            Kind::Table(Editing::Done) | Kind::Tombstone => {}
            Kind::Table(_) => self.edited(Edited::Again, to),
        }
    }

    fn edited(&mut self, edited: Edited, to: &mut Effects<'_>) {
        self.kind = Kind::Table(Editing::Done);
        let token = self.token;
        to.out.push(Output::Edited { token, edited });
    }
}

/// Whether the state that an activation begins with came with it, or is stored here. A stored state may have gone since
/// the activation began, when the slot went to other hosts.
fn is_known(grain: GrainId, opened: &Opened, here: &Persistence) -> bool {
    match opened.head.filter(|head| !head.deleted) {
        Some(head) if opened.state.is_none() => here.stored(grain).is_some_and(|stored| stored.same_state(&head)),
        _ => true,
    }
}

fn confirmed(ticket: u64, is_confirmed: bool, to: &mut Effects<'_>) {
    let token = Token(ticket);
    to.out.push(Output::Confirmed { token, is_confirmed });
}

/// A table's next version as a commit.
fn table_proposal(head: Option<Accepted>, bytes: &[u8]) -> Proposal {
    let (seq, prev_hash) = head.map_or((Seq(0), NOTHING), |head| (head.seq, head.hash));
    let body = [&[TABLE], bytes].concat();
    let mut hash = [0; 16];
    hash.copy_from_slice(&blake3::hash(&[&prev_hash[..], &body].concat()).as_bytes()[..16]);
    Proposal {
        seq: seq.next(),
        prev_hash,
        hash,
        deletes: false,
        payload: Payload::Full(body.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::mutation::Rules;
    use granary_core::id::Lsn;

    /// Between two activations on this host another host may have committed, and a reader of the earlier one hasn't
    /// seen that commit.
    #[test]
    fn a_read_is_confirmed_for_the_activation_that_served_it_only() {
        let grain = GrainId([1; 16]);
        let ballot = |counter| Ballot {
            counter,
            host: HostId([2; 16]),
            incarnation: 1,
        };
        let (mut inputs, mut out) = (VecDeque::new(), Vec::new());
        let here = Persistence::new(Lsn(0), Rules::default());
        let mut lives = Activations::default();
        let mut to = Effects {
            inputs: &mut inputs,
            out: &mut out,
        };
        for counter in [1, 3] {
            lives.open(Token(counter), grain, None, false, false, &mut to);
            let said = proposer::Output::Active {
                ballot: ballot(counter),
                head: None,
                state: None,
            };
            lives.hear(grain, said, &here, &mut to);
            if counter == 1 {
                lives.drop_it(grain, &mut to);
            }
        }
        to.out.clear();
        to.inputs.clear();
        lives.read(Token(10), grain, (ballot(1), Seq(0)), &mut to);
        let refused = Output::Confirmed {
            token: Token(10),
            is_confirmed: false,
        };
        assert_eq!((&to.out[..], to.inputs.len()), (&[refused][..], 0));
        lives.read(Token(11), grain, (ballot(3), Seq(0)), &mut to);
        assert_eq!((to.out.len(), to.inputs.len()), (1, 1), "this one is asked about");
    }
}
