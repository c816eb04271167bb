//! The ends of the responses that tasks read in parts.

use std::sync::Arc;

use granary_core::system::{TaskId, Wait, WaitId, WaitKind};

use super::pending;
use super::pending::broken;
use crate::ledger::Ledger;
use crate::rules::Rule;
use crate::tasks::{repeats, results};

/// Ends a task's request with the result of a sender. `first` is the wait that has made the request.
pub(crate) fn end_response(ledger: &mut Ledger, number: u64, first: WaitId, result: &[u8]) {
    let wait = if pending::has_parts(ledger, number) {
        // A success adds nothing to its own parts, and that of a replaced sender is another response.
        let is_failure = result.starts_with(br#"{"Err""#);
        pending::body_wait(ledger, number).filter(|_| is_failure)
    } else {
        Some(first).filter(|first| !repeats::repeats_request(ledger, *first, number, result))
    };
    if let Some(wait) = wait {
        results::end_wait(ledger, wait, Ok(result.into()));
    }
    pending::remove_fetch(ledger, number);
}

/// Names the origin of a new wait for a part, or ends the wait if no part can come.
pub(crate) fn check_body_wait(ledger: &Ledger, id: WaitId, wait: &mut Wait) {
    if wait.kind != WaitKind::Body {
        return;
    }
    let is_own = pending::request_of(ledger, wait.number).is_some_and(|first| first.task == id.task);
    let fetch = ledger.state().and_then(|state| state.fetches.get(&wait.number));
    match fetch.filter(|_| is_own && pending::has_parts(ledger, wait.number)) {
        Some(fetch) => wait.name = fetch.origin.clone(),
        None => wait.end = Some((ledger.wall_ms, Arc::new(broken()))),
    }
}

/// Ends a request whose sender is gone, if its task has a part of the response. Returns whether it did.
pub(crate) fn break_off_body(ledger: &mut Ledger, number: u64) -> bool {
    let is_broken = pending::has_parts(ledger, number) && Rule::OneResponse.holds();
    if is_broken {
        pending::remove_fetch(ledger, number);
    }
    is_broken
}

/// Cancels the responses that a task has begun to read, because its function is gone.
pub(crate) fn close_bodies(ledger: &mut Ledger, task: TaskId) {
    let numbers = ledger
        .state()
        .into_iter()
        .flat_map(|state| state.fetch_progress.keys().copied());
    let is_open = |number: &u64| {
        pending::has_parts(ledger, *number) && pending::request_of(ledger, *number).is_some_and(|it| it.task == task)
    };
    for number in numbers.filter(is_open).collect::<Vec<_>>() {
        pending::remove_fetch(ledger, number);
    }
}
