//! A grain's record for the next program of this host, at a planned restart.

use std::sync::Arc;

use granary_core::id::Seq;
use granary_core::resident::ResidentGrain;
use granary_core::system::SystemState;
use granary_core::time::Time;
use granary_grain::activation::Input;

use super::{Driver, DriverState};
use crate::activation::handed_over::{GrainRecord, Left, LeftMemory};

impl Driver {
    /// Whether the grain has changes that no commit holds: those of a `volatile` one.
    pub fn has_unsaved_changes(&self) -> bool {
        self.lock().unsaved_changes.is_some()
    }

    /// Whether a turn, a load or an upgrade is running.
    pub fn is_running(&self) -> bool {
        self.lock().is_running
    }

    /// The grain's record, unless the grain is at work, or has nothing in memory that is worth one. It holds until the
    /// grain's next turn: [`Driver::hand_over`] tells.
    pub fn record(&self) -> Option<Recorded> {
        let mut state = self.lock();
        let (record, parts) = (self.record_of(&mut state)?, &self.grain.parts);
        let grain = match &state.parked {
            Some(parked) => {
                let place = parts.handed_over.write(&record, &parked.state, parts.budget.limit())?;
                GrainRecord::Parked(self.grain.id, place)
            }
            None => GrainRecord::InSlot(record.encode()),
        };
        Some(Recorded {
            grain,
            generation: state.generation,
            seq: state.machine.seq(),
            used: state.machine.last_used(),
        })
    }

    fn record_of(&self, state: &mut DriverState) -> Option<ResidentGrain> {
        if !state.is_at_rest() || !state.machine.exists() || state.unsaved_changes.is_some() {
            return None;
        }
        let reply_time = state.machine.reply_clock(self.grain.parts.clock.time());
        let system = SystemState {
            replies: state.machine.replies().clone(),
            effects: state.machine.effects().cloned(),
        };
        let (seq, last) = (state.machine.seq(), state.last_commit()?);
        let parked = state.parked.as_ref().map(|parked| &parked.deployment);
        let deployment = parked.or(state.resident.as_ref().map(|resident| &resident.deployment))?;
        let mut record = ResidentGrain {
            name: self.grain.name.clone(),
            // A parked state has its own length, globals and uncommitted changes.
            slot: 0,
            memory_len: 0,
            globals: Vec::new(),
            uncommitted: Vec::new(),
            module: deployment.module,
            revision: deployment.revision,
            ballot: last.ballot.counter,
            seq,
            hash: last.hash,
            system,
            reply_time: reply_time.map(|(shown, ..)| shown).unwrap_or_default(),
        };
        if let Some(resident) = &mut state.resident {
            let uncommitted = resident.uncommitted().inspect_err(|error| {
                tracing::error!(grain = %self.grain.name, %error, "cannot hand over a grain's memory");
            });
            record.uncommitted = uncommitted.ok()?;
            record.slot = resident.instance.slot();
            record.memory_len = resident.memory_bytes();
            record.globals = resident.instance.globals();
        }
        Some(record)
    }

    /// Drops the page-table entries of a grain that is at rest. The end of this program has less to do then, while nobody
    /// is served: 0.5 instead of 0.7 s with 100,000 grains.
    pub fn unmap(&self) {
        let state = self.lock();
        if let Some(resident) = state.resident.as_ref().filter(|_| state.is_at_rest()) {
            resident.instance.unmap();
        }
    }

    /// Ends the activation if the grain is idle, and leaves its memory to the next one on this host, which may be the next
    /// program's. A `volatile` grain's unsaved changes are written instead.
    pub fn leave_memory(self: &Arc<Self>) {
        let mut state = self.lock();
        if let Some(grain) = self.record_of(&mut state) {
            let in_slot = state.resident.take().map(|resident| {
                resident.instance.unmap();
                LeftMemory::InSlot(resident.leave())
            });
            let parked = state.parked.take().map(|parked| LeftMemory::Parked(parked.state));
            if let Some(memory) = in_slot.or(parked) {
                let at = self.grain.parts.clock.time();
                self.grain.parts.handed_over.keep(Left { grain, memory, at });
            }
        }
        self.step(state, Input::Evict);
    }

    /// Ends this program's part in the grain, if the grain is at rest: nothing changes it any more. Returns whether
    /// `recorded` still holds.
    pub fn hand_over(&self, recorded: Option<&Recorded>) -> bool {
        let mut state = self.lock();
        state.is_handed_over = state.is_at_rest();
        let now = (state.generation, state.machine.seq(), state.machine.last_used());
        let is_known = |recorded: &Recorded| (recorded.generation, recorded.seq, recorded.used) == now;
        let has_state = state.resident.is_some() || state.parked.is_some();
        state.is_handed_over && has_state && recorded.is_some_and(is_known)
    }
}

/// A grain's record, with the grain's last commit and last use before it was made.
#[derive(Debug)]
pub struct Recorded {
    pub grain: GrainRecord,
    generation: u64,
    seq: Seq,
    used: Time,
}
