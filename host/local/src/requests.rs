//! Guests' HTTP requests, which wait until the test responds to them or their time is up.

use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::id::GrainName;
use granary_core::system::{
    Claim, ClaimFetch, Claimed, CompleteFetch, FetchId, Part, PartReceipt, PendingFetch, SystemWork,
};
use granary_grain::messages::lanes::backoff_ms;
use granary_grain::requests::callback_with;
use serde::Deserialize;

use crate::local::Local;
use crate::outgoing::Outgoing;
use crate::routing::HOST;
use crate::world::{Background, Lane, Shared, World};

/// As `docs/reference/fetch.md` says.
const DEFAULT_TIMEOUT_MS: u64 = 30_000;
const CLAIM: Claim = Claim { host: HOST, nonce: 1 };
const TIMED_OUT: &str = r#"{"Err":{"code":"timeout","message":"the test did not respond in time"}}"#;

#[derive(Deserialize)]
struct Head {
    timeout_ms: Option<u64>,
}

impl Local {
    /// The HTTP requests that wait for their server, oldest first. Only settling adds to them.
    pub fn requests(&self) -> Vec<Outgoing> {
        self.shared.lock().requests.clone()
    }

    /// Gives a request its result, which is the JSON that its callback takes. That runs when the run settles.
    pub fn respond(&self, request: &Outgoing, result: &str) {
        self.shared.lock().respond(request, result);
    }

    /// Offers a task the part with this `index` of its response. [`Local::respond`] follows the last one.
    pub fn respond_in_part(&self, request: &Outgoing, index: u32, value: &str) -> Result<PartReceipt, CallFailure> {
        let part = Part {
            id: request.id,
            claim: CLAIM,
            index,
            value: value.as_bytes().into(),
        };
        let receipt = self.system(&request.grain, SystemWork::Part(part))?;
        if receipt == PartReceipt::Taken {
            self.shared.lock().restart_timeout(request);
        }
        Ok(receipt)
    }
}

impl Shared {
    /// Takes charge of the requests that a wake-up has listed.
    pub(crate) async fn claim(&self, grain: &GrainName, fetches: Vec<PendingFetch>) {
        for PendingFetch { id, .. } in fetches {
            if self.lock().slot(grain).claimed.contains(&id) {
                continue;
            }
            self.lock().slot(grain).claimed.push(id);
            let request = ClaimFetch {
                id,
                claim: CLAIM,
                replaces: None,
            };
            let claimed = self.system(grain, SystemWork::ClaimFetch(request)).await;
            let mut world = self.lock();
            let Ok(Claimed::Granted(fetch)) = claimed else {
                world.slot(grain).claimed.retain(|other| *other != id);
                continue;
            };
            let outgoing = Outgoing {
                grain: grain.clone(),
                id,
                fetch,
            };
            world.start_timeout(&outgoing);
            world.requests.push(outgoing);
        }
    }

    /// Runs a request's callback, or has it tried again.
    pub(crate) async fn complete(&self, request: Outgoing, result: Arc<str>, attempts: u32) {
        let Outgoing { grain, id, fetch } = &request;
        self.lock().requests.retain(|it| (&it.grain, it.id) != (grain, *id));
        let complete = CompleteFetch {
            id: *id,
            callback: Arc::new(callback_with(fetch, &result)),
        };
        while self.system(grain, SystemWork::CompleteFetch(complete.clone())).await != Ok(true) {
            let mut world = self.lock();
            if !world.slot(grain).hurried.remove(&Lane::Callback(*id)) {
                let again = Background::Complete(request.clone(), result, attempts + 1);
                world.later(grain, backoff_ms(attempts + 1), again);
                return;
            }
        }
    }
}

impl World {
    fn start_timeout(&mut self, request: &Outgoing) {
        if self.has_timeouts {
            let head = serde_json::from_slice::<Head>(&request.fetch.head).ok();
            let timeout_ms = head.and_then(|head| head.timeout_ms).unwrap_or(DEFAULT_TIMEOUT_MS);
            let timeout = Background::Complete(request.clone(), TIMED_OUT.into(), 0);
            self.later(&request.grain, timeout_ms, timeout);
        }
    }

    /// The timeout of a response that a task reads in parts applies to each part.
    fn restart_timeout(&mut self, request: &Outgoing) {
        let is_it = |other: &Outgoing| (&other.grain, other.id) == (&request.grain, request.id);
        if self.requests.iter().any(is_it) {
            (self.background).retain(|_, (_, work)| !matches!(work, Background::Complete(other, ..) if is_it(other)));
            self.start_timeout(request);
        }
    }

    /// Gives a request its result in place of its timeout, unless it has one or was cancelled.
    fn respond(&mut self, request: &Outgoing, result: &str) {
        let is_it = |other: &Outgoing| (&other.grain, other.id) == (&request.grain, request.id);
        if let Some(at) = self.requests.iter().position(is_it) {
            self.requests.remove(at);
            (self.background).retain(|_, (_, work)| !matches!(work, Background::Complete(other, ..) if is_it(other)));
            self.later(
                &request.grain,
                0,
                Background::Complete(request.clone(), result.into(), 0),
            );
        }
    }

    /// Drops the requests that a commit has removed.
    pub(crate) fn forget_requests(&mut self, grain: &GrainName, is_removed: impl Fn(FetchId) -> bool) {
        let is_gone = |it: &Outgoing| it.grain == *grain && is_removed(it.id);
        self.slot(grain).claimed.retain(|id| !is_removed(*id));
        if self.requests.iter().any(is_gone) {
            self.requests.retain(|it| !is_gone(it));
            (self.background).retain(|_, (_, work)| !matches!(work, Background::Complete(it, ..) if is_gone(it)));
        }
    }
}
