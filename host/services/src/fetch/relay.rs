//! Passes a response on while it arrives: as chunks to a topic's subscribers, or in parts to a task.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::backoff::Backoff;
use granary_core::system::{self, ClaimFetch, PartReceipt, Publication, SystemWork};
use granary_grain::events::stream::Notice;
use granary_outgoing::{Chunk, Part, Receiver, Request};
use tokio::time::timeout;

use super::Task;
use super::formats::{chunk_event, part_value};

/// The pauses while a task has not asked for the next part. Most do so in the step that gets the previous one.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(4), Duration::from_secs(1));
/// The longest that the delivery of a part delays its grain's wake-ups.
const MUTE_LIMIT: Duration = Duration::from_millis(50);

/// The receiver of one attempt's response.
pub(super) struct Relay<'a> {
    task: &'a Task,
    claim: ClaimFetch,
    topic: Arc<str>,
    attempt: u32,
    chunks: u64,
    next_part: u32,
}

impl<'a> Relay<'a> {
    pub(super) fn new(task: &'a Task, claim: ClaimFetch, request: &Request, attempt: u32) -> Relay<'a> {
        Relay {
            task,
            claim,
            topic: request.stream_to().unwrap_or_default().into(),
            attempt,
            chunks: 0,
            next_part: 0,
        }
    }

    /// A part's commit makes its task due, and the same request then runs the step. A wake-up would find nothing to do.
    async fn deliver(&self, part: system::Part) -> Result<PartReceipt, CallFailure> {
        let (service, grain) = (&self.task.service, &self.task.grain);
        let mut delivery = std::pin::pin!(service.host.calls.system(grain, SystemWork::Part(part)));
        let muted = service.store.local().due().mute(grain);
        let quick = timeout(MUTE_LIMIT, &mut delivery).await;
        drop(muted);
        match quick {
            Ok(receipt) => receipt,
            Err(_) => delivery.await,
        }
    }
}

impl Receiver for Relay<'_> {
    fn chunk(&mut self, chunk: Chunk) {
        let event = chunk_event(self.claim, (self.attempt, self.chunks), chunk);
        let publication = Publication {
            ephemeral: vec![(self.topic.clone(), event)],
            ..Publication::default()
        };
        self.chunks += 1;
        // The hosts that follow a grain do so at all its replicas, of which this host is one.
        let hub = &self.task.service.hub;
        hub.notify(self.task.owner.grain, &Notice::Published(Arc::new(publication)));
        self.task.published.notify_one();
    }

    async fn part(&mut self, part: Part) -> bool {
        let (ClaimFetch { id, claim, .. }, value) = (self.claim, part_value(self.claim.id, &part));
        let part = system::Part {
            id,
            claim,
            index: self.next_part,
            value,
        };
        self.next_part = part.next_index();
        let (calls, grain, mut backoff) = (&self.task.service.host.calls, &self.task.grain, BACKOFF);
        while !calls.has_stopped_effects() {
            match self.deliver(part.clone()).await {
                Ok(PartReceipt::Taken) => return true,
                Ok(PartReceipt::Unwanted) => return false,
                Ok(PartReceipt::NotYet) => {}
                Err(failure) => tracing::debug!(%grain, %failure, "cannot deliver a part of a response; will retry"),
            }
            tokio::time::sleep(backoff.advance()).await;
        }
        // A host that stops runs no callback, so the request stays for the next claim.
        false
    }
}
