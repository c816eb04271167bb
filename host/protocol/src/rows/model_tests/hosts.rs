//! The replicas' side of replication: accepting, repairing and forgetting commits, and handing slots over.
//!
//! It follows `replication::replica` step by step, but messages arrive at once or never.

use std::collections::BTreeSet;

use granary_core::commit::{Commit, NOTHING};

use super::history::{Accepted, Makes};
use super::plans::{GRAINS, NAMES, SHARDS, Stage, host_id, hosts_of, shard};
use super::store::Store;
use super::world::World;
use crate::configuration::config::{ConfigNumber, SlotReplicas};
use crate::rows::quorums::Standing;
use crate::rows::record::Content;
use crate::rows::rules::Rule;
use crate::slot::Slot;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Register {
    pub(super) promised: u64,
    pub(super) accepted: Option<Accepted>,
    /// Set while the grain is provisional: a commit below this ballot is no vote.
    pub(super) mark: Option<u64>,
}

impl Register {
    pub(super) fn vote(&self) -> Option<Accepted> {
        self.accepted.filter(|it| Some(it.0) >= self.mark)
    }
}

#[derive(Default)]
struct Replica {
    ready: Option<ConfigNumber>,
    sealed: ConfigNumber,
    discarded: Option<ConfigNumber>,
    install: Option<Install>,
}

#[derive(Default)]
struct Install {
    heard: BTreeSet<usize>,
    listed: [Vec<Register>; GRAINS],
    /// Once enough sources are heard, the grains that are still to be copied.
    missing: Option<Vec<usize>>,
}

pub(super) struct Host {
    pub(super) is_up: bool,
    /// Misses most commits, and is slow to hear of configurations and to take slots over.
    pub(super) is_slow: bool,
    /// The newest configuration that it knows.
    pub(super) stage: &'static Stage,
    pub(super) registers: [Register; GRAINS],
    /// The last commit of each grain in its log, which lacks later changes of the ballot.
    logged: [Option<Accepted>; GRAINS],
    pub(super) store: Store,
    replicas: [Replica; SHARDS],
}

fn grains_of(of: usize) -> impl Iterator<Item = usize> {
    (0..GRAINS).filter(move |grain| shard(*grain) == of)
}

impl Host {
    pub(super) fn new(host: usize, stage: &'static Stage) -> Host {
        Host {
            is_up: true,
            is_slow: false,
            stage,
            registers: Default::default(),
            logged: [None; GRAINS],
            store: Store::new(),
            replicas: stage.shards.each_ref().map(|slot| Replica {
                ready: slot.replicas.position(host_id(host)).map(|_| slot.since),
                ..Replica::default()
            }),
        }
    }

    pub(super) fn serves(&self, shard: usize, slot: &SlotReplicas) -> bool {
        self.replicas[shard].ready == Some(slot.since) && self.replicas[shard].sealed <= slot.since
    }

    pub(super) fn standing(&self, host: usize) -> Standing {
        let seals = self.replicas.iter().map(|replica| replica.sealed);
        let sealed = seals.filter(|_| Rule::ReportSeal.holds()).max().unwrap_or_default();
        let is_installing = |grain: &usize| {
            let slot = &self.stage.shards[shard(*grain)];
            let is_provisional = self.registers[*grain].mark.is_some() && Rule::ReportProvisional.holds();
            let is_ready = self.replicas[shard(*grain)].ready == Some(slot.since) && !is_provisional;
            slot.replicas.position(host_id(host)).is_some() && !is_ready
        };
        let installing = (0..GRAINS).filter(is_installing).map(|it| Slot::of(NAMES[it].id()));
        Standing {
            config: Some((self.stage.n.max(sealed), self.stage.topology.moved.max(sealed))),
            installing: (self.stage.n, installing.collect()),
        }
    }

    /// The records stay until [`Host::sweep`].
    fn empty(&mut self, shard: usize) {
        grains_of(shard).for_each(|grain| self.registers[grain] = Register::default());
        let replica = &mut self.replicas[shard];
        (replica.ready, replica.discarded) = (None, Some(replica.sealed));
    }

    /// Stores the absence of a grain that is forgotten or given up.
    pub(super) fn sweep(&mut self, grain: usize) {
        if self.registers[grain].accepted.is_none() && self.store.records[grain].is_some() {
            let absence = Commit::absence(NAMES[grain].clone());
            self.store.apply(grain, (absence, NOTHING));
        }
    }

    /// Acts on a new assignment, or on the same one after a restart.
    pub(super) fn assign(&mut self, host: usize, shard: usize) {
        let (slot, replica) = (&self.stage.shards[shard], &mut self.replicas[shard]);
        if replica.sealed > slot.since || replica.ready == Some(slot.since) {
            return;
        }
        let is_replica = slot.replicas.position(host_id(host)).is_some();
        replica.install = is_replica.then(Install::default);
        let is_stale = slot.is_settled() || slot.sources.first().is_none_or(|it| replica.ready < Some(it.n));
        let is_source = slot
            .sources
            .iter()
            .any(|it| it.replicas.position(host_id(host)).is_some());
        let has_grains = grains_of(shard).any(|grain| self.registers[grain].promised > 0);
        if (is_replica && (is_stale || !is_source) || !slot.concerns(host_id(host))) && has_grains {
            self.empty(shard);
        }
        self.replicas[shard].sealed = slot.since;
    }
}

impl World {
    /// The replicas of `slot` that are up and serve it.
    pub(super) fn servers(&self, shard: usize, slot: &SlotReplicas) -> Vec<usize> {
        let serves = |host: &usize| self.hosts[*host].is_up && self.hosts[*host].serves(shard, slot);
        hosts_of(&slot.replicas).filter(serves).collect()
    }

    /// Has a replica take a commit, or a copy of the state after it. Its record does not see a mere change of the ballot.
    pub(super) fn store(&mut self, host: usize, accepted: Accepted, is_copy: bool) {
        let version = &self.history.versions[accepted.1];
        let (grain, host) = (version.grain, &mut self.hosts[host]);
        let register = &mut host.registers[grain];
        register.promised = register.promised.max(accepted.0);
        let is_same = register.accepted.replace(accepted).is_some_and(|it| it.1 == accepted.1);
        if is_same {
            return;
        }
        host.logged[grain] = Some(accepted);
        host.store.apply(grain, self.history.stored(accepted, is_copy));
        let content = host.store.records[grain].as_ref().map(|record| &record.content);
        if *content.unwrap_or(&Content::None) != version.content() {
            let violation = format!("wrong record: {content:?} for {version:?}");
            self.history.violations.push(violation);
        }
    }

    /// A host receives the newest configuration, or some earlier one.
    pub(super) fn learn(&mut self, host: usize) {
        let lag = usize::from(self.chance(4));
        let stage = &self.plan[self.current.saturating_sub(lag)];
        let before = self.hosts[host].stage;
        if stage.n > before.n {
            self.hosts[host].stage = stage;
            let changed = (0..SHARDS).filter(|shard| before.shards[*shard] != stage.shards[*shard]);
            changed.for_each(|shard| self.hosts[host].assign(host, shard));
        }
    }

    /// A replica copies a peer's state, like a delayed accept.
    pub(super) fn repair(&mut self, host: usize, grain: usize) {
        let slot = &self.hosts[host].stage.shards[shard(grain)];
        let servers = self.servers(shard(grain), slot);
        let peer = self.rng.choose(&servers).filter(|_| servers.contains(&host));
        let (own, theirs) = (
            self.hosts[host].registers[grain],
            peer.map(|it| self.hosts[*it].registers[grain]),
        );
        if let Some(accepted) = theirs.and_then(|it| it.accepted)
            && accepted.0 >= own.promised
            && Some(accepted) > own.accepted
        {
            self.store(host, accepted, true);
            self.history.vote(slot, host, accepted);
        }
    }

    /// Some replicas forget a tombstone that all of them have.
    pub(super) fn forget(&mut self, grain: usize) {
        let slot = &self.plan[self.current].shards[shard(grain)];
        let servers = self.servers(shard(grain), slot);
        let first = servers
            .first()
            .and_then(|host| self.hosts[*host].registers[grain].accepted);
        let Some((ballot, id)) = first.filter(|(_, id)| self.history.versions[*id].makes == Makes::Tombstone) else {
            return;
        };
        let has_it = |host: &&usize| self.hosts[**host].registers[grain].accepted == first;
        let is_idle = self.activations.get(&ballot).is_none_or(|it| it.last() == Some(id));
        let is_at_rest = slot.is_settled() || slot.sources.is_empty();
        if !is_idle || !is_at_rest || servers.iter().filter(has_it).count() < slot.replicas.hosts().len() {
            return;
        }
        self.activations.remove(&ballot);
        for host in servers {
            if self.hosts[host].registers[grain].promised == ballot && !self.chance(4) {
                // The slot's floor refuses the ballot itself, too.
                self.hosts[host].registers[grain] = Register {
                    promised: ballot + 1,
                    ..Register::default()
                };
            }
        }
    }

    /// A provisional grain of a slot that the host serves.
    fn provisional(&self, host: usize, shard: usize) -> Option<usize> {
        let host = &self.hosts[host];
        let serves = host.serves(shard, &host.stage.shards[shard]);
        grains_of(shard).find(|grain| serves && host.registers[*grain].mark.is_some())
    }

    pub(super) fn is_provisional(&self, host: usize) -> bool {
        (0..SHARDS).any(|shard| self.provisional(host, shard).is_some())
    }

    /// One step of a takeover: lists a source, copies a grain, begins to serve, or works on a mark.
    pub(super) fn install(&mut self, host: usize, shard: usize) {
        let slot = &self.hosts[host].stage.shards[shard];
        let Some(mut install) = self.hosts[host].replicas[shard].install.take() else {
            if let Some(grain) = self.provisional(host, shard).filter(|_| self.is_calm || self.chance(8)) {
                self.vouch(host, grain);
            }
            return;
        };
        match install.missing.as_mut().map(Vec::pop) {
            None => self.list(host, shard, &mut install),
            Some(Some(grain)) => {
                let (listed, own) = (&mut install.listed[grain], &mut self.hosts[host].registers[grain]);
                listed.push(*own);
                let found = listed.iter().filter_map(|it| it.accepted).max();
                let dissent = listed
                    .iter()
                    .filter(|it| it.vote() != found)
                    .map(|it| it.promised)
                    .max();
                if found.is_some_and(|it| dissent > Some(it.0)) && Rule::Provisional.holds() {
                    own.mark = own.mark.max(dissent);
                }
                own.promised = listed.iter().map(|it| it.promised).max().unwrap();
                if let Some(accepted) = found.filter(|_| found > own.accepted) {
                    self.store(host, accepted, true);
                }
            }
            Some(None) => {
                for grain in grains_of(shard) {
                    self.hosts[host].sweep(grain);
                    // It counts for each ballot under which it has accepted its commit.
                    let (logged, accepted) = (self.hosts[host].logged[grain], self.hosts[host].registers[grain].vote());
                    let logged = logged.filter(|it| Some(it.0) >= self.hosts[host].registers[grain].mark);
                    for accepted in accepted.and(logged).into_iter().chain(accepted) {
                        self.history.vote(slot, host, accepted);
                    }
                }
                let replica = &mut self.hosts[host].replicas[shard];
                (replica.ready, replica.discarded) = (Some(slot.since), None);
                return;
            }
        }
        self.hosts[host].replicas[shard].install = Some(install);
    }

    fn list(&mut self, host: usize, shard: usize, install: &mut Install) {
        let slot = &self.hosts[host].stage.shards[shard];
        let (n, oldest) = (slot.since, slot.sources[0].n);
        let source = self.rng.choose(&slot.sources).unwrap();
        let peer = *self.rng.choose(&Vec::from_iter(hosts_of(&source.replicas))).unwrap();
        let Host {
            replicas,
            registers,
            is_up,
            ..
        } = &mut self.hosts[peer];
        let replica = &mut replicas[shard];
        if peer != host && *is_up && replica.sealed <= n && replica.discarded < Some(n) {
            replica.install.take_if(|_| replica.sealed < n);
            replica.sealed = n;
            install.heard.insert(peer);
            for grain in grains_of(shard).filter(|_| replica.ready >= Some(oldest)) {
                install.listed[grain].push(registers[grain]);
            }
        }
        // A late replica needs one peer. Any other counts itself, if it is a source.
        let has_heard_enough = slot.sources.iter().all(|source| {
            let heard = hosts_of(&source.replicas).filter(|it| *it == host || install.heard.contains(it));
            heard.count()
                >= if source.n == n {
                    2
                } else {
                    source.replicas.read_quorum()
                }
        });
        if !has_heard_enough {
            return;
        }
        install.missing = Some(grains_of(shard).collect());
    }
}
