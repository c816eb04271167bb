//! Calls the guest's `#task` method for steps and polls, and applies its replies to the table.
//!
//! All of this runs on the test's own thread, because a future can be neither sent to another one nor serialized.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;

use crate::call::Failure;
use crate::effects::EffectError;
use crate::tasks::executor::Suspended;
use crate::tasks::protocol::{self, Kind, NewWait, Outcome, Report, Step};
use crate::testing::caller::Caller;
use crate::testing::catalog::Known;
use crate::testing::effects::{self, DeliveryOutcome, Source};
use crate::testing::kind::AnyInstance;
use crate::testing::name::GrainName;
use crate::testing::rows::Change;
use crate::testing::turn::{Request, call_error, failure, panic_text};
use crate::testing::undo::Tracking;
use crate::testing::{Host, Link};
use crate::{Context, Fault, RawCall, access};

use super::Waiting;
use super::requests::{self, Outgoing};
use super::table::{self, Awaited, Stage, Table, WaitId};

/// Each grain's futures. They are kept apart from its instance, which a rollback or a seeded host discards.
pub(in crate::testing) type Memories = RefCell<BTreeMap<GrainName, Suspended>>;

/// Why a step has no report.
enum Aborted {
    /// The task has not started: `activate` has failed, or the arguments do not fit.
    Refused(Failure),
    Panicked(String),
    /// The step has left an invalid row or a duplicate. As after a panic, its future cannot be rolled back.
    Undone(Failure),
}

/// A step that has committed.
struct Stepped {
    report: Report,
    deletes: bool,
}

impl Host {
    /// Runs one step of the tasks that can continue, and returns whether there were any.
    pub(in crate::testing) fn run_tasks(&self) -> bool {
        let catalog = &self.place().catalog;
        let unpolled = mem::take(&mut catalog.known().tasks.unpolled);
        unpolled.iter().for_each(|grain| self.poll(grain));
        self.delete_expired_workflows();
        let mut known = catalog.known();
        let now_ms = known.now_ms();
        let mut runnable = known.tasks.runnable(now_ms);
        drop(known);
        self.place().shuffle(&mut runnable);
        runnable.iter().for_each(|number| self.step(*number));
        let pinned = catalog.known().tasks.pinned.clone();
        let upgraded = pinned.iter().filter(|grain| self.upgrade_if_unpinned(grain)).count();
        !runnable.is_empty() || upgraded > 0
    }

    pub(super) fn step(&self, number: u64) {
        let catalog = &self.place().catalog;
        let Some((request, step)) = catalog.known().tasks.next_step(number) else {
            return;
        };
        let grain = GrainName::from(&request.call);
        catalog.known().journal.begins(self.place().chain, 1, &request.call);
        let stepped = self.call_guest(&request, step);
        let noted = match &stepped {
            Ok(Stepped { report, .. }) => Ok(summary(report).into_bytes()),
            Err(Aborted::Refused(failure) | Aborted::Undone(failure)) => Err(failure.clone()),
            Err(Aborted::Panicked(why)) => Err(failure("trap", why)),
        };
        catalog
            .known()
            .journal
            .ends(self.place().chain, 1, &request.call, &noted);
        match stepped {
            Ok(Stepped { report, deletes }) => {
                self.apply(number, &grain, report);
                if deletes {
                    catalog.known().delete_tasks(&grain);
                }
            }
            Err(Aborted::Refused(failure)) => catalog.known().refuse_task(number, failure),
            Err(Aborted::Panicked(why)) => catalog.known().pause_task(number, "trap", &why),
            Err(Aborted::Undone(failure)) => catalog.known().pause_task(number, &failure.code, &failure.message),
        }
    }

    /// Like a real host, drops the future in a turn of its own, whose failure does not undo the kill.
    pub(super) fn kill(&self, number: u64) {
        let catalog = &self.place().catalog;
        let mut known = catalog.known();
        let started = known
            .tasks
            .running
            .get(&number)
            .filter(|task| task.stage == Stage::Live);
        let started = started.map(|task| {
            (
                task.grain.clone(),
                task.failure(DeliveryOutcome::TaskFailed, "trap", ""),
            )
        });
        known.kill_task(number, "the task was killed");
        let Some((grain, mut report)) = started else { return };
        let step = Step {
            live: known.tasks.live(&grain).into_iter().map(table::id).collect(),
            drop: vec![table::id(number)],
            ..Step::default()
        };
        drop(known);
        match self.call_guest(
            &request(&grain, "drop", "test", access::Caller::Service { name: None }),
            step,
        ) {
            Ok(Stepped { deletes: true, .. }) => catalog.known().delete_tasks(&grain),
            Ok(Stepped { report, .. }) => catalog.known().tasks.mark_ready(&report.ready),
            Err(Aborted::Refused(Failure { message, .. }) | Aborted::Panicked(message)) => {
                report.message = format!("a destructor of the killed task has panicked: {message}");
                catalog.known().agenda.failures.add_task(number, report);
            }
            Err(Aborted::Undone(Failure { code, message, .. })) => {
                (report.code, report.message) = (code, message);
                catalog.known().agenda.failures.add_task(number, report);
            }
        }
    }

    fn poll(&self, grain: &GrainName) {
        let catalog = &self.place().catalog;
        let live = catalog.known().tasks.live(grain);
        if live.is_empty() {
            return;
        }
        let step = Step {
            live: live.iter().copied().map(table::id).collect(),
            ..Step::default()
        };
        let request = request(grain, "poll", "test", access::Caller::Service { name: None });
        match self.call_guest(&request, step) {
            Ok(Stepped { report, .. }) => catalog.known().tasks.mark_ready(&report.ready),
            Err(Aborted::Refused(Failure { message, .. }) | Aborted::Panicked(message)) => {
                let why = format!("a condition of this grain has panicked: {message}");
                live.into_iter()
                    .for_each(|task| catalog.known().pause_task(task, "trap", &why));
            }
            Err(Aborted::Undone(Failure { code, message, .. })) => {
                live.into_iter()
                    .for_each(|task| catalog.known().pause_task(task, &code, &message));
            }
        }
    }

    /// Runs one turn of `#task`, and commits it unless it is aborted. `request` names it for people.
    fn call_guest(&self, request: &Request, step: Step) -> Result<Stepped, Aborted> {
        let (place, grain) = (self.place(), GrainName::from(&request.call));
        let kind = place.catalog.kind(&grain).expect("a task's type is registered");
        let mut kept = place.catalog.grain(&grain, kind);
        let caller = Rc::new(Caller::turn(place.clone(), request, None, kind.edition));
        let ctx = Context::new(grain.key.clone(), request.id.clone(), Link::to(&caller));
        let is_entered = place.catalog.schedule.enter(place.chain, &grain).is_ok();
        assert!(is_entered, "the test host cannot settle during a turn of {grain}");
        place
            .catalog
            .pulse
            .begins(format!("`{}` of {grain}", request.call.method));
        let mut instance = place.resident.as_ref().and_then(|all| all.borrow_mut().remove(&grain));
        let mut suspended = self.memories.borrow_mut().remove(&grain).flatten();
        let turn = catch_unwind(AssertUnwindSafe(|| {
            let instance = match &mut instance {
                Some(instance) => instance,
                none => none.insert(kind.instance(&ctx, &kept.state)?),
            };
            *instance.tasks() = suspended.take();
            run(&mut **instance, &caller, &ctx, step)
        }));
        // The other tasks' futures survive a rollback, because this turn has not polled them.
        let suspended = suspended.or_else(|| instance.as_mut()?.tasks().take());
        self.memories.borrow_mut().insert(grain.clone(), suspended);
        place.catalog.pulse.ends();
        place.catalog.known().rows.release(&grain);
        place.catalog.schedule.leave(&grain);
        let turn = turn.map_err(|panic| Aborted::Panicked(panic_text(panic.as_ref())))?;
        let (reply, state) = turn.map_err(|fault| Aborted::Refused(call_error(fault)))?;
        let effects = caller.scope.take_buffer().expect("a turn has a buffer");
        let deletes = effects.deletes;
        let row = place.next_row(&grain, kind, instance.as_deref_mut().filter(|_| !deletes));
        let row = row.map_err(Aborted::Undone)?;
        place.catalog.known().rows.commit(&grain, row);
        effects.commit();
        kept.state = if deletes { Vec::new() } else { state };
        place.catalog.known().grains.insert(grain.clone(), kept);
        if let Some((resident, instance)) = place.resident.as_ref().zip(instance).filter(|_| !deletes) {
            resident.borrow_mut().insert(grain, instance);
        }
        let reply = reply.map_err(|fault| Aborted::Refused(call_error(fault)))?;
        let report = serde_json::from_slice(&reply).expect("the SDK has written the report");
        Ok(Stepped { report, deletes })
    }

    fn apply(&self, number: u64, grain: &GrainName, report: Report) {
        let catalog = &self.place().catalog;
        catalog.known().tasks.consume(number, &report.withdrawn);
        catalog.known().tasks.mark_ready(&report.ready);
        for wait in report.waits {
            let id = (number, wait.wait);
            if let Err(EffectError { code, message }) = self.begin_wait(id, grain, wait) {
                catalog.known().tasks.answer(id, Err(failure(&code, &message)));
            }
        }
        let mut known = catalog.known();
        match report.outcome {
            Some(Outcome::Value(value)) => known.finish_task(number, Ok(value.into_bytes())),
            Some(Outcome::Error(error)) => known.finish_task(number, Err(error.into())),
            None => known
                .tasks
                .running
                .get_mut(&number)
                .into_iter()
                .for_each(|task| task.pair_signals()),
        }
    }

    /// Enters a wait into the table, also if it is then refused.
    fn begin_wait(&self, id: WaitId, grain: &GrainName, wait: NewWait) -> Result<(), EffectError> {
        let catalog = &self.place().catalog;
        let (what, begun) = match wait.kind {
            Kind::Sleep { until_ms } => (Waiting::sleep(until_ms), Ok(())),
            Kind::Condition => (Waiting::Condition, Ok(())),
            Kind::Signal { name } => {
                let tasks = catalog.kind(grain).and_then(|kind| kind.tasks);
                let unknown = format!("`{}` has no `#[signal]` method `{name}`", grain.grain_type);
                let is_known = tasks.is_some_and(|tasks| tasks.signals.contains(&name.as_str()));
                let begun = is_known
                    .then_some(())
                    .ok_or(EffectError::new("unknown_method", unknown));
                (Waiting::Signal(name), begun)
            }
            Kind::Call {
                grain_type,
                key,
                method,
                args,
            } => {
                let what = Waiting::Call(format!("{grain_type}/{key}/{method}"));
                let call = RawCall {
                    grain_type,
                    key,
                    method,
                    args: args.into_bytes(),
                };
                (what, catalog.call_for_task(grain, &call, id))
            }
            Kind::Fetch { head, body } => {
                let request = Arc::new(requests::decode(&head, body.0, id));
                let what = Waiting::Fetch(request.url.clone());
                let begun = effects::check_request(&request).map(|timeout_ms| {
                    let mut known = catalog.known();
                    let (number, due_ms) = (known.agenda.next_number(), known.now_ms() + timeout_ms);
                    known.tasks.requests.insert(
                        number,
                        Outgoing {
                            wait: id,
                            request,
                            due_ms,
                        },
                    );
                });
                (what, begun)
            }
            #[cfg(feature = "http")]
            Kind::Url { path } => (Waiting::Url(path), Ok(())),
            #[cfg(feature = "http")]
            Kind::Respond { part } => (Waiting::Respond, catalog.known().take_part(id.0, &part)),
        };
        let is_over = what == Waiting::Respond && begun.is_ok();
        let awaited = Awaited {
            what,
            restart: wait.restart,
            is_shielded: wait.shielded,
            is_cancelled: false,
        };
        if let Some(task) = catalog.known().tasks.running.get_mut(&id.0) {
            task.waits.insert(id.1, awaited);
        }
        if is_over {
            catalog.known().tasks.answer(id, Ok(b"null".to_vec()));
        }
        begun
    }

    fn delete_expired_workflows(&self) {
        let mut known = self.place().catalog.known();
        let now_ms = known.now_ms();
        let expired = known.tasks.expiries().filter(|(_, ms)| *ms <= now_ms);
        let expired: Vec<GrainName> = expired.map(|(grain, _)| grain.clone()).collect();
        for grain in &expired {
            known.delete_tasks(grain);
            known.agenda.delete(grain);
            known.grains.remove(grain);
            known.rows.commit(grain, Change::Deleted);
        }
        drop(known);
        for grain in &expired {
            self.place()
                .resident
                .iter()
                .for_each(|all| drop(all.borrow_mut().remove(grain)));
        }
    }
}

impl Table {
    /// The request for a task's next step, if it can run.
    fn next_step(&self, number: u64) -> Option<(Request, Step)> {
        let task = self.running.get(&number);
        let task = task.filter(|task| task.is_ready && task.stage != Stage::Paused)?;
        let (method, args) = match &task.stage {
            Stage::Queued(args) => (Some(task.method.clone()), Some(args.clone())),
            Stage::Live | Stage::Paused => (None, None),
        };
        let repeated = task.consumed.iter().filter(|_| self.crashes);
        let mut request = request(&task.grain, &task.method, &task.request_id, task.caller.clone());
        request.once = Some(format!("task-{number}-{}", task.steps));
        request.call.args = args.clone().unwrap_or_else(|| "continues".to_owned()).into_bytes();
        let step = Step {
            live: self.live(&task.grain).into_iter().map(table::id).collect(),
            task: Some(table::id(number)),
            method,
            args,
            results: repeated
                .chain(task.results.iter().map(|(result, _)| result))
                .cloned()
                .collect(),
            cancels: task.cancels,
            drop: Vec::new(),
        };
        Some((request, step))
    }

    fn live(&self, grain: &GrainName) -> BTreeSet<u64> {
        let live = self.of(grain).filter(|(_, task)| task.stage == Stage::Live);
        live.map(|(number, _)| number).collect()
    }

    fn mark_ready(&mut self, ids: &[String]) {
        for number in ids.iter().filter_map(|id| u64::from_str_radix(id, 16).ok()) {
            self.running.entry(number).and_modify(|task| task.is_ready = true);
        }
    }

    /// Removes the results that a step was given, and the waits that it has withdrawn.
    fn consume(&mut self, number: u64, withdrawn: &[u64]) {
        self.requests
            .retain(|_, Outgoing { wait, .. }| wait.0 != number || !withdrawn.contains(&wait.1));
        let Some(task) = self.running.get_mut(&number) else {
            return;
        };
        (task.stage, task.is_ready, task.steps) = (Stage::Live, false, task.steps + 1);
        task.waits.retain(|wait, _| !withdrawn.contains(wait));
        let results = mem::take(&mut task.results);
        for (result, what) in results
            .iter()
            .rev()
            .filter(|(result, _)| withdrawn.contains(&result.wait))
        {
            if let (Waiting::Signal(name), Some(value)) = (what, &result.value) {
                task.signals.push_front((name.clone(), value.clone()));
            }
        }
        task.consumed = results.into_iter().map(|(result, _)| result).collect();
    }
}

impl Known {
    fn refuse_task(&mut self, number: u64, failure: Failure) {
        let task = self.tasks.running.get(&number);
        let report = task.map(|task| task.failure(DeliveryOutcome::TaskFailed, &failure.code, &failure.message));
        if task.is_some_and(|task| task.steps == 0) {
            // A real host has no task after a refused start, so a workflow's key stays free.
            self.tasks.workflows.retain(|_, run| run.task != number);
        }
        if let (false, Some(report)) = (self.end_task(number, Err(failure)), report) {
            self.agenda.failures.add_task(number, report);
        }
    }

    fn pause_task(&mut self, number: u64, code: &str, why: &str) {
        if let Some(task) = self.tasks.running.get_mut(&number) {
            task.stage = Stage::Paused;
            let report = task.failure(DeliveryOutcome::TaskPaused, code, why);
            self.agenda.failures.add_task(number, report);
        }
    }
}

/// The guest's reply, and its state afterwards.
type Ran = (Result<Vec<u8>, Fault>, Vec<u8>);

/// Runs the guest's code: all of it, since any of it may panic.
fn run(instance: &mut dyn AnyInstance, caller: &Caller, ctx: &Context, step: Step) -> Result<Ran, Fault> {
    if !instance.is_made() {
        let activated = instance.call(ctx, "", b"[]");
        if !instance.is_made() {
            activated?;
        }
    }
    caller.is_step.set(true);
    caller.task.replace(step.task.clone());
    let args = serde_json::to_vec(&[step]).expect("a step is made of strings and numbers");
    Ok((instance.call(ctx, protocol::METHOD, &args), instance.copy()?))
}

fn request(grain: &GrainName, method: &str, id: &str, caller: access::Caller) -> Request {
    Request {
        id: id.to_owned(),
        call: RawCall {
            grain_type: grain.grain_type.clone(),
            key: grain.key.clone(),
            method: format!("task {method}"),
            args: Vec::new(),
        },
        once: None,
        depth: 1,
        source: Source::Grain,
        caller,
        tracking: Tracking::default(),
    }
}

/// A step's result in the list of recent calls.
fn summary(report: &Report) -> String {
    match &report.outcome {
        Some(Outcome::Value(value)) => value.clone(),
        Some(Outcome::Error(error)) => format!("{}: {}", error.code, error.message),
        None => "waits".to_owned(),
    }
}
