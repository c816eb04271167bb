//! Parks a small grain when its task runs out of jobs, and gives it an instance again before the next one. Jobs and the
//! state machine only ever see a grain with an instance.
//!
//! **Not here:** which grains are small, and the instances that they share (`granary_wasm::Pool`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_grain::activation::{Input, TurnEnd, UpgradeEnd};

use super::{Driver, DriverState, Job};
use crate::activation::Parts;
use crate::activation::resident_instance::{ParkedInstance, ResidentInstance};

/// How long a grain that is too large to be parked after each turn keeps its copy of a large base image.
const PAUSE_BEFORE_PARKING: Duration = Duration::from_secs(2);

impl Driver {
    /// Parks the grain, or gives back the stack and the copies of pages that only turns need, if the grain is idle.
    pub(crate) fn rest(self: &Arc<Self>) {
        self.park_with(ResidentInstance::rest);
    }

    /// An agent that waits for a person differs from its base image in a few bytes of hundreds of pages.
    fn plan_parking(self: &Arc<Self>, state: &mut DriverState) {
        if state.is_parking_planned || !state.resident.as_ref().is_some_and(|it| it.has_large_base()) {
            return;
        }
        state.is_parking_planned = true;
        let (driver, mut generation) = (Arc::downgrade(self), state.generation);
        self.grain.parts.runtime.spawn(async move {
            loop {
                tokio::time::sleep(PAUSE_BEFORE_PARKING).await;
                let Some(driver) = driver.upgrade() else { return };
                let mut state = driver.lock();
                let has_paused = std::mem::replace(&mut generation, state.generation) == state.generation;
                if has_paused && (state.is_at_rest() || state.resident.is_none()) {
                    state.is_parking_planned = false;
                    drop(state);
                    return driver.park_with(ResidentInstance::park_idle);
                }
            }
        });
    }

    fn park_with(self: &Arc<Self>, park: fn(&mut ResidentInstance, &Parts) -> io::Result<Option<ParkedInstance>>) {
        let mut state = self.lock();
        if !state.machine.is_idle() || state.is_handed_over {
            return;
        }
        match state
            .resident
            .as_mut()
            .map(|resident| park(resident, &self.grain.parts))
        {
            Some(Ok(Some(parked))) => {
                let instance = state.park(parked);
                drop(state);
                drop(instance);
            }
            Some(Err(error)) => {
                // Writes to the grain's memory may go unseen from now on: the next turn has to begin from storage.
                tracing::error!(grain = %self.grain.name, %error, "cannot suspend an idle grain");
                self.step(state, Input::Evict);
            }
            Some(Ok(None)) | None => {}
        }
    }

    /// Whether the grain holds one of the engine's slots between its turns.
    pub(in crate::activation) fn has_instance(&self) -> bool {
        self.lock().resident.is_some()
    }

    pub(in crate::activation) fn has_seat(&self) -> bool {
        self.lock().seat.is_some()
    }

    /// Bytes of the heap that the grain's state takes while it is parked.
    pub(in crate::activation) fn parked_bytes(&self) -> u64 {
        self.lock().parked.as_ref().map_or(0, ParkedInstance::heap_bytes)
    }

    /// Counts the grain among the resident ones until it drops its state. Fails at `--max-resident` if no grain can leave.
    pub(super) fn take_seat(&self) -> Result<(), CallFailure> {
        if self.grain.parts.resident_limit.is_set()
            && !self.has_seat()
            && let Some(catalog) = self.catalog.upgrade()
        {
            let seat = catalog.seat()?;
            self.lock().seat = Some(seat);
        }
        Ok(())
    }

    /// The task's next job, with the grain's instance ready for it. Without one the task must end.
    pub(super) async fn next_job(self: &Arc<Self>) -> Option<Job> {
        loop {
            let (job, parked) = self.take_job()?;
            let Some(parked) = parked else { return Some(job) };
            match parked.unpark(&self.grain.parts, &self.grain.name).await {
                Ok(resident) => {
                    self.lock().put_back(resident);
                    return Some(job);
                }
                Err((failure, parked)) => self.refuse(&job, failure, parked),
            }
        }
    }

    /// Takes the next job and the parked state, or parks the grain if there is no job.
    fn take_job(self: &Arc<Self>) -> Option<(Job, Option<ParkedInstance>)> {
        let mut state = self.lock();
        if let Some(job) = state.job.take() {
            state.generation += 1;
            return Some((job, state.parked.take()));
        }
        state.is_running = false;
        let parts = &self.grain.parts;
        let parked = state.resident.as_mut()?.park(parts).unwrap_or_else(|error| {
            tracing::error!(grain = %self.grain.name, %error, "cannot park a grain; it keeps its instance");
            None
        });
        let Some(parked) = parked else {
            self.plan_parking(&mut state);
            return None;
        };
        let instance = state.park(parked);
        drop(state);
        instance?.release(parts);
        None
    }

    /// Ends a job for which there is no instance. `parked` is the grain's state, unless it has to be loaded again.
    fn refuse(self: &Arc<Self>, job: &Job, failure: CallFailure, parked: Option<ParkedInstance>) {
        let mut state = self.lock();
        let has_instance = parked.is_some();
        state.parked = parked;
        let input = match job {
            Job::Load => Input::LoadFailed(failure),
            Job::Run(request) if !request.is_for_memory() => {
                let end = match has_instance && failure.code == Code::Overloaded {
                    true => TurnEnd::Refused(failure),
                    false => TurnEnd::Failed(failure),
                };
                let ended = state.machine.start_of_turn().end(end);
                state.machine.end_of_turn(ended)
            }
            // Copying or replacing the memory runs in the phases of an upgrade.
            Job::Upgrade | Job::Run(_) => Input::Upgraded(UpgradeEnd::Postponed { failure, has_instance }),
        };
        self.step(state, input);
    }
}

impl DriverState {
    /// Keeps the grain's state in place of its instance, which is returned.
    fn park(&mut self, parked: ParkedInstance) -> Option<Box<ResidentInstance>> {
        self.parked = Some(parked);
        self.generation += 1;
        self.resident.take()
    }
}
