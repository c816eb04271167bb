//! Reads a grain for a query by an ordinary call, when no cheaper way is sure to give the same value.

use std::time::Duration;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::backoff::Backoff;
use granary_core::id::{GrainName, RequestId};
use granary_core::message::Work;
use granary_core::time::Time;

use super::QueryService;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

impl QueryService {
    /// Calls a read method, and repeats the call until `ends` while it fails for a passing reason. `None` when the grain
    /// does not exist.
    pub(super) async fn call_for_query(
        &self,
        id: RequestId,
        grain: &GrainName,
        work: &Work,
        ends: Time,
    ) -> Result<Option<Vec<u8>>, CallFailure> {
        let left = || Duration::from_nanos(ends.nanos_since(self.host.now()));
        let was_here = self.host.catalog.find(grain.id()).is_some();
        let mut backoff = BACKOFF;
        let outcome = loop {
            let pause = backoff.advance();
            let attempt = tokio::time::timeout(left(), self.call_once(id, grain, work, left())).await;
            match attempt.unwrap_or_else(|_| Err(CallFailure::deadline(Committed::No))) {
                Err(failure) if failure.code.is_retryable() && failure.code != Code::Deadline && pause < left() => {
                    tokio::time::sleep(pause).await;
                }
                outcome => break outcome,
            }
        };
        if let Some(driver) = self.host.catalog.find(grain.id()).filter(|_| !was_here) {
            // The grain must not take the place of one that clients call.
            driver.evict();
        }
        outcome
    }

    async fn call_once(
        &self,
        id: RequestId,
        grain: &GrainName,
        work: &Work,
        timeout: Duration,
    ) -> Result<Option<Vec<u8>>, CallFailure> {
        let envelope = self.host.calls.envelope(id, grain.clone(), work.clone(), None, timeout);
        let reply = self.host.calls.serve(envelope).await;
        if reply.result.as_ref().is_err_and(|failure| failure.code.is_retryable()) {
            return reply.result.map(Some);
        }
        // A deleted grain answers a call like a new one, and a replica that missed the deletion still lists it. Only
        // the activation knows: the storage of its host may be behind as well.
        let status = self.inspect.owner_status(grain).await?;
        match (status.resident && status.seq >= reply.seq, status.exists) {
            (true, false) => Ok(None),
            (false, _) if reply.result.is_ok() => Err(CallFailure::moved()),
            _ => reply.result.map(Some),
        }
    }
}
