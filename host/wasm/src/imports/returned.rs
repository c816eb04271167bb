//! The return area of an import, laid out by the canonical ABI, with the buffers that it points to.

use granary_core::guest::Refusal;
use granary_core::guest::TurnFailure;

use crate::abi::place;

/// A result on its way into the guest's memory.
pub(super) struct Returned {
    align: u32,
    area: Vec<u8>,
    /// The offsets of the buffers' pointers, which are known only once the guest has allocated them.
    pointers: Vec<usize>,
    buffers: Vec<Vec<u8>>,
}

impl Returned {
    /// A return area of zeros.
    pub(super) fn new(size: usize, align: u32) -> Returned {
        Returned {
            align,
            area: vec![0; size],
            pointers: Vec::new(),
            buffers: Vec::new(),
        }
    }

    /// A `result<T, refusal>`, given the little-endian bytes of a scalar `T`.
    pub(super) fn result<const N: usize>(result: Result<[u8; N], impl Into<Refusal>>) -> Returned {
        // The payload follows the tag at its own alignment. A refusal is two strings.
        let payload = N.max(4);
        let area = Returned::new(payload + 16, payload as u32);
        match result.map_err(Into::into) {
            Ok(value) => area.with_bytes(payload, &value),
            Err(refusal) => area
                .with_bytes(0, &[1])
                .with_buffer(payload, refusal.code.into())
                .with_buffer(payload + 8, refusal.message.into()),
        }
    }

    pub(super) fn with_bytes(mut self, offset: usize, bytes: &[u8]) -> Returned {
        self.area[offset..offset + bytes.len()].copy_from_slice(bytes);
        self
    }

    /// Puts a `string` or a `list<u8>` at `offset`.
    pub(super) fn with_buffer(mut self, offset: usize, buffer: Vec<u8>) -> Returned {
        let length = (buffer.len() as u32).to_le_bytes();
        self.pointers.push(offset);
        self.buffers.push(buffer);
        self.with_bytes(offset + 4, &length)
    }

    pub(super) fn take_buffers(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.buffers)
    }

    /// Writes the area at `ptr`. `placed` are the addresses of the buffers.
    pub(super) fn write(&self, memory: &mut [u8], ptr: u32, placed: &[u32]) -> Result<(), TurnFailure> {
        let range = place(memory.len(), ptr, self.area.len(), self.align, "the return area")?;
        let area = &mut memory[range];
        area.copy_from_slice(&self.area);
        for (offset, address) in self.pointers.iter().zip(placed) {
            area[*offset..offset + 4].copy_from_slice(&address.to_le_bytes());
        }
        Ok(())
    }
}
