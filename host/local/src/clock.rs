//! Virtual time, which moves when the test says so, and with the crashes of a simulation.

use std::sync::Arc;

use granary_core::id::GrainName;
use granary_core::system::Effects;

use crate::events::Event;
use crate::local::Local;
use crate::schedules::{SUSPENDED_MS, runs_without_cron};
use crate::world::{Background, World};

/// How far the monotonic clock moves at a time. Nothing is measured for that long, and after 292 years all deadlines would be past.
const LONGEST_STEP_MS: u64 = 400 * 86_400_000;
/// Enough for a retry to read another time, and too little to reach a timer that the test does not expect.
const FAIL_OVER_MS: u64 = 1;

impl Local {
    /// The time in Unix milliseconds.
    pub fn wall_ms(&self) -> u64 {
        self.shared.lock().wall_ms
    }

    /// When the next work is due, in Unix milliseconds.
    pub fn next_due_ms(&self) -> Option<u64> {
        let world = self.shared.lock();
        let next = world.background.first_key_value().map(|((at_ms, _), _)| *at_ms);
        next.filter(|at_ms| *at_ms < SUSPENDED_MS)
    }

    /// Whether moving the clock would let a guest run. Otherwise all that can become due is upkeep, such as the expiry of a result.
    pub fn has_future_work(&self) -> bool {
        let world = self.shared.lock();
        let runs_guest = |effects: &Arc<Effects>| {
            let mut schedules = effects.schedules.values();
            !effects.delayed.is_empty()
                || effects.tasks().is_some_and(|tasks| !tasks.by_due.is_empty())
                || schedules.any(|schedule| world.has_cron || runs_without_cron(schedule))
        };
        world.background.values().any(|(grain, work)| match work {
            Background::Wake => world.grains[grain]
                .stored
                .system
                .effects
                .as_ref()
                .is_some_and(runs_guest),
            _ => true,
        })
    }

    /// Moves the clock to `wall_ms` without running anything, as in an outage.
    pub fn jump_to(&self, wall_ms: u64) {
        let mut world = self.shared.lock();
        world.faults.renew();
        // Not in a fail-over, because this deactivates grains, whose turns may be running then.
        if !world.has_cron {
            world.suspend_cron(wall_ms);
        }
        world.set_clock(wall_ms);
    }
}

impl World {
    /// Lets time pass after a crash in a run with faults.
    pub(crate) fn fail_over(&mut self, grain: &GrainName) {
        if self.faults.are_random {
            self.set_clock(self.wall_ms + FAIL_OVER_MS);
            self.note(grain, Event::Delayed(FAIL_OVER_MS));
        }
    }

    fn set_clock(&mut self, wall_ms: u64) {
        let step_ms = wall_ms.saturating_sub(self.wall_ms);
        self.history.note_time(step_ms);
        let nanos = step_ms.min(LONGEST_STEP_MS) * 1_000_000;
        (self.time, self.wall_ms) = (self.time.plus_nanos(nanos), wall_ms.max(self.wall_ms));
    }
}
