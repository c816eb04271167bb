//! Sends grains' HTTP requests and runs their callbacks. The protocol is in core's `system/fetches.rs`.
//!
//! Each request that a wake-up lists gets one task on the waking host, until the request is gone. If another host is
//! sending it, the task watches that host instead of the grain, which can therefore stay out of memory.
//!
//! **Not here:** HTTP itself and the limits that requests share (`granary_outgoing`), and whether another host still
//! holds a claim (`crate::claims`).

mod formats;
mod relay;
mod sender;
mod waiting;

use std::sync::Arc;
use std::time::Duration;

use granary_base::clock::wall_millis;
use granary_base::spans::Spans;
use granary_core::api::CallFailure;
use granary_core::backoff::Backoff;
use granary_core::id::GrainName;
use granary_core::system::{Agenda, Claim, ClaimFetch, Claimed, CompleteFetch, FetchId, PendingFetch, SystemWork};
use granary_outgoing::{Client, NotAdmitted, Origin, Owner, PendingRequest};
use granary_runtime::activation::{GrainStore, Hub};
use granary_runtime::type_config::TypeConfigs;
use tokio::sync::{Notify, RwLock, watch};

use self::sender::{Callback, Sender};
use self::waiting::WaitingResponses;
use crate::claims::Claims;
use crate::local_host::LocalHost;

const LONGEST_RETRY: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), LONGEST_RETRY);
/// The pause after a grain could not be asked about a request.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a response may go on being published after a cancellation that committed on another host.
const STREAM_CHECK: Duration = Duration::from_secs(1);

/// This host's part in outgoing requests.
#[derive(Debug)]
pub(crate) struct FetchService {
    host: Arc<LocalHost>,
    store: GrainStore,
    configs: Arc<TypeConfigs>,
    outgoing: Arc<Client>,
    hub: Arc<Hub>,
    spans: Arc<Spans>,
    claims: Arc<Claims>,
    waiting: WaitingResponses,
    /// Set once a planned stop lets no further attempt begin.
    is_stopping: watch::Sender<bool>,
    /// Each request shares this until it has ended, or has noticed that.
    running: RwLock<()>,
}

/// One request that this host has taken charge of.
struct Task {
    service: Arc<FetchService>,
    grain: GrainName,
    id: FetchId,
    owner: Owner,
    entry: PendingRequest,
    /// Notified for each chunk of a streamed response.
    published: Notify,
}

impl FetchService {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        store: &GrainStore,
        configs: &Arc<TypeConfigs>,
        outgoing: &Arc<Client>,
        hub: &Arc<Hub>,
        spans: &Arc<Spans>,
        claims: &Arc<Claims>,
    ) -> Arc<FetchService> {
        Arc::new(FetchService {
            host: host.clone(),
            store: store.clone(),
            configs: configs.clone(),
            outgoing: outgoing.clone(),
            hub: hub.clone(),
            spans: spans.clone(),
            claims: claims.clone(),
            waiting: WaitingResponses::default(),
            is_stopping: watch::Sender::new(false),
            running: RwLock::new(()),
        })
    }

    /// Begins no more attempts, and gives those under way this long to commit their responses.
    pub(crate) async fn finish(&self, grace: Duration) {
        self.is_stopping.send_replace(true);
        if let requests @ 1.. = self.host.metrics.outgoing_active.get() {
            tracing::info!(requests, "waiting for outgoing requests before stopping");
        }
        if tokio::time::timeout(grace, self.running.write()).await.is_err() {
            let requests = self.host.metrics.outgoing_active.get();
            tracing::warn!(
                requests,
                "--stop-grace has passed: the outgoing requests that are left end as in a crash"
            );
        }
    }

    /// Abandons a wait when the host begins to stop.
    async fn unless_stopping<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        let mut is_stopping = self.is_stopping.subscribe();
        tokio::select! {
            biased;
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => None,
            value = wait => Some(value),
        }
    }

    /// Takes charge of the requests that a wake-up has listed. Those that find no room stay in their grain until later.
    pub(crate) fn start(self: &Arc<Self>, grain: &GrainName, fetches: Vec<PendingFetch>) {
        let (grain_id, mut is_full) = (grain.id(), false);
        for PendingFetch { id, origin, claim } in fetches {
            let origin = Origin::parse(&origin);
            let origin = origin.inspect_err(|why| tracing::error!(%grain, why, "a stored request is invalid"));
            let Ok(origin) = origin else { continue };
            let owner = Owner {
                origin,
                grain: grain_id,
            };
            match self.outgoing.pending().admit(&owner, id) {
                Ok(entry) => {
                    let task = Task {
                        service: self.clone(),
                        grain: grain.clone(),
                        id,
                        owner,
                        entry,
                        published: Notify::new(),
                    };
                    tokio::spawn(task.run(claim));
                }
                Err(NotAdmitted::Duplicate) => {}
                Err(NotAdmitted::Full) => is_full = true,
            }
        }
        if is_full {
            let later = Agenda::at(wall_millis() + LONGEST_RETRY.as_millis() as u64);
            self.store.local().due().hint(grain, later);
        }
    }
}

impl Task {
    /// Ends when the request is gone or the host stops. `holder` is the request's latest claim.
    async fn run(self, holder: Option<Claim>) {
        let Some(_running) = self.service.unless_stopping(self.service.running.read()).await else {
            return;
        };
        let pending = &self.service.host.metrics.outgoing_pending;
        pending.inc();
        let mut sender = Sender::new(&self);
        let callback = tokio::select! {
            // Dropping an attempt closes its connection.
            () = self.until_cancelled() => None,
            callback = sender.run(holder) => callback,
        };
        if let Some(callback) = callback {
            Box::pin(self.complete(callback)).await;
        }
        pending.dec();
    }

    /// Asks the grain only when there is a reason to, because a request that is just slow must not keep it in memory.
    async fn until_cancelled(&self) {
        loop {
            let has_streamed = async {
                self.published.notified().await;
                tokio::time::sleep(STREAM_CHECK).await;
            };
            tokio::select! {
                () = self.entry.until_removed() => {}
                () = has_streamed => {}
            }
            loop {
                match Box::pin(self.probe()).await {
                    Ok(Claimed::Gone) => return,
                    Ok(_) => break,
                    // No reason to stop, since the request is probably still wanted.
                    Err(failure) => {
                        tracing::debug!(grain = %self.grain, %failure, "cannot check a request; will retry")
                    }
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Nobody holds this claim, so asking to replace it commits nothing, and the reply does not carry the request.
    async fn probe(&self) -> Result<Claimed, CallFailure> {
        let claim = Claim {
            host: self.service.host.id,
            nonce: 0,
        };
        let (id, replaces) = (self.id, Some(claim));
        self.claim(ClaimFetch { id, claim, replaces }).await
    }

    async fn claim(&self, request: ClaimFetch) -> Result<Claimed, CallFailure> {
        let calls = &self.service.host.calls;
        if calls.has_stopped_effects() {
            return Err(CallFailure::stopped());
        }
        calls.system(&self.grain, SystemWork::ClaimFetch(request)).await
    }

    /// Retries until the callback has run or has become a dead letter.
    async fn complete(&self, (mut callback, mut memory): Callback) {
        let (calls, grain, mut backoff) = (&self.service.host.calls, &self.grain, BACKOFF);
        let mut waiting = None;
        while !calls.has_stopped_effects() {
            let complete = CompleteFetch {
                id: self.id,
                callback: callback.clone(),
            };
            match calls.system(grain, SystemWork::CompleteFetch(complete)).await {
                Ok(true) => return,
                // Retries may last for days, and other responses need the memory. A failed probe is repeated here.
                Ok(false) if memory.is_some() => {
                    if let Ok(Claimed::Stored(stored)) = self.probe().await {
                        (callback, memory) = (stored, None);
                    }
                }
                Ok(false) => {}
                Err(failure) => tracing::debug!(%grain, %failure, "cannot run a request's callback; will retry"),
            }
            let count = || self.service.waiting.add(self.owner.grain, callback.args.len());
            waiting = memory.as_ref().map(|_| waiting.unwrap_or_else(count));
            let pause = tokio::time::sleep(backoff.advance());
            match memory {
                // Only this host has the response, so a planned stop waits for it.
                Some(_) => pause.await,
                None if self.service.unless_stopping(pause).await.is_none() => return,
                None => {}
            }
        }
    }
}
