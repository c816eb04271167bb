//! A grain's state without an instance.

use granary_core::codec::{DecodeError, Reader, put_varint};
use granary_core::commit::Delta;

use crate::module::Module;
use crate::snapshot::ParkedPages;

/// Everything in which a grain's instance differs from a new one of its module.
#[derive(Debug)]
pub struct Parked {
    pub(super) pages: ParkedPages,
    pub(super) memory_len: u64,
    /// The mutable globals; `None` before the grain's constructors have run.
    pub(super) globals: Option<Box<[u128]>>,
    /// Whether the length and the globals are known to be those of the last delta. A read may have changed them.
    pub(super) is_at_checkpoint: bool,
}

impl Parked {
    /// The state that `parts` make of the module's base image. With no parts it is a new grain's.
    pub(super) fn of(module: &Module, parts: &[Delta]) -> Parked {
        Parked {
            pages: ParkedPages::of(module.base(), parts),
            memory_len: parts.last().map_or(module.memory_minimum(), |last| last.memory_len),
            globals: parts.last().map(|last| last.globals.as_slice().into()),
            is_at_checkpoint: true,
        }
    }

    /// The length in bytes of the memory that the grain sees.
    pub fn memory_len(&self) -> u64 {
        self.memory_len
    }

    /// Bytes of the heap that the state takes.
    pub fn heap_bytes(&self) -> usize {
        self.pages.heap_bytes() + self.globals.as_deref().map_or(0, size_of_val)
    }

    /// Appends the state in the format of a planned restart. It is never stored.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.memory_len);
        put_varint(out, self.globals.as_ref().map_or(0, |globals| globals.len() as u64 + 1));
        self.globals.iter().flatten().for_each(|bits| put_varint(out, *bits));
        self.pages.encode(out);
    }

    /// Reads what [`Parked::encode`] wrote. Whether it fits a module is checked when it gets an instance.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Parked, DecodeError> {
        let memory_len = reader.varint()?;
        let count = reader.varint::<u64>()?.checked_sub(1);
        let globals = count.map(|count| (0..count).map(|_| reader.varint()).collect());
        Ok(Parked {
            memory_len,
            globals: globals.transpose()?,
            is_at_checkpoint: false,
            pages: ParkedPages::decode(reader)?,
        })
    }
}
