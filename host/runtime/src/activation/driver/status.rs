//! Read-only views of a driver, for operators, eviction and balancing.

use granary_core::api::Durability;
use granary_core::id::{Revision, Seq};
use granary_core::system::Claim;
use granary_protocol::balance::GrainWork;
use serde::{Deserialize, Serialize};

use super::Driver;
use crate::activation::resident_instance::ParkedInstance;
use crate::activation::turn_history::TurnRecord;

/// The state of a driver at one moment.
#[derive(Debug)]
pub struct DriverStatus {
    /// Whether the state has been loaded, and so the other fields are known.
    pub is_loaded: bool,
    pub exists: bool,
    pub revision: Revision,
    pub seq: Seq,
    pub ballot: u64,
    pub memory_bytes: u64,
    pub parked_bytes: Option<u64>,
    pub idle_ms: u64,
    pub durability: Durability,
    pub queued: usize,
    pub last_error: Option<String>,
}

/// What a grain in memory does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GrainActivity {
    /// Turns a second, over the last half minute at most.
    pub turns_per_s: f64,
    /// Microseconds of each second in which a turn ran.
    pub running_us_per_s: u64,
    /// Bytes of the grain's memory.
    pub memory_bytes: u64,
    /// Microseconds that the longest took, of the grain's last turns that changed it, failed or took long.
    pub slowest_us: u64,
    /// How many of these turns have failed.
    pub failed: u64,
}

impl Driver {
    /// Milliseconds since the last turn, if the grain is idle.
    pub fn idle_ms(&self) -> Option<u64> {
        let state = self.lock();
        state.is_at_rest().then(|| self.unused_ms(&state))
    }

    /// What the grain takes of this host, if it was called lately.
    pub fn measured_work(&self) -> Option<GrainWork> {
        let mut state = self.lock();
        // Moving a parked grain frees its differences from the base image, not the length of its memory.
        let memory = state
            .parked
            .as_ref()
            .map_or(state.memory_bytes, ParkedInstance::heap_bytes);
        state.work.work(self.grain.parts.clock.time(), self.grain.id, memory)
    }

    pub fn activity(&self) -> GrainActivity {
        let mut state = self.lock();
        let memory_bytes = state.memory_bytes;
        let work = state
            .work
            .work(self.grain.parts.clock.time(), self.grain.id, memory_bytes);
        let (slowest, failed) = state.history.slowest_and_failed();
        GrainActivity {
            turns_per_s: work.map_or(0.0, |work| work.turns),
            running_us_per_s: work.map_or(0, |work| work.micros as u64),
            memory_bytes,
            slowest_us: slowest.as_micros() as u64,
            failed: failed as u64,
        }
    }

    /// The grain's last notable turns, the latest first.
    pub fn last_turns(&self) -> Vec<TurnRecord> {
        self.lock().history.records(self.grain.parts.clock.time())
    }

    pub fn status(&self) -> DriverStatus {
        let state = self.lock();
        DriverStatus {
            is_loaded: state.commit_context.is_some(),
            exists: state.machine.exists(),
            revision: state.machine.revision(),
            seq: state.machine.seq(),
            durability: state.machine.durability(),
            ballot: state.ballot().map_or(0, |ballot| ballot.counter),
            memory_bytes: state.memory_bytes,
            parked_bytes: state.parked.as_ref().map(ParkedInstance::heap_bytes),
            idle_ms: self.unused_ms(&state),
            queued: state.machine.queued(),
            last_error: state.last_error.clone(),
        }
    }

    /// The claims under which users are present in the grain.
    pub fn leases(&self) -> Vec<Claim> {
        self.lock()
            .machine
            .effects()
            .map(|effects| effects.leases())
            .unwrap_or_default()
    }
}
