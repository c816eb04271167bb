//! A grain in memory, as a planned restart hands it from one process of a host to the next.
//!
//! The grain's memory stays where it is: in a slot of the memory file, which both processes map. All else that the next
//! process needs is in this record, so that it reads no storage for the grain.
//!
//! **Not here:** the memory itself, and how the record gets from process to process.

use crate::codec::{DecodeError, Reader, put_varint};
use crate::id::{GrainName, ModuleHash, Revision, Seq};
use crate::reply_table::{ReplyTable, TableTime};
use crate::system::{Encoding, SystemState};

/// Starts the record of a grain with effects, which follow it. Other records start with the length of a type's name,
/// which is never zero, and are unchanged from the first manifest format.
const WITH_EFFECTS: u8 = 0;

/// A grain with state, between two turns, all of its commits durable.
#[derive(Clone, Debug)]
pub struct ResidentGrain {
    /// The grain.
    pub name: GrainName,
    /// The memory's slot in the memory file.
    pub slot: u32,
    /// The memory's length in bytes.
    pub memory_len: u64,
    /// The module's mutable globals as raw bits, in the module's order.
    pub globals: Vec<u128>,
    /// The module that runs on the memory.
    pub module: ModuleHash,
    /// The module's revision.
    pub revision: Revision,
    /// The counter of the activation's ballot.
    pub ballot: u64,
    /// The number of the grain's last commit.
    pub seq: Seq,
    /// The hash of that commit.
    pub hash: [u8; 16],
    /// Pages with changes that no commit holds, in rising order: those that `#[read]` turns have left.
    pub uncommitted: Vec<u32>,
    /// The grain's stored replies and effects.
    pub system: SystemState,
    /// Time on the stored replies' clock.
    pub reply_time: TableTime,
}

/// A [`ResidentGrain`] in the form in which the next process reads it.
#[derive(Clone, Debug)]
pub struct EncodedGrain {
    /// The memory's slot in the memory file.
    pub slot: u32,
    /// The record's form.
    pub bytes: Vec<u8>,
}

impl ResidentGrain {
    /// Returns the record's form.
    pub fn encode(&self) -> EncodedGrain {
        let mut out = Vec::with_capacity(128);
        if let Some(effects) = &self.system.effects {
            out.push(WITH_EFFECTS);
            effects.put(&mut out);
        }
        self.name.encode(&mut out);
        put_varint(&mut out, self.slot);
        put_varint(&mut out, self.memory_len);
        put_varint(&mut out, self.globals.len() as u64);
        self.globals.iter().for_each(|bits| put_varint(&mut out, *bits));
        out.extend_from_slice(&self.module.0);
        put_varint(&mut out, self.revision.0);
        put_varint(&mut out, self.ballot);
        put_varint(&mut out, self.seq.0);
        out.extend_from_slice(&self.hash);
        put_varint(&mut out, self.uncommitted.len() as u64);
        self.uncommitted.iter().for_each(|page| put_varint(&mut out, *page));
        self.system.replies.encode(&mut out);
        put_varint(&mut out, self.reply_time.0);
        EncodedGrain {
            slot: self.slot,
            bytes: out,
        }
    }

    /// Reads one record.
    pub fn decode(reader: &mut Reader<'_>) -> Result<ResidentGrain, DecodeError> {
        let mut effects = None;
        if reader.rest().first() == Some(&WITH_EFFECTS) {
            reader.byte()?;
            effects = Some(Encoding::take(reader)?);
        }
        Ok(ResidentGrain {
            name: GrainName::decode(reader)?,
            slot: reader.varint()?,
            memory_len: reader.varint()?,
            globals: list(reader)?,
            module: ModuleHash(reader.array()?),
            revision: Revision(reader.varint()?),
            ballot: reader.varint()?,
            seq: Seq(reader.varint()?),
            hash: reader.array()?,
            uncommitted: list(reader)?,
            system: SystemState {
                replies: ReplyTable::decode(reader)?,
                effects,
            },
            reply_time: TableTime(reader.varint()?),
        })
    }
}

/// Numbers behind their count.
fn list<T: TryFrom<u128>>(reader: &mut Reader<'_>) -> Result<Vec<T>, DecodeError> {
    let count: usize = reader.varint()?;
    // Each takes a byte at least: a wrong count must not take memory.
    let mut list = Vec::with_capacity(count.min(reader.rest().len()));
    for _ in 0..count {
        list.push(reader.varint()?);
    }
    Ok(list)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::id::{CallId, GrainKey, GrainType};
    use crate::reply_table::{Outcome, StoredReply};

    fn grain() -> ResidentGrain {
        let mut replies = ReplyTable::new();
        replies.insert(Arc::new(StoredReply {
            call: CallId([9; 16]),
            fingerprint: [8; 16],
            client: 7,
            at: TableTime(500),
            outcome: Some(Outcome::Value(b"5".to_vec())),
        }));
        ResidentGrain {
            name: GrainName::new(GrainType::new("cart").unwrap(), GrainKey::new("ä/1").unwrap()),
            slot: 300,
            memory_len: 1 << 20,
            globals: vec![65_536, u128::MAX, 0],
            module: ModuleHash([1; 32]),
            revision: Revision(3),
            ballot: 4,
            seq: Seq(1000),
            hash: [2; 16],
            uncommitted: vec![1, 200],
            system: SystemState { replies, effects: None },
            reply_time: TableTime(700),
        }
    }

    #[test]
    fn a_record_is_read_back_and_a_cut_one_is_an_error() {
        let EncodedGrain { slot, bytes } = grain().encode();
        assert_eq!(slot, grain().slot);
        let mut reader = Reader::new(&bytes);
        let read = ResidentGrain::decode(&mut reader).unwrap();
        reader.finish().unwrap();
        assert_eq!(format!("{read:?}"), format!("{:?}", grain()));
        for len in 0..bytes.len() {
            assert!(ResidentGrain::decode(&mut Reader::new(&bytes[..len])).is_err(), "{len}");
        }
    }
}
