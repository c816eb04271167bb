//! Takes all requests to grains, from HTTP, guests' turns and other hosts.
//!
//! ```text
//!  HTTP   request  --.                        .--> local     the grain's mailbox on this host
//!  turns  call_all --+--> Envelope, forward --+
//!  hosts  peer_rpc --'                        '--> envelope  in its form between hosts, to the one that routing names
//! ```
//!
//! On a host alone every grain is here, and `forward` isn't used. While a call waits on another host, `deadlock`
//! looks for circles of calls that no host sees whole. Grains that `migrating` names are on their way to another
//! host: their calls wait a moment. A caller that takes an old answer gets one from this host's copy (`stale`), and a
//! query reads its grains where they are in memory (`in_place`). `graph` counts which grains call each other.
//! `read_cache` answers reads whose method allows old replies. `admission` refuses calls from outside when more come
//! than the host can do. `effects` carries messages and wake-ups. `call_times` and `waits` are for those who look on.
//! `images` carries snapshots and replacements of whole memories.
//!
//! **Not here:** finding a grain's host (`granary_protocol::routing`), a grain's mailbox (`activation`).

mod admission;
mod authorize;
mod call_times;
mod damaged;
mod deadlock;
mod effects;
mod envelope;
mod forward;
mod graph;
mod images;
mod in_place;
mod local;
mod migrating;
mod outage;
mod peer_rpc;
mod pipelined;
mod read_cache;
mod releases;
mod replica_health;
mod request;
mod scheduling_delay;
mod stale;
mod stateless;
mod upgrade_cycles;
mod waits;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use granary_core::admission::Settings;
use granary_core::api::CallFailure;
use granary_core::api::attempts::{Attempt, Attempts, Next};
use granary_core::api::pipelining::Ending;
use granary_core::id::{GrainId, GrainName, Lsn};
use granary_core::message::{Caller, Envelope, Reply};
use granary_core::system::Held;
use granary_core::time::Time;
use granary_grain::messages::releases::Release;
use granary_protocol::balance::CallGraph;
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::task::JoinSet;

pub use self::admission::{AdmissionControl, AdmittedCall};
pub use self::authorize::Authorization;
pub use self::call_times::CallCounts;
pub use self::call_times::CallTimes;
use self::deadlock::RemoteCalls;
use self::effects::Deliveries;
use self::images::HeldImages;
use self::local::Pending;
pub use self::migrating::{Migration, Migrations};
pub use self::pipelined::PipelinedCall;
use self::read_cache::{Lookup, Reads};
use self::releases::Releases;
pub use self::replica_health::{GetReplicaHealth, ReplicaHealth};
pub use self::request::{Deletion, Freshness, IdempotencyKey, Invocation};
use self::upgrade_cycles::Searches;
pub use self::waits::Wait;
use crate::activation::{CallRouter, Catalog, Delivery, Parts, Receipted, Replies};

/// Takes calls to grains.
#[derive(Debug)]
pub struct Calls {
    pub catalog: Arc<Catalog>,
    /// Bounds the calls from outside to what this host can do.
    pub admission_control: Arc<AdmissionControl>,
    pub call_times: Arc<CallTimes>,
    /// Grains that are on their way to other hosts.
    pub migrations: Migrations,
    /// Calls between this host and others that are waited for.
    remote_calls: RemoteCalls,
    deliveries: Deliveries,
    releases: Releases,
    searches: Searches,
    held_images: HeldImages,
    /// Which grains call each other.
    graph: Mutex<CallGraph>,
    /// Replies of reads whose method allows old ones.
    read_cache: Mutex<Reads>,
    /// Held for reading while a request is handed to a grain on a host alone, for writing while the host gets into a
    /// cluster.
    alone: RwLock<()>,
}

impl Calls {
    /// Takes calls to the grains of `catalog`. From now on calls of their turns come here, too.
    pub fn new(catalog: Arc<Catalog>, admission: Settings) -> Arc<Calls> {
        let graph = Mutex::new(CallGraph::new(catalog.parts.clock.time()));
        let calls = Arc::new(Calls {
            catalog,
            admission_control: Arc::new(AdmissionControl::new(admission)),
            call_times: Arc::new(CallTimes::new()),
            migrations: Migrations::default(),
            remote_calls: RemoteCalls::default(),
            deliveries: Deliveries::new(),
            releases: Releases::default(),
            searches: Searches::default(),
            held_images: HeldImages::default(),
            graph,
            read_cache: read_cache::new(),
            alone: RwLock::default(),
        });
        let weak: Weak<Calls> = Arc::downgrade(&calls);
        let router = calls.parts().call_router.set(weak);
        assert!(router.is_ok(), "a host has one door to its grains");
        calls
    }

    /// Brings a request to its grain, wherever that is, and waits for the reply. The turn goes on when this future is
    /// dropped.
    pub fn serve(&self, envelope: Envelope) -> impl Future<Output = Reply> {
        self.serve_in_order(envelope, None)
    }

    async fn serve_in_order(&self, envelope: Envelope, pipelined: Option<&PipelinedCall>) -> Reply {
        let miss = match self.look_up(&envelope, true).await {
            Lookup::Found(reply) => return reply,
            Lookup::Ask(miss) => miss,
        };
        // In one function, because each `async fn` on the way copies the envelope twice.
        let alone = self.stays_alone().await;
        let reply = if let Some(cluster) = self.parts().cluster() {
            Box::pin(self.outcome_anywhere(cluster, envelope, pipelined)).await
        } else {
            let attempts = Attempts::new(&envelope);
            let pending = self.deliver(envelope, Caller::Outside);
            drop(alone);
            if let Some(pipelined) = pipelined {
                pipelined.end(Ending::Done).await;
            }
            attempts.finish(self.reply_to(pending).await.0)
        };
        if let Some(miss) = miss {
            miss.keep(&reply);
        }
        reply
    }

    async fn reply_to(&self, pending: Result<Pending, CallFailure>) -> (Reply, Lsn) {
        match pending {
            Ok(pending) => pending.reply(self.parts().clock).await,
            Err(failure) => (Reply::refused(failure), Lsn(0)),
        }
    }

    /// Waits until no request is being handed to a grain as on a host alone, and holds further ones up.
    pub async fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.alone.write().await
    }

    /// Returns a guard that keeps this host alone; `None` when it's in a cluster. Waits while it gets into one.
    async fn stays_alone(&self) -> Option<RwLockReadGuard<'_, ()>> {
        if self.parts().cluster().is_some() {
            return None;
        }
        let alone = self.alone.read().await;
        self.parts().cluster().is_none().then_some(alone)
    }

    fn parts(&self) -> &Arc<Parts> {
        &self.catalog.parts
    }

    fn time_left(&self, deadline: Time) -> Duration {
        Duration::from_nanos(deadline.nanos_since(self.parts().clock.time()))
    }

    /// Makes a turn's calls on a host alone: all are on their way before the first reply is waited for.
    async fn call_here(&self, calls: Vec<Envelope>) -> Vec<(Reply, Lsn)> {
        let deliver = |call: Envelope, found| match found {
            Lookup::Found(reply) => Err(reply),
            Lookup::Ask(place) => {
                // A kept reply may go to callers outside, and a call of a type without state has no commit that could
                // wait. So such replies wait until all that they tell of is durable.
                let has_commits = call.caller.is_some_and(|caller| !caller.is_stateless_call());
                let caller = match place {
                    None if has_commits => Caller::Grain,
                    _ => Caller::Outside,
                };
                let attempts = Attempts::new(&call);
                let again = call.is_keyed_write().then(|| (call.clone(), caller));
                Ok((attempts, self.deliver(call, caller), again, place))
            }
        };
        let (is_alone, mut sent) = (calls.len() == 1, Vec::with_capacity(calls.len()));
        for call in calls {
            let found = self.look_up(&call, is_alone).await;
            sent.push(deliver(call, found));
        }
        let mut replies = Vec::with_capacity(sent.len());
        for sent in sent {
            replies.push(match sent {
                Ok((attempts, pending, again, place)) => {
                    let (reply, seen) = self.outcome_here(attempts, pending, again).await;
                    if let Some(miss) = place {
                        miss.keep(&reply);
                    }
                    (reply, seen)
                }
                Err(reply) => (reply, Lsn(0)),
            });
        }
        replies
    }

    /// Waits for the outcome of a turn's call on a standalone host. `again` is the call, if it can be retried.
    async fn outcome_here(
        &self,
        mut attempts: Attempts,
        mut pending: Result<Pending, CallFailure>,
        again: Option<(Envelope, Caller)>,
    ) -> (Reply, Lsn) {
        loop {
            let (reply, seen) = self.reply_to(pending).await;
            let Some((call, caller)) = &again else {
                return (attempts.finish(reply), seen);
            };
            match attempts.record(self.parts().clock.time(), Attempt::Replied(reply)) {
                Next::Done(reply) => return (reply, seen),
                Next::Retry(next, backoff) => {
                    attempts = next;
                    tokio::time::sleep(backoff).await;
                    pending = self.deliver(call.clone(), *caller);
                }
            }
        }
    }

    /// Makes a turn's calls in a cluster, where each may go to another host. Calls to one grain go one after the other,
    /// all others at once.
    async fn call_anywhere(self: &Arc<Self>, calls: Vec<Envelope>) -> Vec<(Reply, Lsn)> {
        let mut replies: Vec<Option<Reply>> = calls.iter().map(|_| None).collect();
        let mut by_grain: BTreeMap<GrainId, Vec<(usize, Envelope)>> = BTreeMap::new();
        for (at, call) in calls.into_iter().enumerate() {
            by_grain.entry(call.grain.id()).or_default().push((at, call));
        }
        let mut tasks = JoinSet::new();
        for calls in by_grain.into_values() {
            let door = self.clone();
            tasks.spawn(async move {
                let mut replies = Vec::with_capacity(calls.len());
                for (at, call) in calls {
                    replies.push((at, door.serve(call).await));
                }
                replies
            });
        }
        while let Some(Ok(some)) = tasks.join_next().await {
            for (at, reply) in some {
                replies[at] = Some(reply);
            }
        }
        let stopped = || Reply::refused(CallFailure::stopped());
        // Replies that were forwarded are committed: nothing waits for this host's log.
        let committed = |reply: Option<Reply>| (reply.unwrap_or_else(stopped), Lsn(0));
        replies.into_iter().map(committed).collect()
    }
}

impl CallRouter for Calls {
    fn ship(self: Arc<Self>, delivery: Delivery) -> Receipted {
        Box::pin(async move { self.send_batch(delivery).await })
    }

    fn release(self: Arc<Self>, sender: &GrainName, release: Release) {
        self.queue_release(sender, release);
    }

    fn check_held(self: Arc<Self>, grain: &GrainName, held: Held) {
        self.start_search(grain, held);
    }

    fn call_all(self: Arc<Self>, calls: Vec<Envelope>) -> Replies {
        Box::pin(async move {
            match self.parts().cluster() {
                None => self.call_here(calls).await,
                Some(_) => self.call_anywhere(calls).await,
            }
        })
    }
}
