//! The names and last records of the grains in a host's log, packed because there is one for every stored grain.

use granary_core::id::{GrainId, GrainKey, GrainName, GrainType, Lsn};

use crate::replication::messages::Accepted;
use crate::slot::{Pack, PackedMap, Packer, SLOTS, Slot, Unpacker};

/// The last record of a grain in the log. The place tells this record from all others of the grain, even from one that
/// says the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) grain: GrainId,
    pub(super) accepted: Accepted,
    pub(super) at: Lsn,
}

/// By slot. An ID cannot be turned back into a name, which storage needs.
#[derive(Debug)]
pub(super) struct KnownGrains(Vec<PackedMap<Known>>);

#[derive(Debug)]
struct Known(Record, GrainName);

#[derive(Debug)]
struct Record(Accepted, Lsn);

impl KnownGrains {
    pub(super) fn new() -> KnownGrains {
        KnownGrains((0..SLOTS).map(|_| PackedMap::default()).collect())
    }

    pub(super) fn name(&self, grain: GrainId) -> Option<GrainName> {
        self.0[Slot::of(grain).index()].get(grain).map(|known| known.1)
    }

    pub(super) fn record(&self, grain: GrainId) -> Option<Stored> {
        let Record(accepted, at) = self.0[Slot::of(grain).index()].get_prefix(grain)?;
        Some(Stored { grain, accepted, at })
    }

    pub(super) fn records(&self, slot: Slot) -> impl Iterator<Item = Stored> {
        let all = self.0[slot.index()].iter();
        all.map(|(grain, Known(Record(accepted, at), _))| Stored { grain, accepted, at })
    }

    pub(super) fn insert(&mut self, name: GrainName, Stored { grain, accepted, at }: Stored) {
        self.0[Slot::of(grain).index()].insert(grain, &Known(Record(accepted, at), name));
    }

    pub(super) fn remove(&mut self, grain: GrainId) -> Option<GrainName> {
        self.0[Slot::of(grain).index()].remove(grain).map(|known| known.1)
    }
}

impl Pack for Record {
    fn pack(&self, to: &mut Packer<'_>) {
        self.0.pack(to);
        to.number(self.1.0);
    }

    fn unpack(from: &mut Unpacker<'_>) -> Record {
        Record(Accepted::unpack(from), Lsn(from.number()))
    }
}

impl Pack for Known {
    fn pack(&self, to: &mut Packer<'_>) {
        let key = self.1.key.as_str().as_bytes();
        self.0.pack(to);
        to.shared(self.1.kind.as_str().as_bytes());
        to.number(key.len() as u64);
        to.bytes(key);
    }

    fn unpack(from: &mut Unpacker<'_>) -> Known {
        let text = |bytes| std::str::from_utf8(bytes).expect("a name is text");
        let (record, kind, len) = (Record::unpack(from), text(from.shared()), from.number());
        let kind = GrainType::new(kind).expect("it was a type");
        let key = GrainKey::new(text(from.bytes(len as usize))).expect("it was a key");
        Known(record, GrainName::new(kind, key))
    }
}
