//! The queue of a table's entries. All but the newest are held in their stored encoding, in immutable blocks.
//!
//! A small reply then takes about 55 bytes, and decoding, encoding or cloning a table needs no allocation per entry.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use super::{ENTRY_COST, Outcome, StoredReply, TableTime};
use crate::codec::{DecodeError, Reader};
use crate::id::CallId;

/// Entries per block. A repeat decodes one block, and expired entries are freed a block at a time.
const BLOCK: usize = 64;

const VALID: &str = "a block holds validated entries";

/// What the table needs to know about an entry, without its outcome.
pub(super) struct Summary {
    pub(super) call: CallId,
    pub(super) client: u64,
    pub(super) at: TableTime,
    pub(super) cost: usize,
}

impl Summary {
    pub(super) fn of(reply: &StoredReply) -> Summary {
        Summary {
            call: reply.call,
            client: reply.client,
            at: reply.at,
            cost: reply.cost(),
        }
    }

    /// Reads and validates what [`StoredReply::encode`] wrote.
    fn decode(reader: &mut Reader<'_>) -> Result<Summary, DecodeError> {
        let (call, _fingerprint) = (CallId(reader.array()?), reader.array::<16>()?);
        Ok(Summary {
            call,
            client: u64::from_le_bytes(reader.array()?),
            at: TableTime(reader.varint()?),
            cost: ENTRY_COST + Outcome::skip(reader)?,
        })
    }
}

/// Entries, oldest first. Each has a number that stays the same while older ones leave.
#[derive(Clone, Debug, Default)]
pub(super) struct Entries {
    blocks: VecDeque<Arc<Block>>,
    /// How many entries of the first block have left.
    skipped: usize,
    /// The newest entries, too few for a block.
    tail: VecDeque<Arc<StoredReply>>,
    /// The number of the oldest entry. Numbers wrap around.
    first_number: u32,
}

#[derive(Debug)]
struct Block {
    encoded: Box<[u8]>,
    starts: [u32; BLOCK],
    decoded: OnceLock<Vec<Arc<StoredReply>>>,
}

impl Block {
    fn new(encoded: &[u8], starts: [u32; BLOCK]) -> Arc<Block> {
        Arc::new(Block {
            encoded: encoded.into(),
            starts,
            decoded: OnceLock::new(),
        })
    }

    /// The encoding of the entries from `position` on.
    fn tail(&self, position: usize) -> &[u8] {
        &self.encoded[self.starts[position] as usize..]
    }

    fn decoded(&self) -> &[Arc<StoredReply>] {
        self.decoded.get_or_init(|| {
            let mut reader = Reader::new(&self.encoded);
            let decode = |_| Arc::new(StoredReply::decode(&mut reader).expect(VALID));
            (0..BLOCK).map(decode).collect()
        })
    }
}

impl Entries {
    pub(super) fn len(&self) -> usize {
        self.in_blocks() + self.tail.len()
    }

    fn in_blocks(&self) -> usize {
        self.blocks.len() * BLOCK - self.skipped
    }

    /// Appends an entry and returns its number.
    pub(super) fn push(&mut self, reply: Arc<StoredReply>) -> u32 {
        let number = self.number_at(self.len());
        self.tail.push_back(reply);
        if self.tail.len() == BLOCK {
            let (mut encoded, mut starts) = (Vec::with_capacity(BLOCK * ENTRY_COST), [0; BLOCK]);
            for (start, reply) in starts.iter_mut().zip(self.tail.drain(..)) {
                *start = encoded.len() as u32;
                reply.encode(&mut encoded);
            }
            self.blocks.push_back(Block::new(&encoded, starts));
        }
        number
    }

    /// Removes the oldest entry, which must exist, and returns its number.
    pub(super) fn pop(&mut self) -> u32 {
        if self.blocks.is_empty() {
            self.tail.pop_front();
        } else {
            self.skipped = (self.skipped + 1) % BLOCK;
            if self.skipped == 0 {
                self.blocks.pop_front();
            }
        }
        let number = self.first_number;
        self.first_number = number.wrapping_add(1);
        number
    }

    pub(super) fn number_at(&self, position: usize) -> u32 {
        self.first_number.wrapping_add(position as u32)
    }

    pub(super) fn numbered(&self, number: u32) -> &Arc<StoredReply> {
        self.at(number.wrapping_sub(self.first_number) as usize)
    }

    pub(super) fn at(&self, position: usize) -> &Arc<StoredReply> {
        match self.in_block(position) {
            Some((block, within)) => &block.decoded()[within],
            None => &self.tail[position - self.in_blocks()],
        }
    }

    fn in_block(&self, position: usize) -> Option<(&Block, usize)> {
        let position = position + self.skipped;
        Some((self.blocks.get(position / BLOCK)?, position % BLOCK))
    }

    pub(super) fn first(&self) -> Option<Summary> {
        self.summaries().next()
    }

    pub(super) fn summaries(&self) -> impl Iterator<Item = Summary> {
        (0..self.len()).map(|position| match self.in_block(position) {
            Some((block, within)) => Summary::decode(&mut Reader::new(block.tail(within))).expect(VALID),
            None => Summary::of(self.at(position)),
        })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for (position, block) in self.blocks.iter().enumerate() {
            out.extend_from_slice(block.tail(if position == 0 { self.skipped } else { 0 }));
        }
        self.tail.iter().for_each(|reply| reply.encode(out));
    }

    /// Reads `count` entries and shows each to `visit`.
    pub(super) fn decode(
        reader: &mut Reader<'_>,
        count: usize,
        mut visit: impl FnMut(&Summary),
    ) -> Result<Entries, DecodeError> {
        let mut entries = Entries::default();
        for _ in 0..count / BLOCK {
            let (bytes, mut starts) = (reader.rest(), [0; BLOCK]);
            for start in &mut starts {
                let offset = u32::try_from(bytes.len() - reader.rest().len());
                *start = offset.map_err(|_| reader.error("stored replies below 4 GiB"))?;
                visit(&Summary::decode(reader)?);
            }
            let encoded = &bytes[..bytes.len() - reader.rest().len()];
            entries.blocks.push_back(Block::new(encoded, starts));
        }
        for _ in 0..count % BLOCK {
            let reply = StoredReply::decode(reader)?;
            visit(&Summary::of(&reply));
            entries.tail.push_back(Arc::new(reply));
        }
        Ok(entries)
    }
}
