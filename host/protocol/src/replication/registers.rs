//! The registers of one slot at one replica, packed because there is one for every stored grain.

use std::ops::Bound;

use granary_core::id::{Ballot, GrainId, HostId, Seq};
use granary_core::time::Time;

use super::messages::Accepted;
use super::register::{Holder, Register};
use crate::slot::{Pack, PackedMap, Packer, Unpacker};

// A register's first byte. Usually its three ballots are the same, and then only the accepted one is stored.
const HAS_ACCEPTED: u8 = 1;
const HAS_PROMISE: u8 = 2;
const HAS_OTHER_PROMISE: u8 = 4;
const HAS_HOLDER: u8 = 8;
const HAS_OTHER_HOLDER: u8 = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Registers {
    all: PackedMap<Register>,
    /// How many have no state. Garbage collection looks only for those, and so skips most slots.
    stateless: usize,
}

impl Registers {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn get(&self, grain: GrainId) -> Option<Register> {
        self.all.get(grain)
    }

    /// Returns the register that it replaces.
    pub(super) fn insert(&mut self, grain: GrainId, register: Register) -> Option<Register> {
        let before = self.all.get(grain);
        self.all.insert(grain, &register);
        self.stateless += usize::from(is_stateless(&register));
        self.stateless -= usize::from(before.as_ref().is_some_and(is_stateless));
        before
    }

    pub(super) fn remove(&mut self, grain: GrainId) -> Option<Register> {
        let register = self.all.remove(grain)?;
        self.stateless -= usize::from(is_stateless(&register));
        Some(register)
    }

    pub(super) fn iter_from(&self, first: Bound<GrainId>) -> impl Iterator<Item = (GrainId, Register)> {
        self.all.iter_from(first)
    }

    /// Those of deleted grains, and of grains that were never written.
    pub(super) fn stateless(&self) -> impl Iterator<Item = (GrainId, Register)> {
        let found = self.all.iter().filter(|(_, register)| is_stateless(register));
        found.take(self.stateless)
    }

    /// A copy of all, which stays packed until it is read.
    pub(super) fn snapshot(&self) -> impl Iterator<Item = (GrainId, Register)> + Send + use<> {
        self.all.clone().into_entries()
    }
}

fn is_stateless(register: &Register) -> bool {
    register.accepted.is_none_or(|accepted| accepted.deleted)
}

impl Pack for Accepted {
    fn pack(&self, to: &mut Packer<'_>) {
        self.ballot.pack(to);
        to.number(self.seq.0);
        to.bytes(&self.hash);
        to.bytes(&[u8::from(self.deleted)]);
    }

    fn unpack(from: &mut Unpacker<'_>) -> Accepted {
        Accepted {
            ballot: Ballot::unpack(from),
            seq: Seq(from.number()),
            hash: from.array(),
            deleted: from.array() == [1],
        }
    }
}

impl Pack for Register {
    fn pack(&self, to: &mut Packer<'_>) {
        let usual = self.accepted.map(|accepted| accepted.ballot);
        let other_promise = self.promised.filter(|_| self.promised != usual);
        let is_usual = |holder: &Holder| Some(holder.ballot) == self.promised && holder.host == holder.ballot.host;
        let other_holder = self.holder.filter(|holder| !is_usual(holder));
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        to.bytes(&[flag(HAS_ACCEPTED, self.accepted.is_some())
            | flag(HAS_PROMISE, self.promised.is_some())
            | flag(HAS_OTHER_PROMISE, other_promise.is_some())
            | flag(HAS_HOLDER, self.holder.is_some())
            | flag(HAS_OTHER_HOLDER, other_holder.is_some())]);
        if let Some(accepted) = &self.accepted {
            accepted.pack(to);
        }
        if let Some(ballot) = other_promise {
            ballot.pack(to);
        }
        if let Some(holder) = other_holder {
            holder.ballot.pack(to);
            to.shared(&holder.host.0);
        }
        if let Some(holder) = &self.holder {
            to.number(holder.until.0);
        }
        to.number(self.ticket);
    }

    fn unpack(from: &mut Unpacker<'_>) -> Register {
        let [flags] = from.array();
        let has = |flag| flags & flag != 0;
        let accepted = has(HAS_ACCEPTED).then(|| Accepted::unpack(from));
        let usual = accepted.map(|accepted| accepted.ballot).filter(|_| has(HAS_PROMISE));
        let promised = has(HAS_OTHER_PROMISE).then(|| Ballot::unpack(from)).or(usual);
        let holder = if has(HAS_OTHER_HOLDER) {
            let ballot = Ballot::unpack(from);
            Some((ballot, HostId(from.shared().try_into().expect("a host was packed"))))
        } else {
            promised.filter(|_| has(HAS_HOLDER)).map(|ballot| (ballot, ballot.host))
        };
        let holder = holder.map(|(ballot, host)| Holder {
            ballot,
            host,
            until: Time(from.number()),
        });
        Register {
            promised,
            accepted,
            holder,
            ticket: from.number(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use granary_core::rng::Rng;

    use super::*;

    fn register(rng: &mut Rng) -> Register {
        let host = |rng: &mut Rng| HostId([rng.below(2) as u8; 16]);
        let ballot = |rng: &mut Rng| Ballot {
            counter: u64::MAX * rng.below(2),
            host: host(rng),
            incarnation: 7,
        };
        Register {
            promised: (rng.below(4) > 0).then(|| ballot(rng)),
            accepted: (rng.below(4) > 0).then(|| Accepted {
                ballot: ballot(rng),
                seq: Seq(u64::MAX >> rng.below(64)),
                hash: [rng.below(256) as u8; 16],
                deleted: rng.below(4) == 0,
            }),
            holder: (rng.below(4) > 0).then(|| Holder {
                ballot: ballot(rng),
                host: host(rng),
                until: Time(u64::MAX >> rng.below(64)),
            }),
            ticket: rng.below(1000),
        }
    }

    #[test]
    fn every_shape_of_register_is_kept_exactly() {
        let (mut rng, mut registers, mut model) = (Rng::new(1), Registers::default(), BTreeMap::new());
        for _ in 0..5000 {
            let grain = GrainId([rng.below(8) as u8; 16]);
            if rng.below(4) == 0 {
                assert_eq!(registers.remove(grain), model.remove(&grain));
            } else {
                let register = register(&mut rng);
                assert_eq!(registers.insert(grain, register), model.insert(grain, register));
            }
            assert!(registers.snapshot().eq(model.clone()));
            let stateless = model.clone().into_iter().filter(|(_, it)| is_stateless(it));
            assert!(registers.stateless().eq(stateless));
        }
    }
}
