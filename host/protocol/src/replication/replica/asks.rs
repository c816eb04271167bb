//! How a replica responds to the requests of activations.
//!
//! A request changes a register (`register.rs`). This file makes the change durable, and the response waits for that.

use granary_core::id::{Ballot, GrainId, HostId, Seq};
use granary_core::time::Time;

use super::{Load, LoadFor, Output, Replica};
use crate::configuration::config::ConfigNumber;
use crate::replication::messages::{
    Accepted, CommitHash, GrainState, Handover, Message, NackReason, Payload, Proposal, ReplicaRequest, ReplicaResponse,
};
use crate::replication::mutation::Mutation;
use crate::replication::record::ReplicaRecord;
use crate::replication::register::{Holder, Register, Step};
use crate::replication::replica_set::Assignment;

/// A Prepare's arguments.
struct Preparation {
    grain: GrainId,
    ballot: Ballot,
    have: Option<CommitHash>,
    wants_state: bool,
    preempts: bool,
}

impl Replica {
    pub(super) fn ask(&mut self, now: Time, from: HostId, n: ConfigNumber, ask: ReplicaRequest, out: &mut Vec<Output>) {
        let admitted = self.admits(n);
        if let Err(NackReason::Behind(_)) = admitted {
            out.push(Output::Behind(n));
        }
        let (grain, ballot, answer) = match ask {
            ReplicaRequest::Prepare {
                grain,
                ballot,
                have,
                wants_state,
                preempts,
            } => {
                let preparation = Preparation {
                    grain,
                    ballot,
                    have,
                    wants_state,
                    preempts,
                };
                (
                    grain,
                    ballot,
                    admitted.and_then(|()| self.prepare(now, from, n, preparation, out)),
                )
            }
            ReplicaRequest::Accept {
                grain,
                ballot,
                proposal,
            } => (
                grain,
                ballot,
                admitted.and_then(|()| self.accept(now, from, n, grain, ballot, proposal, out)),
            ),
            ReplicaRequest::Fetch { grain, ballot, hash } => {
                let load = LoadFor::Fetch(from, ballot, hash);
                (grain, ballot, admitted.and_then(|()| self.load(grain, load, out)))
            }
            ask @ (ReplicaRequest::Confirm { .. } | ReplicaRequest::Renew { .. }) => {
                // Only a read confirms a ballot outside of a group.
                if matches!(ask, ReplicaRequest::Confirm { group: None, .. }) {
                    self.hurry();
                }
                let answer = self.confirm_all(now, from, n, admitted, ask, out);
                let message = answer.map(|answer| Message::Answer { n, answer });
                out.extend(message.map(|message| Output::Send { to: from, message }));
                return;
            }
            ReplicaRequest::Release { grain, ballot, to } => {
                if admitted.is_ok() {
                    self.keeping_group(grain, ballot, |replica| replica.release(now, grain, ballot, to, out));
                }
                return;
            }
            ReplicaRequest::Forget { grain, ballot, hash } => {
                if admitted.is_ok() {
                    self.keeping_group(grain, ballot, |replica| replica.forget(grain, ballot, hash, out));
                }
                return;
            }
        };
        if let Err(refusal) = answer {
            self.hurry();
            let answer = ReplicaResponse::Nack { grain, ballot, refusal };
            out.push(Output::Send {
                to: from,
                message: Message::Answer { n, answer },
            });
        }
    }

    fn prepare(
        &mut self,
        now: Time,
        from: HostId,
        n: ConfigNumber,
        asked: Preparation,
        out: &mut Vec<Output>,
    ) -> Result<(), NackReason> {
        let Preparation { grain, ballot, .. } = asked;
        self.check_room(grain)?;
        let until = now.plus_nanos(self.limits.lease_nanos);
        let mut register = self.read(grain).unwrap_or_default();
        if let Some(holder) = register.held_against(from, now).filter(|_| !asked.preempts) {
            out.push(busy(now, (from, n), grain, ballot, holder));
            return Ok(());
        }
        let new = register.prepare(self.floor, ballot)?;
        if new && !self.rules.breaks(Mutation::ForgottenPromise) {
            register.ticket = self.persist(ReplicaRecord::Promise { grain, ballot }, out);
        }
        register.hear(ballot, until);
        self.write(grain, register);
        let unknown = register
            .accepted
            .filter(|last| !last.deleted && asked.have != Some(last.hash));
        if asked.wants_state && unknown.is_some() && self.load(grain, LoadFor::Promise(from, ballot), out).is_ok() {
            return Ok(());
        }
        self.promise(from, n, grain, ballot, None, out);
        Ok(())
    }

    fn promise(
        &mut self,
        to: HostId,
        n: ConfigNumber,
        grain: GrainId,
        ballot: Ballot,
        state: Option<GrainState>,
        out: &mut Vec<Output>,
    ) {
        let Some(register) = self
            .grains
            .get(grain)
            .filter(|register| register.promised == Some(ballot))
        else {
            return;
        };
        let accepted = register.accepted.map(|last| match self.is_vote(grain, &last) {
            true => last,
            false => last.provisional_at(self.me),
        });
        // The register may have gone on since the state was read.
        let state = state.filter(|state| accepted.is_some_and(|last| last.hash == state.hash));
        let answer = ReplicaResponse::Promise {
            grain,
            ballot,
            accepted,
            state,
        };
        self.send_after(register.ticket, to, Message::Answer { n, answer }, out);
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "an Accept has that many, and a struct for one caller would name them twice"
    )]
    fn accept(
        &mut self,
        now: Time,
        from: HostId,
        n: ConfigNumber,
        grain: GrainId,
        ballot: Ballot,
        proposal: Proposal,
        out: &mut Vec<Output>,
    ) -> Result<(), NackReason> {
        // Invariant 10: a speculative first commit stands in for a Prepare, so it pre-empts no holder either.
        let is_first = proposal.seq == Seq(1) && matches!(proposal.payload, Payload::Delta(_));
        if let Some(register) = is_first.then(|| self.read(grain)).flatten()
            && register.accepted.is_none()
            && let Some(holder) = register.held_against(from, now)
            && register.promised < Some(ballot)
        {
            out.push(busy(now, (from, n), grain, ballot, holder));
            return Ok(());
        }
        let (step, mut register) = self.accept_into_register(grain, ballot, proposal, out)?;
        if step == Step::Gap {
            let answer = ReplicaResponse::NeedSnap {
                grain,
                ballot,
                accepted: register.accepted,
            };
            out.push(Output::Send {
                to: from,
                message: Message::Answer { n, answer },
            });
            return Ok(());
        }
        register.hear(ballot, now.plus_nanos(self.limits.lease_nanos));
        self.write(grain, register);
        if let Some(last) = register.accepted {
            let answer = ReplicaResponse::Acked {
                grain,
                ballot,
                seq: last.seq,
                hash: last.hash,
            };
            self.send_after(register.ticket, from, Message::Answer { n, answer }, out);
        }
        Ok(())
    }

    /// Applies a proposal to a copy of the grain's register, and persists it if it is taken. The caller must then write
    /// the register back.
    pub(super) fn accept_into_register(
        &mut self,
        grain: GrainId,
        ballot: Ballot,
        proposal: Proposal,
        out: &mut Vec<Output>,
    ) -> Result<(Step, Register), NackReason> {
        self.check_room(grain)?;
        let mut register = self.read(grain).unwrap_or_default();
        let step = register.accept(self.floor, ballot, &proposal, self.rules)?;
        if step == Step::Taken {
            register.ticket = self.persist(
                ReplicaRecord::Accept {
                    grain,
                    ballot,
                    proposal,
                },
                out,
            );
        }
        Ok((step, register))
    }

    /// Forgets a deleted grain, and leaves its promise to the floor.
    fn forget(&mut self, grain: GrainId, ballot: Ballot, hash: CommitHash, out: &mut Vec<Output>) {
        // Until the slot is settled, its next replicas would ask the earlier ones too, and copy the grain back.
        let has_earlier = |it: &Assignment| it.sources.iter().any(|source| source.n < it.set.n);
        let register = self
            .grains
            .get(grain)
            .filter(|_| !self.assigned.as_ref().is_some_and(has_earlier));
        if register.is_some_and(|register| register.forgets(ballot, hash)) {
            self.drop_register(grain, out);
        }
    }

    /// Drops a grain's register. The floor takes over its promise, and so refuses no less than before.
    fn drop_register(&mut self, grain: GrainId, out: &mut Vec<Output>) {
        let register = self.remove(grain);
        if let Some(floor) = register.and_then(|register| register.promised) {
            self.floor = self.floor.max(Some(floor));
            self.persist(ReplicaRecord::Forget { grain, floor }, out);
        }
        self.unmark(grain, out);
    }

    /// Drops the promises that nobody needs: of grains that were asked for and never written.
    pub(super) fn collect(&mut self, now: Time, out: &mut Vec<Output>) {
        if self.serves().is_none() || self.install.is_some() {
            return;
        }
        let unused_nanos = self.limits.unused_nanos;
        let unused = self
            .grains
            .stateless()
            .filter(|(_, register)| self.as_renewed(*register).is_unused(now, unused_nanos));
        let unused: Vec<GrainId> = unused.map(|(grain, _)| grain).collect();
        unused.into_iter().for_each(|grain| self.drop_register(grain, out));
    }

    pub(super) fn confirm(
        &mut self,
        now: Time,
        grain: GrainId,
        ballot: Ballot,
        out: &mut Vec<Output>,
    ) -> Result<(), NackReason> {
        self.check_room(grain)?;
        let mut register = self.read(grain).unwrap_or_default();
        register.confirms(self.floor, ballot)?;
        if !self.marks.grains.is_empty() && register.accepted.is_some_and(|last| last.ballot == ballot) {
            self.unmark(grain, out);
        }
        register.hear(ballot, now.plus_nanos(self.limits.lease_nanos));
        self.write(grain, register);
        Ok(())
    }

    fn release(&mut self, now: Time, grain: GrainId, ballot: Ballot, to: Option<HostId>, out: &mut Vec<Output>) {
        let until = now.plus_nanos(self.limits.handoff_nanos);
        if let Some(mut register) = self.read(grain)
            && register.holder.is_some_and(|holder| holder.ballot == ballot)
        {
            register.holder = to.map(|host| Holder { ballot, host, until });
            self.write(grain, register);
            // A contender may have a higher promise by now.
            if register.is_unused(now, 0) && register.promised.is_none_or(|promised| promised <= ballot) {
                self.drop_register(grain, out);
            }
        }
    }

    /// Whether the replica serves, has never heard of the grain or has forgotten it, and could promise it.
    pub fn is_new(&self, grain: GrainId) -> bool {
        self.serves().is_some() && self.grains.get(grain).is_none() && self.check_room(grain).is_ok()
    }

    /// Whether there's room for one more grain, and for one more response that waits.
    fn check_room(&self, grain: GrainId) -> Result<(), NackReason> {
        let is_full = self.grains.len() >= self.limits.grains && self.grains.get(grain).is_none();
        if is_full || self.waiting.len() >= self.limits.waiting {
            return Err(NackReason::Full);
        }
        Ok(())
    }

    /// Has a grain's state read for somebody.
    fn load(&mut self, grain: GrainId, load: LoadFor, out: &mut Vec<Output>) -> Result<(), NackReason> {
        if self.loads.values().map(|load| load.waiting.len()).sum::<usize>() >= self.limits.loads {
            return Err(NackReason::Full);
        }
        let waiting = &mut self.loads.entry(grain).or_default().waiting;
        if !waiting.contains(&load) {
            waiting.push(load);
            out.push(Output::Load { grain });
        }
        Ok(())
    }

    /// Reads a state for a replica that takes over.
    pub(in crate::replication) fn load_to_pull(
        &mut self,
        from: HostId,
        n: ConfigNumber,
        grain: GrainId,
        out: &mut Vec<Output>,
    ) {
        // A full replica is asked again.
        let _ = self.load(grain, LoadFor::Pull(from, n), out);
    }

    pub(super) fn loaded(&mut self, grain: GrainId, state: Option<GrainState>, out: &mut Vec<Output>) {
        let Load { waiting, superseded } = self.loads.remove(&grain).unwrap_or_default();
        for load in waiting {
            match (load, &state) {
                (LoadFor::Promise(to, ballot), _) => {
                    if let Some(n) = self.serves() {
                        self.promise(to, n, grain, ballot, state.clone(), out);
                    }
                }
                (LoadFor::Fetch(to, ballot, hash), Some(state)) if hash.is_none_or(|hash| state.hash == hash) => {
                    if let Some(n) = self.serves() {
                        let answer = ReplicaResponse::Fetched {
                            grain,
                            ballot,
                            state: state.clone(),
                        };
                        out.push(Output::Send {
                            to,
                            message: Message::Answer { n, answer },
                        });
                    }
                }
                (LoadFor::Pull(to, n), Some(state)) => {
                    // A busy grain commits again during every read, so an earlier state has to do.
                    let accepted = self.register(grain).1.into_iter();
                    let mut accepted = accepted.chain(superseded.iter().rev().copied());
                    if let Some(accepted) = accepted.find(|accepted| accepted.hash == state.hash) {
                        self.pulled_state(to, n, grain, (accepted, state), out);
                    }
                }
                // The state has gone on, or can't be read: the asker asks again.
                (LoadFor::Fetch(..), _) | (LoadFor::Pull(..), None) => {}
            }
        }
    }

    fn pulled_state(
        &mut self,
        to: HostId,
        n: ConfigNumber,
        grain: GrainId,
        (accepted, state): (Accepted, &GrainState),
        out: &mut Vec<Output>,
    ) {
        let Some(register) = self.grains.get(grain) else {
            return;
        };
        let (slot, body) = (self.slot, state.body.clone());
        let message = Message::Handover(Handover::Pulled {
            slot,
            n,
            grain,
            accepted,
            body,
        });
        self.send_after(register.ticket, to, message, out);
    }
}

fn busy(now: Time, (to, n): (HostId, ConfigNumber), grain: GrainId, ballot: Ballot, holder: Holder) -> Output {
    let answer = ReplicaResponse::Busy {
        grain,
        ballot,
        holder: holder.host,
        left_ms: (holder.until.nanos_since(now) / 1_000_000) as u32,
    };
    let message = Message::Answer { n, answer };
    Output::Send { to, message }
}
