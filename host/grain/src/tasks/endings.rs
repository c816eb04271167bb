//! How a task ends, and when its result expires.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::system::{
    CANCEL, EventKind, TASK_BYTE_LIMIT, TIME_LIMIT_MS, TaskError, TaskId, TaskResult, Tasks, Wait, WaitId, WaitKind,
};

use super::table::{error_text, label};
use super::{groups, repeats, replies, reports, results, signals, table};
use crate::deliveries::listing::without_arguments;
use crate::ledger::Ledger;
use crate::messages::outbox;
use crate::requests::{bodies, pending};
use crate::rules::Rule;

/// Ended tasks per grain. Beyond this, results expire early.
const ENDED_LIMIT: usize = 10_000;
/// Bytes of an ended task's arguments that are not worth an edit to remove them.
const KEPT_ARGUMENTS: usize = 256;
/// How long a result stays although the table is large, or its grain is deleted. Its caller has fetched it by then.
const RESULT_LEAST_MS: u64 = 60_000;

/// The arguments of a [`CANCEL`] whose sender will not hear how the child ends.
pub(super) const PARENT_IS_GONE: &[u8] = b"1";
/// Those of one whose sender runs again. It would attach to a workflow, which therefore goes on.
pub(super) const PARENT_RUNS_AGAIN: &[u8] = b"2";

/// Gives a task its result. Its calls go on, and so do its requests unless it `is_killed`.
pub(crate) fn end_task(ledger: &mut Ledger, id: TaskId, result: TaskResult, is_killed: bool) {
    let Some((task, before)) = table::task_of(ledger, id).zip(table::progress_of(ledger, id)) else {
        return;
    };
    // A task that has failed keeps what a rerun needs.
    let may_rerun = result.is_err() && task.run.as_ref().is_some_and(|run| !run.is_handler);
    release_waits(ledger, id, is_killed, PARENT_IS_GONE);
    signals::note_unread(ledger, id, id);
    if !may_rerun {
        table::remove_signals(ledger, id);
    }
    table::unpause(ledger, id);
    reports::remove_report(ledger, id);
    table::note(
        ledger,
        id,
        EventKind::Ended,
        task.call.method.clone(),
        error_text(&result).as_deref(),
    );
    for caller in &task.callers {
        replies::send_outcome(ledger, caller.clone(), &result, &task.call);
    }
    if let Err(error) = &result {
        reports::report_failure(ledger, id, &task, error);
    }
    let wall_ms = ledger.wall_ms;
    table::update(ledger, id, |progress| {
        (
            progress.is_live,
            progress.pins,
            progress.is_ready,
            progress.awaits_upgrade,
        ) = Default::default();
        if may_rerun && !before.is_live {
            progress.standing.resume_ms.get_or_insert(wall_ms);
        }
        progress.due_ms = Some(wall_ms.saturating_add(task.retention_ms));
        progress.end = Some((wall_ms, Arc::new(result)));
    });
    if let Some(place) = &before.standing.place {
        groups::fill_places(ledger, &place.group, place.limit);
    }
    end_run(ledger);
    // It may have been woken for one.
    signals::offer_shared(ledger);
    if task.is_workflow {
        return;
    }
    if task.call.args.len() > KEPT_ARGUMENTS && !may_rerun {
        table::update_task(ledger, id, |task| {
            (task.call, task.callers) = (without_arguments(&task.call), Vec::new())
        });
    }
    make_room(ledger);
    // The other results are too young to go. If this one stayed, no task could start, and so none would make room.
    if ledger.tasks().is_some_and(|tasks| tasks.bytes() > TASK_BYTE_LIMIT / 2) {
        table::update(ledger, id, |it| {
            it.due_ms = it.due_ms.min(Some(wall_ms + RESULT_LEAST_MS))
        });
    }
}

/// After the last task of a workflow, notes the signals that none has taken. They stay for a rerun if it has failed.
fn end_run(ledger: &mut Ledger) {
    let Some(tasks) = ledger.tasks().filter(|tasks| tasks.unfinished.is_empty()) else {
        return;
    };
    let Some((id, _, progress)) = tasks.workflow().and_then(|(id, _)| tasks.entry(id)) else {
        return;
    };
    let has_completed = progress.end.as_ref().is_some_and(|(_, result)| result.is_ok());
    signals::note_unread(ledger, TaskId::ANY, id);
    if has_completed {
        table::remove_signals(ledger, TaskId::ANY);
    }
}

/// Gives up all waits of a task, because its function is gone.
pub(super) fn release_waits(ledger: &mut Ledger, id: TaskId, cancels_requests: bool, for_children: &[u8]) {
    if table::task_of(ledger, id).is_some_and(|task| !table::has_earlier_rules(&task)) {
        cancel_children(ledger, id, for_children);
    }
    let waits = ledger.tasks().into_iter().flat_map(|tasks| tasks.waits_of(id));
    for (id, wait) in Vec::from_iter(waits.map(|(id, wait)| (id, wait.clone()))) {
        match wait.is_unsent() {
            true => repeats::abandon(ledger, id, &wait, None, true),
            false => withdraw(ledger, id, cancels_requests),
        }
    }
    bodies::close_bodies(ledger, id);
}

/// Asks the callees of a task's unshielded waits to cancel the tasks that those are for.
pub(super) fn cancel_children(ledger: &mut Ledger, id: TaskId, args: &[u8]) {
    let (Some(task), Some(tasks)) = (table::task_of(ledger, id), ledger.tasks()) else {
        return;
    };
    let is_callee =
        |wait: &Wait| wait.kind == WaitKind::Task && !wait.is_shielded && wait.end.is_none() && !wait.is_unsent();
    let callees = tasks.waits_of(id).filter(|(_, wait)| is_callee(wait));
    let callees: Vec<_> = callees.filter_map(|(id, it)| Some((id, it.callee.clone()?))).collect();
    for (wait, callee) in callees {
        outbox::send(ledger, task.call.about(wait, (callee, CANCEL, args.to_vec())));
    }
}

/// Kills all tasks, because the memory that they are in goes. A workflow's key stays in use unless its grain is deleted,
/// or it has earlier rules.
pub(crate) fn kill_tasks(ledger: &mut Ledger, why: &str, is_deleted: bool) {
    let Some(tasks) = ledger.tasks().filter(|_| Rule::EndWithMemory.holds()) else {
        return;
    };
    // Those in line first, or each would get the place of the one before.
    let mut all: Vec<_> = tasks.tasks.iter().map(|(id, task)| (*id, task.clone())).collect();
    all.sort_by_key(|(id, _)| !tasks.progress.get(id).is_some_and(|progress| progress.is_in_line()));
    let least_ms = ledger.wall_ms + RESULT_LEAST_MS;
    for (id, task) in all {
        if table::progress_of(ledger, id).is_some_and(|progress| progress.end.is_none()) {
            end_task(ledger, id, Err(TaskError::new(Code::Killed.as_str(), why)), true);
        }
        if task.is_workflow && !table::has_earlier_rules(&task) && !is_deleted {
            continue;
        }
        table::update_task(ledger, id, |task| task.is_workflow = false);
        reports::remove_report(ledger, id);
        table::update(ledger, id, |progress| {
            progress.due_ms = progress.due_ms.min(Some(least_ms))
        });
    }
    if is_deleted {
        signals::keep_early(ledger);
        table::remove_signals(ledger, TaskId::ANY);
    }
}

/// Lets the tasks that wait for an upgrade start, once nothing holds it back. Their wake-up brings it about.
pub(crate) fn release_queued_tasks(ledger: &mut Ledger) {
    if ledger.tasks().is_some_and(|tasks| !tasks.is_pinned()) {
        release_all(ledger);
    }
}

/// Lets them try on whichever code the grain runs.
pub(super) fn release_all(ledger: &mut Ledger) {
    let wall_ms = ledger.wall_ms;
    for id in ledger
        .tasks()
        .map(|tasks| tasks.awaiting_upgrade.clone())
        .unwrap_or_default()
    {
        table::update(ledger, id, |it| {
            (it.awaits_upgrade, it.is_ready, it.due_ms) = (false, true, Some(wall_ms));
            // A rerun of a task that was asleep at a restart point.
            if it.standing.resume_ms > it.due_ms {
                (it.is_ready, it.due_ms) = (false, it.standing.resume_ms);
            }
        });
    }
}

/// Removes the results that have expired. Returns whether that ends a workflow, whose grain is then to be deleted.
pub(crate) fn expire_tasks(ledger: &mut Ledger) -> bool {
    let Some(tasks) = ledger.tasks().filter(|_| !ledger.is_paused()) else {
        return false;
    };
    let (wall_ms, is_busy, mut is_over) = (ledger.wall_ms, !tasks.unfinished.is_empty(), false);
    let expired = tasks.ended.range(..=(wall_ms, TaskId(u64::MAX))).map(|(_, id)| *id);
    for id in expired.collect::<Vec<_>>() {
        let workflow = table::task_of(ledger, id).filter(|task| task.is_workflow);
        let is_reported = table::progress_of(ledger, id).is_some_and(|it| it.standing.report.is_some());
        let is_workflow = workflow.is_some();
        if is_reported && workflow.is_some_and(|task| !table::has_earlier_rules(&task)) {
            table::update(ledger, id, |progress| progress.due_ms = Some(TIME_LIMIT_MS));
        } else if is_workflow && is_busy || ledger.tasks().is_some_and(|tasks| repeats::has_open_call(tasks, id)) {
            table::update(ledger, id, |progress| progress.due_ms = Some(wall_ms + RESULT_LEAST_MS));
        } else {
            is_over |= is_workflow;
            table::remove_task(ledger, id);
        }
    }
    signals::expire_early(ledger);
    is_over
}

fn make_room(ledger: &mut Ledger) {
    let is_full = |tasks: &&Tasks| tasks.ended.len() > ENDED_LIMIT || tasks.bytes() > TASK_BYTE_LIMIT / 2;
    while let Some(tasks) = ledger.tasks().filter(is_full) {
        let is_old = |id: &TaskId| {
            let end = tasks.progress.get(id).and_then(|progress| progress.end.as_ref());
            end.is_none_or(|(at_ms, _)| at_ms.abs_diff(ledger.wall_ms) >= RESULT_LEAST_MS)
        };
        let is_spare = |id: &TaskId| tasks.tasks.get(id).is_none_or(|task| !task.is_workflow);
        let may_go = |id: &TaskId| {
            is_spare(id) && (tasks.ended.len() > ENDED_LIMIT || is_old(id)) && !repeats::has_open_call(tasks, *id)
        };
        match tasks.ended.iter().map(|(_, id)| *id).find(may_go) {
            Some(id) => table::remove_task(ledger, id),
            None => return,
        }
    }
}

/// Gives up a wait. A call or request that goes on keeps its entry, so that its failure leaves a record.
pub(crate) fn withdraw(ledger: &mut Ledger, id: WaitId, cancels_request: bool) {
    let Some(wait) = table::wait_of(ledger, id) else { return };
    if let Some(error) = wait.end.as_ref().and_then(|(_, result)| error_text(result)) {
        table::note(ledger, id.task, EventKind::Unheard, label(&wait), Some(&error));
    }
    // The rest of a response is of no use without the part that this wait would get, or has got.
    let is_unwanted = wait.end.is_none() && cancels_request || pending::has_parts(ledger, wait.number);
    let cancels = wait.kind == WaitKind::Body || wait.kind == WaitKind::Fetch && is_unwanted;
    if cancels
        && !wait.is_unsent()
        && pending::request_of(ledger, wait.number).is_some_and(|request| request.task == id.task)
    {
        pending::remove_fetch(ledger, wait.number);
    }
    if wait.is_passive() || wait.is_exchange() || wait.end.is_some() || cancels {
        // The guest ends a condition by withdrawing it. The timeline also tells a response's reader of a lost part.
        let is_noted = matches!(wait.kind, WaitKind::Condition | WaitKind::Respond);
        results::remove_wait(ledger, id, is_noted.then_some(ledger.wall_ms));
    } else if !wait.is_withdrawn {
        let is_withdrawn = true;
        let wait = Wait {
            is_withdrawn,
            ..Wait::clone(&wait)
        };
        table::set_wait(ledger, id, wait);
    }
}
