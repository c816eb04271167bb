//! What a host does about a damaged grain that no replica repairs. It stores the grain again if it is in memory, and an
//! operator can delete or overwrite it.

use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::Handle;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, RequestId};
use granary_core::message::{Envelope, MemoryWork, Reply, Work};

use super::Calls;
use super::replica_health::Loss;
use crate::activation::Damage;

/// How long a rewrite may wait for the grain's turns, and the pause after the host had no room for it.
const REWRITE_TIMEOUT: Duration = Duration::from_secs(60);
const REWRITE_PAUSE: Duration = Duration::from_secs(1);

/// How often a request is repeated while the grain's activation ends, and the pause before each repeat.
const REPEATS: usize = 40;
const PAUSE: Duration = Duration::from_millis(25);

impl Calls {
    /// Rewrites grains as their damage is found. In a cluster, a replica may be faster.
    pub fn rewrite_damaged(self: &Arc<Self>) -> impl Future<Output = ()> + Send + use<> {
        // Storage bounds the number of damaged grains.
        let (again, mut damaged) = tokio::sync::mpsc::unbounded_channel();
        let (found, this) = (again.clone(), self.clone());
        self.parts().storage.damage().listen(move |grain, is_damaged| {
            if is_damaged {
                // The receiver is gone only while the host stops.
                let _ = found.send(grain.clone());
            }
        });
        async move {
            while let Some(grain) = damaged.recv().await {
                if this.rewrite(&grain).await {
                    tokio::time::sleep(REWRITE_PAUSE).await;
                    again.send(grain).expect("the receiver is here");
                }
            }
        }
    }

    /// Returns whether another attempt is needed.
    async fn rewrite(&self, grain: &GrainName) -> bool {
        let parts = self.parts();
        // After a planned restart, a grain's memory is not in the catalog until its next request.
        let may_be_here = self.catalog.find(grain.id()).is_some() || parts.handed_over.len() > 0;
        if !may_be_here || !parts.storage.damage().has(grain) {
            return false;
        }
        let work = Work::Memory(Arc::new(MemoryWork::Rewrite));
        let envelope = self.envelope(RequestId([0; 16]), grain.clone(), work, None, REWRITE_TIMEOUT);
        match self.serve_on_this_host(envelope).await.result {
            // A deleted grain has no memory to store. Once it has left, it fails like any other damaged grain.
            Ok(stored) if stored.is_empty() && parts.storage.damage().has(grain) => {
                self.catalog.find(grain.id()).inspect(|driver| driver.evict());
                true
            }
            Ok(_) => parts.cluster().is_some() && !parts.store.wait_for_repair(grain).await,
            Err(failure) => {
                tracing::warn!(%grain, %failure, "cannot rewrite a damaged grain from memory");
                failure.code.is_retryable()
            }
        }
    }

    /// Serves a request that does not depend on the grain's state. If that is damaged, it is discarded first.
    #[boxed]
    pub async fn serve_discarding(&self, envelope: Envelope) -> Reply {
        let mut reply = self.serve_damaged(envelope.clone()).await;
        for _ in 0..REPEATS {
            match &reply.result {
                Err(failure) if Damage::of(failure, &envelope.grain) == Some(Damage::HalfDiscarded) => {}
                _ => break,
            }
            reply = match Box::pin(self.resume_discard(&envelope)).await {
                Ok(()) => self.serve(envelope.clone()).await,
                Err(failure) => return Reply::refused(failure),
            };
        }
        reply
    }

    /// Tries to finish a discard that was interrupted after it had stored its placeholder.
    async fn resume_discard(&self, envelope: &Envelope) -> Result<(), CallFailure> {
        let (envelope, damage) = (self.with_image(envelope).await?, self.parts().storage.damage());
        self.catalog.find(envelope.grain.id()).inspect(|driver| driver.evict());
        tokio::time::sleep(PAUSE).await;
        damage.resume_discard(&envelope.grain, envelope.work.clone());
        let reply = self.serve_on_this_host(envelope.clone()).await;
        match (damage.take_resumed(&envelope.grain), reply.result) {
            (None, Err(failure)) if failure.code != Code::Moved => Err(failure),
            _ => Ok(()),
        }
    }

    /// Serves a request without routing it.
    async fn serve_on_this_host(&self, envelope: Envelope) -> Reply {
        match self.parts().cluster() {
            Some(cluster) => self.serve_here(cluster, &envelope, None).await,
            None => self.serve(envelope).await,
        }
    }

    /// The request as an activation on this host needs it: with its image, and not only a claim to one.
    async fn with_image(&self, envelope: &Envelope) -> Result<Envelope, CallFailure> {
        let mut envelope = envelope.clone();
        if let Work::Memory(work) = &envelope.work
            && let MemoryWork::Replace { image, overwrites } = MemoryWork::clone(work)
        {
            let image = self.redeem(image).await?;
            envelope.work = Work::Memory(Arc::new(MemoryWork::Replace { image, overwrites }));
        }
        Ok(envelope)
    }

    async fn serve_damaged(&self, envelope: Envelope) -> Reply {
        if let Some(cluster) = self.parts().cluster() {
            return match Box::pin(self.discard_here(cluster, &envelope)).await {
                Ok(()) => self.serve(envelope).await,
                Err(failure) => Reply::refused(failure),
            };
        }
        let mut reply = self.serve(envelope.clone()).await;
        for _ in 0..REPEATS {
            let (parts, grain) = (self.parts(), &envelope.grain);
            let is_unreadable = reply
                .result
                .as_ref()
                .is_err_and(|failure| Damage::of(failure, grain) == Some(parts.store.damage_of(grain)));
            if !is_unreadable || !parts.storage.damage().condemn(grain, envelope.work.clone()) {
                return reply;
            }
            self.catalog.find(grain.id()).inspect(|driver| driver.evict());
            tokio::time::sleep(PAUSE).await;
            reply = self.serve(envelope.clone()).await;
        }
        // The request has failed, so no later call may discard the state.
        self.parts().storage.damage().take_condemned(&envelope.grain);
        reply
    }

    /// Discards the grain's state if no host has a good replica. That needs an activation on this host,
    /// wherever routing would place one.
    async fn discard_here(&self, cluster: &Handle, envelope: &Envelope) -> Result<(), CallFailure> {
        let (parts, grain) = (self.parts(), &envelope.grain);
        let damage = parts.storage.damage();
        let refusal = |why| {
            Err(CallFailure::before(
                Code::Internal,
                format!("all replicas of {grain} are damaged: {why}"),
            ))
        };
        match (self.loss_of(grain).await, &envelope.work) {
            (Loss::Total, _) => {}
            (Loss::NewestOn(host), _) => {
                return refusal(format!("send the command to host {host}, which has the newest"));
            }
            // Its commit would lie over the damaged state. A deletion clears that.
            (Loss::InMemory(host), Work::Memory(_)) => {
                return refusal(format!(
                    "host {host} still has it in memory, so export it, and delete it first"
                ));
            }
            (Loss::None | Loss::InMemory(_), _) => return Ok(()),
        }
        let envelope = self.with_image(envelope).await?;
        for _ in 0..REPEATS {
            if !damage.condemn(grain, envelope.work.clone()) {
                return Ok(());
            }
            let result = self.serve_here(cluster, &envelope, None).await.result;
            // If the order is still there, the request has met an activation that had begun before it.
            match (damage.take_condemned(grain), result) {
                (None, Err(failure)) if failure.code != Code::Moved => return Err(failure),
                (None, _) => return Ok(()),
                // That one has applied the request to its memory, and its commit lies over the damaged state.
                (Some(_), Ok(_)) => _ = self.catalog.find(grain.id()).inspect(|driver| driver.evict()),
                (Some(_), Err(failure)) if !failure.code.is_retryable() && failure.code != Code::Internal => {
                    return Err(failure);
                }
                (Some(_), Err(_)) => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(CallFailure::before(Code::Overloaded, "the damaged grain is busy: retry").in_doubt())
    }
}
