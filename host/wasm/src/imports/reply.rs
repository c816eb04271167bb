//! The result of an import on its way into the guest's memory.
//!
//! The wrapper that the rewrite put around the import asks `need` for each buffer, allocates it in wasm and gives it to
//! `put`. When no buffer is needed any more, the return area is written.

use granary_core::guest::{Refusal, TurnFailure};

use crate::abi::{Lowered, Value, lower};

pub(super) struct Reply {
    /// The guest's return area.
    area: u32,
    lowered: Lowered,
    /// The addresses of the buffers that are filled.
    placed: Vec<u32>,
}

impl Reply {
    pub(super) fn of(area: u32, value: impl Value) -> Reply {
        Reply {
            area,
            lowered: lower(value),
            placed: Vec::new(),
        }
    }

    /// A `result<T, refusal>`.
    pub(super) fn of_effect(area: u32, result: Result<impl Value, impl Into<Refusal>>) -> Reply {
        let refusal = |Refusal { code, message }| (code.to_owned(), message);
        Reply::of(area, result.map_err(|refused| refusal(refused.into())))
    }

    /// The alignment and length of the next buffer, as `need` returns them. If there is none, writes the return area.
    pub(super) fn need(&self, memory: &mut [u8]) -> Result<Option<i64>, TurnFailure> {
        if let Some(next) = self.lowered.buffers.get(self.placed.len()) {
            return Ok(Some((next.align as i64) << 32 | next.bytes.len() as i64));
        }
        (self.lowered.area).write(memory, self.area, &self.placed, "the return area")?;
        Ok(None)
    }

    /// Fills the next buffer, which the guest has allocated at `ptr`.
    pub(super) fn put(&mut self, memory: &mut [u8], ptr: u32) -> Result<(), TurnFailure> {
        let next = self.lowered.buffers.get(self.placed.len());
        let next = next.ok_or_else(|| TurnFailure::Abi("unexpected buffer".to_owned()))?;
        next.write(memory, ptr, &self.placed, "the buffer from cabi_realloc")?;
        self.placed.push(ptr);
        Ok(())
    }
}
