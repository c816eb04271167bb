//! The rules of tasks, whose calls the host repeats: how often and in which order they take effect, and which
//! tasks are reported as stalled.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::GrainName;
use granary_core::system::{Effects, TaskId};
use serde::{Deserialize, Serialize};

use crate::grains::releases::{GROUP_LIMIT, grain};
use crate::whole::Broken;

/// A task's call, and what its callee does with it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::grains) struct Call {
    pub(in crate::grains) id: u64,
    /// The key of the callee.
    pub(in crate::grains) to: u64,
    pub(in crate::grains) retry_for_ms: Option<u64>,
    pub(in crate::grains) is_shielded: bool,
    /// For how long the callee traps after the call was made.
    pub(in crate::grains) traps_for_ms: u64,
    /// Whether it goes on trapping until the scenario repairs it.
    pub(in crate::grains) meets_bug: bool,
    /// How long it then takes.
    pub(in crate::grains) takes_ms: u64,
    /// Whether it then returns an error of its own.
    pub(in crate::grains) is_declined: bool,
}

/// What a saga or its callee has done in a commit.
#[derive(Clone, Debug)]
pub(in crate::grains) enum SagaEvent {
    /// A task of the group has had its first step.
    Entered(TaskId),
    Called(TaskId, Call),
    Applied(u64),
    /// The task has got the call's value.
    Succeeded(u64),
    /// The task has got its failure.
    Failed(u64),
    Withdrawn(u64),
}

#[derive(Default)]
pub(in crate::grains) struct Sagas {
    calls: BTreeMap<u64, Made>,
    /// The position of the last call that has taken effect, by task and callee.
    last_applied: BTreeMap<(GrainName, TaskId, GrainName), usize>,
    entered: BTreeMap<GrainName, Vec<TaskId>>,
}

struct Made {
    grain: GrainName,
    task: TaskId,
    call: Call,
    /// Among all calls of the run.
    position: usize,
    is_awaited: bool,
    is_applied: bool,
    has_failed: bool,
}

impl Call {
    /// One of the callees has the earlier rules, under which a failed call commits.
    pub(in crate::grains) fn callee(&self) -> GrainName {
        grain(if self.to == 2 { "depot" } else { "shop" }, self.to)
    }

    /// Whether the host repeats it until somebody steps in.
    pub(in crate::grains) fn is_endless(&self) -> bool {
        self.meets_bug && self.retry_for_ms.is_none()
    }
}

impl SagaEvent {
    pub(super) fn name(&self) -> &'static str {
        match self {
            SagaEvent::Entered(_) => "saga in a group",
            SagaEvent::Called(..) => "saga's call",
            SagaEvent::Applied(_) => "saga's call applied",
            SagaEvent::Succeeded(_) => "saga's call succeeded",
            SagaEvent::Failed(_) => "saga's call failed",
            SagaEvent::Withdrawn(_) => "saga's call withdrawn",
        }
    }
}

impl Sagas {
    /// `effects` are the grain's after the commit.
    pub(super) fn apply(
        &mut self,
        grain: &GrainName,
        event: &SagaEvent,
        effects: Option<&Effects>,
    ) -> Result<(), Broken> {
        let verdict = match event {
            SagaEvent::Entered(task) => {
                let others = self.entered.entry(grain.clone()).or_default();
                others.retain(|other| is_unfinished(effects, *other));
                others.push(*task);
                require(others.len() <= GROUP_LIMIT, "a group runs no more tasks than its limit")
            }
            SagaEvent::Called(task, call) => {
                let made = Made {
                    grain: grain.clone(),
                    task: *task,
                    call: call.clone(),
                    position: self.calls.len(),
                    is_awaited: true,
                    is_applied: false,
                    has_failed: false,
                };
                require(
                    self.calls.insert(call.id, made).is_none(),
                    "a task makes each call once",
                )
            }
            SagaEvent::Applied(id) => self.take_effect(*id),
            SagaEvent::Succeeded(id) => self
                .end_wait(*id)
                .and_then(|made| require(made.is_applied, "a call that has succeeded has taken effect")),
            SagaEvent::Failed(id) => self.end_wait(*id).and_then(|made| {
                made.has_failed = true;
                require(!made.is_applied, "a call that has failed has not taken effect")
            }),
            SagaEvent::Withdrawn(id) => self.end_wait(*id).map(drop),
        };
        verdict.map_err(|rule| format!("{rule}: {event:?} at {grain}"))
    }

    fn take_effect(&mut self, id: u64) -> Result<(), &'static str> {
        let made = self.calls.get_mut(&id).ok_or("a call runs after its step's commit")?;
        require(!made.is_applied, "no call takes effect twice")?;
        require(!made.has_failed, "no call takes effect after its failure was delivered")?;
        made.is_applied = true;
        let lane = (made.grain.clone(), made.task, made.call.callee());
        let is_in_order = self.last_applied.insert(lane, made.position) < Some(made.position);
        require(is_in_order, "a task's calls to one grain take effect in order")
    }

    fn end_wait(&mut self, id: u64) -> Result<&mut Made, &'static str> {
        let made = self.calls.get_mut(&id).filter(|made| made.is_awaited);
        let made = made.ok_or("a call's wait ends once, after its step's commit")?;
        made.is_awaited = false;
        Ok(made)
    }

    /// Checks that exactly the tasks which await an endless call are `listed` as stalled and have a report, and that no other
    /// awaits any call. That holds some time after the faults, and until the repair.
    pub(in crate::grains) fn check_stalled(
        &self,
        grain: &GrainName,
        effects: Option<&Effects>,
        listed: &BTreeSet<TaskId>,
    ) -> Result<(), Broken> {
        let is_pending = |it: &&Made| it.grain == *grain && it.is_awaited && is_unfinished(effects, it.task);
        let pending = Vec::from_iter(self.calls.values().filter(is_pending));
        let blocked = BTreeSet::from_iter(pending.iter().filter(|it| it.call.is_endless()).map(|it| it.task));
        if let Some(Made { task, call, .. }) = pending.iter().find(|it| !blocked.contains(&it.task)) {
            return Err(format!(
                "a call ends once its callee works or its time is up: {call:?} of {task} at {grain}"
            ));
        }
        if let Some(task) = blocked.difference(listed).next() {
            return Err(format!("every blocked task is listed as stalled: {task} of {grain}"));
        }
        if let Some(task) = listed.difference(&blocked).next() {
            return Err(format!(
                "a task that has recovered is not listed as stalled: {task} of {grain}"
            ));
        }
        let letters = effects.into_iter().flat_map(|it| it.dead_letters.values());
        let mut reported = Vec::from_iter(letters.map(|it| it.message.reply_to.map(|wait| wait.task)));
        reported.sort_unstable();
        match reported.iter().copied().eq(blocked.iter().copied().map(Some)) {
            true => Ok(()),
            false => Err(format!(
                "each stalled task has one report, and no other has any: {reported:?} at {grain}"
            )),
        }
    }
}

/// Whether a commit has taken the report of a task that goes on.
pub(super) fn has_recovery(before: Option<&Effects>, after: Option<&Effects>) -> bool {
    let Some((before, after)) = before.and_then(Effects::tasks).zip(after.and_then(Effects::tasks)) else {
        return false;
    };
    let mut healthy = after.unfinished().filter(|(.., progress)| !progress.is_stalled());
    healthy.any(|(id, ..)| before.progress.get(&id).is_some_and(|it| it.is_stalled()))
}

fn is_unfinished(effects: Option<&Effects>, task: TaskId) -> bool {
    effects
        .and_then(Effects::tasks)
        .is_some_and(|it| it.is_unfinished(task))
}

fn require(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(rule)
}
