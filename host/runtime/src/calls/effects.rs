//! Requests about effects: batches of messages, wake-ups, and messages from clients.
//!
//! They take the same route to their grain as calls do. **Not here:** their rules (`granary_core::system`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use granary_base::boxed;
use granary_base::fair_permits::FairPermits;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType, RequestId};
use granary_core::message::{Reply, Work};
use granary_core::system::{Encoding, Receipt, SystemWork};
use granary_grain::messages::functions::{fingerprint, post};

use super::replica_health::Loss;
use super::{Calls, Invocation};
use crate::activation::Delivery;

/// Batches in flight from this host. Leaves half of a peer's 1,024 concurrent requests to calls. One method of one type
/// gets at most half of them, so that its turns cannot overflow the mailbox of a grain that they all call.
const BATCHES: usize = 512;
/// Retries in flight. They have their own limit, so that unreachable targets do not delay the others.
const RETRIES: usize = 128;
/// How long a system request may take. A receiver keeps what it has committed by then.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// Shared among the methods of types, and then among targets. Turns of one method tend to wait for the same thing.
type Permits = FairPermits<(GrainType, Option<Arc<str>>), GrainName>;

/// Bounds the batches that this host sends.
#[derive(Debug)]
pub(super) struct Deliveries {
    batches: Permits,
    retries: Permits,
    is_stopped: AtomicBool,
}

impl Deliveries {
    pub(super) fn new() -> Deliveries {
        Deliveries {
            batches: Permits::new(BATCHES),
            retries: Permits::new(RETRIES),
            is_stopped: AtomicBool::new(false),
        }
    }
}

impl Calls {
    /// Stores a client's message for delivery after `delay`. Replies once it is durable.
    #[boxed]
    pub async fn post(&self, call: Invocation, delay: Duration) -> Reply {
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        let prepare = || {
            let receiver = self.parts().modules.revisions(&call.grain.kind)?.current();
            let (message, trace) = ((&*call.method, &call.args[..]), (call.id, call.span));
            let work = post(&receiver, &call.grain, &call.identity, message, trace, delay_ms)?;
            let once = (call.idempotency.as_ref())
                .map(|key| key.once(&call.grain, fingerprint(&receiver.contract, message, delay_ms)));
            Ok(self.envelope(call.id, call.grain.clone(), work, once, call.timeout))
        };
        match prepare() {
            Ok(envelope) => self.serve(envelope).await,
            Err(failure) => Reply::refused(failure),
        }
    }

    /// Starts no more deliveries or wake-ups, so that the host's grains come to rest. Committed messages and schedules
    /// continue on another host or after the restart.
    pub fn stop_effects(&self) {
        self.deliveries.is_stopped.store(true, Ordering::Relaxed);
        self.parts().hub.hurry();
    }

    pub fn has_stopped_effects(&self) -> bool {
        self.deliveries.is_stopped.load(Ordering::Relaxed)
    }

    /// Makes a system request and returns the encoded reply.
    #[boxed]
    pub async fn system_request(&self, grain: &GrainName, work: SystemWork) -> Result<Vec<u8>, CallFailure> {
        let work = Work::System(Arc::new(work));
        let envelope = self.envelope(RequestId([0; 16]), grain.clone(), work, None, TIMEOUT);
        self.serve(envelope).await.result
    }

    /// Makes a system request whose reply is a `T`.
    pub async fn system<T: Encoding>(&self, grain: &GrainName, work: SystemWork) -> Result<T, CallFailure> {
        decode(grain, &self.system_request(grain, work).await?)
    }

    /// Like [`Calls::system`] for a request that only looks. A grain that was activated here just for it leaves again.
    pub async fn peek<T: Encoding>(&self, grain: &GrainName, work: SystemWork) -> Result<T, CallFailure> {
        decode(grain, &self.peek_request(grain, work).await?)
    }

    /// The same with the encoded reply.
    #[boxed]
    pub async fn peek_request(&self, grain: &GrainName, work: SystemWork) -> Result<Vec<u8>, CallFailure> {
        let was_here = self.catalog.find(grain.id()).is_some();
        // Another host would wait for this one's replica until the timeout.
        if !was_here && matches!(self.loss_of(grain).await, Loss::Total | Loss::NewestOn(_)) {
            return Err(self.parts().store.damaged(grain));
        }
        let reply = self.system_request(grain, work).await;
        self.evict_unless(was_here, grain);
        reply
    }

    /// Evicts a grain that was activated for one request. A sweep or an export touches many grains once, and must not
    /// displace those that are being called.
    pub(super) fn evict_unless(&self, was_here: bool, grain: &GrainName) {
        if let Some(driver) = self.catalog.find(grain.id()).filter(|_| !was_here) {
            driver.evict();
        }
    }

    pub(super) async fn send_batch(&self, delivery: Delivery) -> Option<Receipt> {
        let Delivery {
            shipment,
            sender,
            ballot,
            seq,
        } = delivery;
        let (metrics, is_retry) = (&self.parts().metrics, shipment.backoff_ms > 0);
        let limit = match is_retry {
            true => &self.deliveries.retries,
            false => &self.deliveries.batches,
        };
        let method = (shipment.target.kind.clone(), shipment.method().cloned());
        let _permit = limit.acquire(&method, &shipment.target, 1).await;
        if self.has_stopped_effects() {
            return None;
        }
        let stateless = self.stateless_callee(&shipment.target);
        // A host that was frozen may hold messages that the grain's new host has delivered long ago.
        let has_no_mark = shipment.ticket.is_some() || stateless.is_some();
        if let Some(cluster) = self.parts().cluster().filter(|_| has_no_mark) {
            let is_owner = tokio::time::timeout(TIMEOUT, cluster.read(sender.id(), ballot, seq)).await;
            is_owner.ok().filter(|is_owner| *is_owner)?;
        }
        metrics.message_batches.inc();
        metrics.message_retries.inc_by(is_retry.into());
        let (target, batch) = (shipment.target.clone(), shipment.into_batch(sender));
        let receipt = match stateless.filter(|_| batch.first_call().is_some()) {
            Some(callee) => Box::pin(self.call_stateless(&callee, batch)).await,
            None => self.system(&target, SystemWork::Deliver(batch)).await,
        };
        let failed = |failure: &CallFailure| tracing::debug!(%target, %failure, "cannot deliver messages; will retry");
        receipt.inspect_err(failed).ok()
    }
}

fn decode<T: Encoding>(grain: &GrainName, reply: &[u8]) -> Result<T, CallFailure> {
    T::from_bytes(reply)
        .map_err(|error| CallFailure::before(Code::Internal, format!("invalid reply from {grain}: {error}")))
}
