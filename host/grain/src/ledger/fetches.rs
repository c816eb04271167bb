//! The ledger's rules for outgoing HTTP requests. The protocol is described in [`fetches`](granary_core::system::fetches).

use std::sync::Arc;

use granary_core::api::Code;
use granary_core::system::{
    Agenda, ClaimFetch, Claimed, CompleteFetch, Edit, Fetch, FetchId, FetchProgress, PendingFetch, call_id,
};

use super::listing::without_arguments;
use super::{Delivery, Ledger, Origin};
use crate::staged::StagedFetches;

/// How soon after a commit the replicas wake the grain, and so learn of its requests.
const CHECK_MS: u64 = 2000;

impl Ledger {
    /// Answers a claim, unless it has to be committed first.
    pub(crate) fn answer_claim(&self, request: &ClaimFetch) -> Option<Claimed> {
        let Some(fetch) = self.fetch(request.id) else {
            return Some(Claimed::Gone);
        };
        if let Some(retry) = self.retry(&Origin::Fetch(request.id.number)) {
            return Some(Claimed::Stored(without_arguments(&retry.last.message)));
        }
        match self.progress(request.id.number).map(|progress| progress.claim) {
            Some(current) if current == request.claim => Some(Claimed::Granted(fetch.clone())),
            current if current == request.replaces => None,
            current => Some(Claimed::Conflict(current)),
        }
    }

    /// Records a claim if it may be granted.
    pub(crate) fn claim(&mut self, request: &ClaimFetch) -> Claimed {
        if self.answer_claim(request).is_none() && !self.break_off_body(request.id.number) {
            let (number, claim) = (request.id.number, request.claim);
            let traps = self.callback_traps(number);
            self.edit(Edit::FetchProgress(number, Some(FetchProgress { claim, traps })));
        }
        self.answer_claim(request)
            .expect("the claim is recorded, or the request is gone")
    }

    /// The callback to run, unless its request is gone.
    pub(crate) fn callback(&self, complete: &CompleteFetch) -> Option<Delivery> {
        let nonce = self.fetch(complete.id)?.callback.nonce;
        let origin = Origin::Fetch(complete.id.number);
        // The recorded calls were made for the first response, so a retry gets no other.
        let stored = self.retry(&origin).map(|retry| &retry.last.message);
        let message = stored.or(Some(&complete.callback).filter(|callback| !callback.args.is_empty()))?;
        Some(self.resumed(Delivery {
            origin,
            message: message.clone(),
            call: call_id(&(complete.callback.target.clone(), (complete.id, 0_u32)), nonce),
            record: None,
        }))
    }

    /// Lists the requests for a wake-up's reply. Its receiver then sees each of them through, without waking the grain.
    pub(super) fn list_fetches(&mut self) -> Vec<PendingFetch> {
        let Some(state) = &self.state else { return Vec::new() };
        self.listed = state.counters.last_number;
        let pending = |(&number, fetch): (&u64, &Arc<Fetch>)| PendingFetch {
            id: FetchId {
                generation: state.header.generation,
                number,
            },
            origin: fetch.origin.clone(),
            claim: self.progress(number).map(|progress| progress.claim),
        };
        state.fetches.iter().map(pending).collect()
    }

    pub(super) fn has_unlisted_fetches(&self) -> bool {
        let newest = self.state.as_ref().and_then(|state| state.fetches.last_key_value());
        newest.is_some_and(|(number, _)| *number > self.listed)
    }

    /// Adds the wake-up that pending requests, present users and sockets need to the agenda of a commit.
    pub(super) fn with_fetches(&self, agenda: Agenda) -> Agenda {
        let state = self.state.as_ref();
        if state.is_none_or(|state| state.fetches.is_empty() && state.leases.is_empty() && state.sockets.is_none()) {
            return agenda;
        }
        let due_ms = match self.has_unlisted_fetches() {
            true => 0,
            // Rounded, so that a steady stream of commits cannot postpone the wake-up after a sender's crash forever.
            false => (self.wall_ms + 1).next_multiple_of(CHECK_MS),
        };
        Agenda {
            next_due_ms: Some(agenda.next_due_ms.map_or(due_ms, |other| other.min(due_ms))),
            // Also wakes the grain on a replica whose clock is behind.
            is_sending: true,
            ..agenda
        }
    }

    /// Must precede the turn's other effects, which take numbers too.
    pub(super) fn accept_fetches(&mut self, staged: StagedFetches) {
        if staged.numbers > 0 {
            let mut counters = self.state_mut().counters;
            counters.last_number += staged.numbers;
            self.edit(Edit::Counters(counters));
        }
        for number in staged.removed {
            let wait = self
                .state
                .as_ref()
                .and_then(|it| it.fetches.get(&number)?.callback.reply_to);
            self.fail_wait(wait, Code::Cancelled, "the request was cancelled");
            self.remove_fetch(number);
        }
        for (number, fetch) in staged.added {
            self.edit(Edit::Fetch(number, Some(fetch)));
        }
    }

    pub(super) fn callback_traps(&self, number: u64) -> u32 {
        self.progress(number).map_or(0, |progress| progress.traps)
    }

    pub(super) fn set_callback_traps(&mut self, number: u64, traps: u32) {
        if let Some(progress) = self.progress(number) {
            self.edit(Edit::FetchProgress(number, Some(FetchProgress { traps, ..progress })));
        }
    }

    pub(super) fn remove_fetches(&mut self) {
        let numbers = self.state.iter().flat_map(|state| state.fetches.keys().copied());
        for number in numbers.collect::<Vec<_>>() {
            self.remove_fetch(number);
        }
    }

    pub(super) fn remove_fetch(&mut self, number: u64) {
        self.fail_body_wait(number);
        self.edit(Edit::Fetch(number, None));
        self.edit(Edit::FetchProgress(number, None));
    }

    pub(super) fn fetch(&self, id: FetchId) -> Option<&Arc<Fetch>> {
        let state = self
            .state
            .as_ref()
            .filter(|state| state.header.generation == id.generation);
        state?.fetches.get(&id.number)
    }

    pub(super) fn progress(&self, number: u64) -> Option<FetchProgress> {
        self.state.as_ref()?.fetch_progress.get(&number).copied()
    }
}

#[cfg(test)]
mod tests;
