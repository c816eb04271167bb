//! An instance's state apart from the bytes of its memory, and returning to it after a turn that is undone.
//!
//! A trap leaves nothing else behind. wasmtime unwinds to the entry, resets its stack limit and frame pointers there, and
//! poisons only stores that hold components, which ours never do. The module check refuses changes to tables and
//! segments, and the host's state of a turn ends with that turn.
//!
//! **Not here:** the pages ([`Tracker`](crate::snapshot::Tracker)).

use super::Instance;
use crate::failure::StartError;
use crate::snapshot::Span;

/// What an instance was like between two turns.
#[derive(Debug, Default)]
pub(crate) struct Checkpoint {
    memory_len: u64,
    globals: Vec<u128>,
    is_fresh: bool,
}

impl Checkpoint {
    pub(crate) fn into_globals(self) -> Vec<u128> {
        self.globals
    }
}

impl Instance {
    /// Whether the memory is a grain's state: its constructors have run, and no turn is running or has failed.
    pub fn has_state(&self) -> bool {
        !self.fresh && !self.spent
    }

    /// The present state, in the allocation of an `earlier` one.
    pub(crate) fn checkpoint(&mut self, earlier: Option<Checkpoint>) -> Checkpoint {
        let mut globals = earlier.unwrap_or_default().globals;
        globals.clear();
        globals.extend_from_slice(self.values());
        self.checkpoint_with(globals)
    }

    /// The present state, for a caller that has the present `globals`.
    pub(crate) fn checkpoint_with(&self, globals: Vec<u128>) -> Checkpoint {
        Checkpoint {
            memory_len: self.memory_len(),
            globals,
            is_fresh: self.fresh,
        }
    }

    pub(crate) fn is_at(&mut self, checkpoint: &Checkpoint) -> bool {
        (self.memory_len(), self.fresh) == (checkpoint.memory_len, checkpoint.is_fresh)
            && self.values() == checkpoint.globals
    }

    /// The memory with the dead stack of `checkpoint`, or `None` if the instance cannot return there. A memory cannot
    /// shrink, and of all failures only a trap of the guest's own leaves an instance that is used again.
    pub(crate) fn span_at(&self, checkpoint: &Checkpoint) -> Option<Span<'_>> {
        if (self.spent && !self.has_trapped) || self.memory_len() != checkpoint.memory_len {
            return None;
        }
        let stack = self.module.facts.stack.as_ref();
        Some(self.span_with(stack.map_or(0..0, |stack| stack.dead(checkpoint.globals[stack.pointer]))))
    }

    /// Returns to `checkpoint`, once the pages of [`Instance::span_at`] have been restored.
    pub(crate) fn return_to(&mut self, checkpoint: &Checkpoint) -> Result<(), StartError> {
        self.set_globals(&checkpoint.globals)?;
        (self.fresh, self.spent, self.has_trapped) = (checkpoint.is_fresh, false, false);
        Ok(())
    }
}
