//! Runs a schedule when the test says so, instead of at its time.

use std::sync::Arc;

use granary_core::id::GrainName;
use granary_core::system::{Edit, Repeat, Schedule};

use crate::local::Local;
use crate::world::{Background, World};

/// When a suspended schedule is due. No clock gets there.
pub(crate) const SUSPENDED_MS: u64 = u64::MAX / 4;

impl Local {
    /// Makes a schedule's next run due now. Fails with the reason if it has none, or if that run has failed and waits for its retry.
    pub fn run_schedule(&self, grain: &GrainName, name: &str) -> Result<(), String> {
        let schedule = self
            .effects(grain)
            .and_then(|effects| effects.schedules.get(name).cloned());
        let schedule = schedule.ok_or_else(|| format!("{grain} has no schedule `{name}`"))?;
        if awaits_retry(&schedule) {
            return Err(format!(
                "the schedule `{name}` of {grain} awaits a retry: use `advance`"
            ));
        }
        let mut world = self.shared.lock();
        let now_ms = world.wall_ms;
        world.move_run(grain, name.into(), &schedule, now_ms);
        Ok(())
    }
}

impl World {
    /// Keeps the cron schedules that become due by `wall_ms` from running.
    pub(crate) fn suspend_cron(&mut self, wall_ms: u64) {
        let due = self.background.range(..=(wall_ms, u64::MAX));
        let woken = due.filter(|(_, (_, work))| matches!(work, Background::Wake));
        for grain in Vec::from_iter(woken.map(|(_, (grain, _))| grain.clone())) {
            let effects = self.slot(&grain).stored.system.effects.clone();
            for (name, schedule) in effects.iter().flat_map(|effects| &effects.schedules) {
                if matches!(schedule.repeat, Repeat::Cron { .. }) && schedule.retry_ms.is_none() {
                    self.move_run(&grain, name.clone(), schedule, SUSPENDED_MS);
                }
            }
        }
    }

    /// No request can do this, so it changes what is stored, and lets a new activation find that.
    fn move_run(&mut self, grain: &GrainName, name: Arc<str>, schedule: &Schedule, due_ms: u64) {
        let moved = Schedule {
            retry_ms: Some(due_ms),
            ..schedule.clone()
        };
        let effects = Arc::make_mut(self.slot(grain).stored.system.effects.get_or_insert_default());
        effects.apply(Edit::Schedule(name, Some(Arc::new(moved))));
        let next_due_ms = effects.agenda().next_due_ms;
        self.set_wake(grain, next_due_ms);
        self.deactivate(grain);
    }
}

/// Whether the clock runs a schedule although it suspends cron schedules: it is none, or a failed run waits for its retry.
pub(crate) fn runs_without_cron(schedule: &Schedule) -> bool {
    !matches!(schedule.repeat, Repeat::Cron { .. }) || awaits_retry(schedule)
}

fn awaits_retry(schedule: &Schedule) -> bool {
    schedule.retry_ms.is_some_and(|retry_ms| retry_ms != SUSPENDED_MS)
}
