//! A grain's table of pending HTTP requests.

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::system::{
    Agenda, Edit, FETCH_LIMIT, Fetch, FetchId, FetchProgress, PendingFetch, TaskError, TaskResult, WaitId, WaitKind,
};

use super::StagedFetches;
use crate::ledger::Ledger;
use crate::tasks::results;

/// How soon after a commit the replicas wake the grain, and so learn of its requests.
const CHECK_MS: u64 = 2000;

/// Must precede the turn's other effects, which take numbers too.
pub(crate) fn accept_fetches(ledger: &mut Ledger, staged: StagedFetches) {
    if staged.numbers > 0 {
        let mut counters = ledger.state_mut().counters;
        counters.last_number += staged.numbers;
        ledger.edit(Edit::Counters(counters));
    }
    for number in staged.removed {
        let wait = ledger.state().and_then(|it| it.fetches.get(&number)?.callback.reply_to);
        results::fail_wait(ledger, wait, Code::Cancelled, "the request was cancelled");
        remove_fetch(ledger, number);
    }
    for (number, fetch) in staged.added {
        ledger.edit(Edit::Fetch(number, Some(fetch)));
    }
}

/// Lists the requests for a wake-up's reply. Its receiver then sees each of them through, without waking the grain.
pub(crate) fn list_fetches(ledger: &mut Ledger) -> Vec<PendingFetch> {
    let Some(state) = &ledger.state else { return Vec::new() };
    let first_queued = state.fetches.keys().nth(FETCH_LIMIT);
    ledger.listed = first_queued.map_or(state.counters.last_number, |number| number - 1);
    let pending = |(&number, fetch): (&u64, &Arc<Fetch>)| PendingFetch {
        id: FetchId {
            generation: state.header.generation,
            number,
        },
        origin: fetch.origin.clone(),
        claim: progress_of_request(ledger, number).map(|progress| progress.claim),
    };
    state.fetches.iter().take(FETCH_LIMIT).map(pending).collect()
}

pub(crate) fn has_unlisted_fetches(ledger: &Ledger) -> bool {
    let Some(fetches) = ledger.state().map(|state| &state.fetches) else {
        return false;
    };
    // Beyond the limit, one listing for every response would take quadratic time.
    let is_worth_listing =
        || fetches.len() <= FETCH_LIMIT || fetches.range(..=ledger.listed).count() <= FETCH_LIMIT * 3 / 4;
    fetches
        .last_key_value()
        .is_some_and(|(number, _)| *number > ledger.listed)
        && is_worth_listing()
}

/// Adds the wake-up that pending requests, present users and sockets need to the agenda of a commit.
pub(crate) fn with_fetches(ledger: &Ledger, agenda: Agenda) -> Agenda {
    let state = ledger.state();
    if state.is_none_or(|state| state.fetches.is_empty() && state.leases.is_empty() && state.sockets.is_none()) {
        return agenda;
    }
    let due_ms = match has_unlisted_fetches(ledger) {
        true => 0,
        // Rounded, so that a steady stream of commits cannot postpone the wake-up after a sender's crash forever.
        false => (ledger.wall_ms + 1).next_multiple_of(CHECK_MS),
    };
    Agenda {
        next_due_ms: Some(agenda.next_due_ms.map_or(due_ms, |other| other.min(due_ms))),
        // Also wakes the grain on a replica whose clock is behind.
        is_sending: true,
        ..agenda
    }
}

pub(crate) fn find(ledger: &Ledger, id: FetchId) -> Option<&Arc<Fetch>> {
    let state = ledger.state().filter(|state| state.header.generation == id.generation);
    state?.fetches.get(&id.number)
}

pub(crate) fn progress_of_request(ledger: &Ledger, number: u64) -> Option<FetchProgress> {
    ledger.state()?.fetch_progress.get(&number).copied()
}

pub(crate) fn callback_traps(ledger: &Ledger, number: u64) -> u32 {
    progress_of_request(ledger, number).map_or(0, |progress| progress.traps)
}

pub(crate) fn set_callback_traps(ledger: &mut Ledger, number: u64, traps: u32) {
    if let Some(progress) = progress_of_request(ledger, number) {
        ledger.edit(Edit::FetchProgress(number, Some(FetchProgress { traps, ..progress })));
    }
}

/// The wait with which a task has made a pending request.
pub(crate) fn request_of(ledger: &Ledger, number: u64) -> Option<WaitId> {
    ledger.state()?.fetches.get(&number)?.callback.reply_to
}

pub(crate) fn has_parts(ledger: &Ledger, number: u64) -> bool {
    request_of(ledger, number).is_some() && callback_traps(ledger, number) > 0
}

/// The pending wait for a request's next part.
pub(crate) fn body_wait(ledger: &Ledger, number: u64) -> Option<WaitId> {
    let mut waits = ledger.tasks()?.waits_of(request_of(ledger, number)?.task);
    let found = waits.find(|(_, it)| it.kind == WaitKind::Body && it.number == number && it.end.is_none());
    found.map(|(id, _)| id)
}

pub(crate) fn remove_fetches(ledger: &mut Ledger) {
    let numbers = ledger
        .state()
        .into_iter()
        .flat_map(|state| state.fetches.keys().copied());
    for number in numbers.collect::<Vec<_>>() {
        remove_fetch(ledger, number);
    }
}

pub(crate) fn remove_fetch(ledger: &mut Ledger, number: u64) {
    fail_body_wait(ledger, number);
    ledger.edit(Edit::Fetch(number, None));
    ledger.edit(Edit::FetchProgress(number, None));
}

/// For a request that is about to be removed.
fn fail_body_wait(ledger: &mut Ledger, number: u64) {
    if let Some(wait) = body_wait(ledger, number) {
        results::end_wait(ledger, wait, broken());
    }
}

pub(crate) fn broken() -> TaskResult {
    let message = "the rest of the response is lost: its connection broke, its host stopped, or the task left it unread \
                   for too long";
    Err(TaskError::new("connect_failed", message))
}
