//! What clients and operators do with tasks whose callees trap for a while or until a repair.

use std::collections::BTreeSet;

use granary_core::id::GrainName;
use granary_core::system::{Control, SystemWork, TaskId, TaskRequest, TaskState, TaskView};
use serde_json::json;

use super::guests::{Pace, Saga, SagaEnding};
use super::oracle::Call;
use super::releases::grain;
use super::{Sim, World};
use crate::whole::Broken;

/// The grains that run sagas.
const GRAINS: u64 = 3;
/// The grains that they call.
const CALLEES: u64 = 3;
/// How long after the faults every task has ended, or has come to a call that keeps failing.
const SETTLE_MS: u64 = 120_000;

impl Sim {
    pub(super) async fn start_saga(&self) {
        // Most of its calls go to one grain, where their order matters.
        let (to, is_grouped) = (self.below(CALLEES), self.percent(35));
        let round = |_| Vec::from_iter((0..=self.below(3)).map(|_| self.any_call(to)));
        let saga = Saga {
            rounds: (0..=self.below(3)).map(round).collect(),
            pace: [Pace::AfterAll, Pace::AfterAny, Pace::Race][self.below(3) as usize],
            compensation: Some(Call {
                is_shielded: true,
                ..self.any_call(to)
            }),
            ending: match self.below(6) {
                0 => SagaEnding::Leave,
                1..=3 if !is_grouped => SagaEnding::Linger,
                _ => SagaEnding::Await,
            },
        };
        // All of the group's tasks are in one grain, so that some have to queue.
        let (key, method) = if is_grouped {
            (0, "queue")
        } else {
            (self.below(GRAINS), "run")
        };
        _ = self
            .call(self.any_host(), grain("saga", key), method, json!([saga]))
            .await;
    }

    fn any_call(&self, usual: u64) -> Call {
        Call {
            id: self.with(World::next_number),
            to: if self.percent(75) { usual } else { self.below(CALLEES) },
            retry_for_ms: self.percent(35).then(|| self.below(4) * self.below(1500)),
            is_shielded: self.percent(10),
            // A task is stalled after about three seconds.
            traps_for_ms: [0, 0, 0, 100, 1000, 6000][self.below(6) as usize],
            meets_bug: self.percent(8),
            takes_ms: self.below(30) + if self.percent(10) { 500 } else { 0 },
            is_declined: self.percent(8),
        }
    }

    /// An operator cancels, kills or retries an unfinished task.
    pub(super) async fn control_saga(&self) {
        let (saga, mut request) = (grain("saga", self.below(GRAINS)), TaskRequest::default());
        request.filter.id = self.with(|world| {
            let tasks = world.oracle.grains.get(&saga)?.as_ref()?.tasks()?;
            world
                .whole
                .dice
                .pick(&Vec::from_iter(tasks.unfinished().map(|(id, ..)| id)))
        });
        if request.filter.id.is_none() {
            return;
        }
        let (control, name) = match self.below(4) {
            0 => (Control::Kill, "kill"),
            1 => (Control::Retry, "retry"),
            _ => (Control::Cancel, "cancel"),
        };
        request.control = Some(control);
        self.lock().note(|| format!("an operator asks {saga} for {request:?}"));
        if self.tasks_of(&saga, request).await.is_some_and(|it| !it.is_empty()) {
            self.count("saga", name);
        }
    }

    /// Waits until exactly the blocked tasks are listed as stalled. Then repairs the callees, after which all tasks have to end.
    pub(super) async fn repair_sagas(&self) {
        let deadline = self.in_ms(SETTLE_MS);
        for key in 0..GRAINS {
            while let Err(broken) = self.check_stalled(&grain("saga", key)).await {
                self.expect(self.now() < deadline, &broken);
                self.sleep_ms(500).await;
            }
        }
        self.lock().note(|| "the callees are repaired".to_owned());
        self.lock().conditions.has_bug = false;
    }

    async fn check_stalled(&self, saga: &GrainName) -> Result<(), Broken> {
        let mut request = TaskRequest::default();
        request.filter.state = Some(TaskState::Stalled);
        let listed = self.tasks_of(saga, request).await.ok_or("a grain lists its tasks")?;
        let mut world = self.lock();
        let effects = world.oracle.grains.get(saga).and_then(Option::as_deref);
        world.oracle.sagas.check_stalled(saga, effects, &listed)?;
        listed
            .iter()
            .for_each(|_| world.whole.coverage.count("saga", "listed as stalled"));
        Ok(())
    }

    async fn tasks_of(&self, saga: &GrainName, request: TaskRequest) -> Option<BTreeSet<TaskId>> {
        let views = self.system::<Vec<TaskView>>(self.any_host(), saga.clone(), SystemWork::Tasks(request));
        Some(views.await.ok()?.iter().map(|view| view.id).collect())
    }
}
