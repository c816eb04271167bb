//! The activations' side of replication, and the rows that their commits carry.
//!
//! It follows `replication::proposer` and the ledger of `granary_core`. Claims are in [`turns`](super::turns).

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::system::{Contest, Row, Stance, UniqueValue};

use super::history::{Id, Makes, Version};
use super::hosts::Register;
use super::plans::{hosts_of, shard};
use super::turns::Turn;
use super::world::World;
use crate::configuration::config::SlotReplicas;
use crate::rows::rules::Rule;

pub(super) struct Activation {
    pub(super) grain: usize,
    slot: &'static SlotReplicas,
    /// The state that it has found, and then its own commits. The other numbers are positions in this.
    chain: Vec<Option<Id>>,
    acked: BTreeMap<usize, usize>,
    /// `None` during the write-back.
    committed: Option<usize>,
    /// The last commit when the slot got its present replicas.
    in_flight: usize,
    has_written_row: bool,
    pub(super) turn: Option<Turn>,
}

/// A reply that waits for its activation's commits and for a quorum's confirmation.
#[derive(Clone, Copy)]
pub(super) struct Reply {
    ballot: u64,
    position: usize,
    pub(super) state: Option<Id>,
    pub(super) stance: Stance,
}

impl Activation {
    pub(super) fn last(&self) -> Option<Id> {
        self.chain[self.chain.len() - 1]
    }

    pub(super) fn is_idle(&self) -> bool {
        self.committed.is_some() && self.turn.is_none()
    }

    /// Whether some replica has not acknowledged its last commit.
    pub(super) fn is_sending(&self) -> bool {
        let has_all = |host: usize| self.acked.get(&host) == Some(&(self.chain.len() - 1));
        !hosts_of(&self.slot.replicas).all(has_all)
    }

    /// Whether a quorum has all its commits.
    pub(super) fn is_durable(&self) -> bool {
        self.committed == Some(self.chain.len() - 1)
    }
}

impl World {
    /// Has a quorum promise a new ballot. The activation before may go on without knowing.
    pub(super) fn activate(&mut self, grain: usize) {
        let slot = &self.some_stage().shards[shard(grain)];
        let mut servers = self.servers(shard(grain), slot);
        if servers.len() < slot.replicas.quorum() {
            return;
        }
        // Ballots are even, so that a floor fits between two.
        self.last_ballot += 2;
        if servers.len() > slot.replicas.quorum() {
            let last = servers.remove(self.below(servers.len()));
            if self.chance(2) {
                self.hosts[last].registers[grain].promised = self.last_ballot;
            }
        }
        let mut heads = Vec::new();
        for host in servers {
            self.hosts[host].registers[grain].promised = self.last_ballot;
            let register = self.hosts[host].registers[grain];
            let rank = |(ballot, id)| (register.vote().map_or((0, host), |_| (ballot, 0)), id);
            heads.push(register.accepted.map(rank));
        }
        let head = heads.iter().copied().max().flatten();
        let activation = Activation {
            grain,
            slot,
            chain: vec![head.map(|(_, id)| id)],
            acked: BTreeMap::new(),
            committed: heads
                .iter()
                .all(|it| *it == head && it.is_none_or(|it| it.0.0 > 0))
                .then_some(0),
            in_flight: 0,
            has_written_row: false,
            turn: None,
        };
        if let Some((_, id)) = head.filter(|_| activation.is_idle()) {
            self.history.acknowledge(id);
        }
        if let [oldest, _] = self.ballots_of(grain)[..] {
            self.activations.remove(&oldest);
        }
        self.activations.insert(self.last_ballot, activation);
    }

    pub(super) fn ballots_of(&self, grain: usize) -> Vec<u64> {
        let all = self.activations.iter().filter(|(_, it)| it.grain == grain);
        all.map(|(ballot, _)| *ballot).collect()
    }

    pub(super) fn activation(&mut self, ballot: u64) -> &mut Activation {
        self.activations.get_mut(&ballot).unwrap()
    }

    /// The state after an activation's last commit.
    pub(super) fn state(&self, ballot: u64) -> Option<&Version> {
        self.activations[&ballot].last().map(|id| &self.history.versions[id])
    }

    /// Sends one replica what it lacks. The activation may learn instead that its slot has moved, or that it is fenced.
    pub(super) fn replicate(&mut self, ballot: u64) {
        let Activation { grain, slot, .. } = self.activations[&ballot];
        let newer = &self.some_stage().shards[shard(grain)];
        if newer.since > slot.since {
            let activation = self.activation(ballot);
            (activation.slot, activation.in_flight) = (newer, activation.chain.len() - 1);
            return activation.acked.clear();
        }
        let is_loyal = |host: &usize| self.hosts[*host].registers[grain].promised <= ballot;
        let is_fenced = hosts_of(&slot.replicas).filter(is_loyal).count() < slot.replicas.quorum();
        let servers = Vec::from_iter(self.servers(shard(grain), slot).into_iter().filter(is_loyal));
        if is_fenced && self.chance(6) {
            self.activations.remove(&ballot);
            return;
        }
        let Some(&host) = self.rng.choose(&servers) else { return };
        if self.hosts[host].is_slow && !self.chance(12) {
            return;
        }
        let Some((position, is_copy)) = self.next_for(ballot, host, &servers) else {
            return;
        };
        let Some(id) = self.activations[&ballot].chain[position] else {
            return;
        };
        self.store(host, (ballot, id), is_copy);
        self.history.vote(slot, host, (ballot, id));
        if !self.chance(8) {
            self.acked(ballot, host, position);
        }
    }

    /// One step towards the end of a replica's mark.
    pub(super) fn vouch(&mut self, host: usize, grain: usize) {
        let register = self.hosts[host].registers[grain];
        let is_able = |ballot: &u64| *ballot >= register.promised && self.activations[ballot].last().is_some();
        let Some(ballot) = self.ballots_of(grain).pop().filter(is_able) else {
            return self.activate(grain);
        };
        let Activation { slot, chain, .. } = &self.activations[&ballot];
        let registers = hosts_of(&slot.replicas).map(|host| self.hosts[host].registers[grain]);
        let may_follow = |it: &Register| it.mark.is_none() || chain.contains(&it.accepted.map(|(_, id)| id));
        if registers.filter(may_follow).count() < slot.replicas.quorum() {
            self.activations.remove(&ballot);
        } else if self.activations[&ballot].committed.is_some() && register.accepted.is_some_and(|it| it.0 == ballot) {
            self.hosts[host].registers[grain].mark = None;
        } else {
            self.replicate(ballot);
        }
    }

    /// The position that a replica gets next, and whether as a copy of the whole state.
    fn next_for(&mut self, ballot: u64, host: usize, servers: &[usize]) -> Option<(usize, bool)> {
        let (is_trimmed, seals, peer) = (self.chance(6), self.chance(16), *self.rng.choose(servers)?);
        let activation = &self.activations[&ballot];
        let accepted = |host: usize| self.hosts[host].registers[activation.grain].accepted;
        let position = |host| {
            activation
                .chain
                .iter()
                .position(|it| *it == accepted(host).map(|(_, id)| id))
        };
        let own_position = |host| position(host).filter(|_| accepted(host).is_some_and(|it| it.0 == ballot));
        let (last, committed) = (activation.chain.len() - 1, activation.committed.unwrap_or(0));
        // An activation whose quorum has agreed rarely writes anything back.
        let is_marked = self.hosts[host].registers[activation.grain].mark.is_some();
        if last == 0 && activation.committed.is_some() && !seals && !is_marked {
            return None;
        }
        let copied = match position(host) {
            Some(at) if at == last => return Some((at, false)),
            Some(at) if at >= committed || !is_trimmed => return Some((at + 1, false)),
            // A tombstone is sent without being read anywhere.
            _ if self.state(ballot).is_some_and(|it| it.makes == Makes::Tombstone) => last,
            _ => own_position(peer).unwrap_or(0).max(committed),
        };
        Some((copied, true))
    }

    fn acked(&mut self, ballot: u64, host: usize, position: usize) {
        let activation = self.activation(ballot);
        activation.acked.insert(host, position);
        let mut acked = Vec::from_iter(activation.acked.values().copied());
        acked.sort_unstable();
        let held = acked.iter().rev().nth(activation.slot.replicas.quorum() - 1).copied();
        if let Some(held) = held.filter(|held| *held >= activation.in_flight || !Rule::WholeWindow.holds()) {
            activation.committed = activation.committed.max(Some(held));
            let id = activation.chain[held].unwrap();
            self.history.acknowledge(id);
        }
    }

    /// Makes the next commit. It carries the row if that or the revision has changed, and if it is the first.
    fn commit(&mut self, ballot: u64, makes: Makes, revision: usize, mut row: Option<Row>) {
        let (id, fresh) = (self.history.versions.len(), self.rng.draw());
        let activation = self.activations.get_mut(&ballot).unwrap();
        let before = activation.last().map(|id| &self.history.versions[id]);
        let old = before.and_then(|it| it.row.clone());
        let is_same = |old: &Row, new: &Row| (old.shape, &old.json, &old.wanted) == (new.shape, &new.json, &new.wanted);
        let has_edit = match (&old, &mut row) {
            (Some(old), Some(new)) if is_same(old, new) => {
                new.id = old.id;
                !activation.has_written_row || before.is_some_and(|it| it.revision != revision)
            }
            (_, Some(new)) => {
                new.id = fresh;
                true
            }
            (old, None) => old.is_some(),
        };
        activation.has_written_row = (activation.has_written_row || has_edit) && makes != Makes::Tombstone;
        self.history.versions.push(Version {
            grain: activation.grain,
            prev: activation.last(),
            seq: before.map_or(1, |it| it.seq + 1),
            makes,
            revision,
            row: if has_edit { row.map(Arc::new) } else { old },
            has_edit: has_edit && makes != Makes::Tombstone,
        });
        activation.chain.push(Some(id));
    }

    /// Commits a turn or an upgrade. Revision 0 ignores `json`, because it has no row method.
    pub(super) fn commit_memory(&mut self, ballot: u64, revision: usize, json: Option<Arc<str>>) {
        let activation = &self.activations[&ballot];
        let chosen = activation.chain[activation.committed.unwrap()].map_or(0, |id| self.history.versions[id].seq);
        let row = (revision > 0).then(|| Row {
            shape: if revision < 3 { 1 } else { 2 },
            chosen,
            json,
            ..Row::default()
        });
        self.commit(ballot, Makes::Memory, revision, row);
    }

    /// Commits what a running turn wants, or between turns that nothing is wanted.
    pub(super) fn commit_wanted(&mut self, ballot: u64, wanted: Vec<UniqueValue>) {
        let Some(state) = self.state(ballot).filter(|it| it.exists()) else {
            let row = (!wanted.is_empty()).then(|| Row {
                wanted,
                ..Row::default()
            });
            return self.commit(ballot, Makes::Vacancy, self.deployed, row);
        };
        let old = state.row.as_deref().cloned().unwrap_or_default();
        self.commit(ballot, Makes::SystemOnly, state.revision, Some(Row { wanted, ..old }));
    }

    pub(super) fn delete(&mut self, ballot: u64) {
        let activation = &self.activations[&ballot];
        let has_row = activation.has_written_row || self.state(ballot).is_some_and(|it| it.row.is_some());
        let must_stay = has_row && !activation.is_durable() && Rule::Vacancy.holds();
        let makes = if must_stay || self.chance(4) {
            Makes::Vacancy
        } else {
            Makes::Tombstone
        };
        self.commit(ballot, makes, self.deployed, None);
    }

    /// Commits the end of what an earlier turn has announced, if that is necessary.
    pub(super) fn clear_leftovers(&mut self, ballot: u64) {
        let row = self.state(ballot).and_then(|it| it.row.as_ref());
        if row.is_some_and(|row| !row.wanted.is_empty()) {
            self.commit_wanted(ballot, Vec::new());
        }
    }

    /// One step of a request for a grain's row, which is sent again if its activation ends.
    pub(super) fn ask(
        &mut self,
        grain: usize,
        contest: Option<&Contest>,
        pending: &mut Option<Reply>,
    ) -> Option<Reply> {
        let Some(reply) = pending.filter(|reply| self.activations.contains_key(&reply.ballot)) else {
            *pending = self.answer(grain, contest);
            return None;
        };
        let Activation { slot, committed, .. } = self.activations[&reply.ballot];
        let mut confirming = self.servers(shard(grain), slot);
        confirming.retain(|host| self.hosts[*host].registers[grain].promised <= reply.ballot);
        if committed >= Some(reply.position) && confirming.len() >= slot.replicas.quorum() {
            return pending.take();
        }
        self.replicate(reply.ballot);
        None
    }

    fn answer(&mut self, grain: usize, contest: Option<&Contest>) -> Option<Reply> {
        let Some(&ballot) = self.rng.choose(&self.ballots_of(grain)) else {
            self.activate(grain);
            return None;
        };
        if self.activations[&ballot].committed.is_none() {
            self.replicate(ballot);
            return None;
        }
        if contest.is_some() && self.activations[&ballot].is_idle() && Rule::OwnCommit.holds() {
            self.clear_leftovers(ballot);
        }
        let activation = self.activation(ballot);
        let turn = activation.turn.as_mut().filter(|_| Rule::RunningTurn.holds());
        let stance = turn
            .zip(contest)
            .map(|(turn, it)| turn.claims.contest(&it.value, it.has_priority));
        Some(Reply {
            ballot,
            position: activation.chain.len() - 1,
            state: activation.last(),
            stance: stance.unwrap_or(Stance::Clear),
        })
    }
}
