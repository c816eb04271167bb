//! Which hosts hold a slot, and how many of them decide.

use granary_core::id::HostId;
use smallvec::SmallVec;

use crate::configuration::config::ConfigNumber;

/// One value for each replica, without an allocation for the usual three.
pub type PerReplica<T> = SmallVec<T, 3>;

/// A slot's replicas since configuration `n`. Later configurations that leave them as they are don't change it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReplicaSet {
    /// The configuration that gave the slot these replicas.
    pub n: ConfigNumber,
    /// The hosts, the first preferred.
    pub hosts: PerReplica<HostId>,
}

impl ReplicaSet {
    /// The highest stamp that a quorum has responded to, given each host's latest.
    pub(super) fn quorum_stamp(&self, confirmed: &ByHost<u64>) -> Option<u64> {
        let stamps = || self.hosts.iter().filter_map(|host| confirmed.get(*host));
        let by_a_quorum = |stamp: &&u64| stamps().filter(|other| other >= stamp).count() >= self.quorum();
        stamps().filter(by_a_quorum).max().copied()
    }

    /// **Invariant 3**: how many replicas have to promise, accept or confirm, `q` with `2q > R`. Any two such groups
    /// share a replica; R = 2 needs both.
    pub fn quorum(&self) -> usize {
        self.hosts.len() / 2 + 1
    }

    /// How many replicas to seal so that every quorum includes one: `R - q + 1`.
    pub fn sealing(&self) -> usize {
        self.hosts.len() - self.quorum() + 1
    }

    /// Whether `host` is one of the replicas.
    pub fn holds(&self, host: HostId) -> bool {
        self.hosts.contains(&host)
    }
}

/// What is known about each replica. It is sorted, so that the model checker finds equal states equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ByHost<T>(PerReplica<(HostId, T)>);

impl<T: Default> ByHost<T> {
    pub(super) fn get(&self, host: HostId) -> Option<&T> {
        self.0.iter().find(|(key, _)| *key == host).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, host: HostId) -> Option<&mut T> {
        self.0.iter_mut().find(|(key, _)| *key == host).map(|(_, value)| value)
    }

    pub(super) fn or_default(&mut self, host: HostId) -> &mut T {
        let at = self.0.iter().position(|(key, _)| *key == host).unwrap_or_else(|| {
            let at = self.0.partition_point(|(key, _)| *key < host);
            self.0.insert(at, (host, T::default()));
            at
        });
        &mut self.0[at].1
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(HostId, T)> {
        self.0.iter()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// The replicas of a slot, and the earlier ones from which they take over.
///
/// `sources` are the replica sets that may hold commits which a new replica has to know. The first is the last set that
/// a quorum is known to have served; all later ones below `set.n` follow. Leaving one out because nobody had heard of
/// its serving would lose what was acknowledged there. A cluster's first configuration has none, and nothing to take
/// over.
///
/// A replica may come late, when a quorum is known to serve `set.n` itself. Then `set` is its one source, as the old
/// ones may be gone. The late replica has promised and accepted nothing at `n`. Every quorum without it knows all, so
/// one response from there is enough.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Assignment {
    /// The slot's replicas.
    pub set: ReplicaSet,
    /// Earlier replicas to seal and ask.
    pub sources: Vec<ReplicaSet>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorums_meet_each_other_and_every_sealing_group() {
        for r in 1..=7 {
            let set = ReplicaSet {
                n: ConfigNumber(1),
                hosts: (0..r).map(|i| HostId([i; 16])).collect(),
            };
            let r = usize::from(r);
            assert!(2 * set.quorum() > r);
            assert!(set.quorum() + set.sealing() > r, "a sealing group meets every quorum");
            assert!(set.sealing() <= set.quorum(), "and asks for no more than a quorum");
        }
    }
}
