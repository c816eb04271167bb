//! A host's part in a cluster, built around its other parts: begins it (`founding`), and answers other hosts.
//!
//! **Not here:** what the cluster does (`cluster`), what grains do in one (`activation`).

mod founding;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use granary_base::audit::{Audit, Entry};
use granary_cluster::{
    ClusterConfig, ClusterMember, Handle, HandlerFuture, Inbox, JoinFuture, MemberError, MemberSettings, Router,
    RpcHandler, RpcOutcome, Topic,
};
use granary_core::id::{HostId, Lsn};
use granary_http::{OwnerSocket, WaitingServer};
use granary_runtime::activation::{CommitWaiters, Parts};
use granary_services::Services;
use granary_storage::DurableSink;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::figures::CLUSTER_FIGURES;
use super::load::Load;
use super::revisions::Follower;
use crate::config::HostConfig;

/// Passes on up to where the log is durable: to the replies of a host alone, and to the cluster task, once there is
/// one.
pub(super) struct Sinks {
    pub(super) release: Arc<CommitWaiters>,
    pub(super) cluster: Arc<OnceLock<Handle>>,
}

impl DurableSink for Sinks {
    fn durable(&self, upto: Lsn) {
        DurableSink::durable(&*self.release, upto);
        if let Some(cluster) = self.cluster.get() {
            cluster.durable(upto);
        }
    }

    fn in_flight(&self) -> usize {
        // In a cluster a host's log has other hosts' commits, too: how many are on their way isn't known here.
        let is_alone = self.cluster.get().is_none();
        if is_alone {
            DurableSink::in_flight(&*self.release)
        } else {
            0
        }
    }
}

/// Least limit of the bytes of other hosts' messages, for each kind: enough for several calls with long arguments.
const MESSAGES_LEAST: u64 = 16 << 20;

/// Takes the network's address and gets this host's identity in its cluster. If that involves waiting, HTTP requests are
/// answered with the reason until [`Membership::begin`] returns.
pub(super) async fn open(
    config: &HostConfig,
    cluster: &ClusterConfig,
    parts: &Arc<Parts>,
    owner: &OwnerSocket,
    (handle, inbox): (Handle, Inbox),
) -> Result<ClusterMember, MemberError> {
    let load = Load::new(parts.clone());
    let settings = MemberSettings {
        data: config.data.clone(),
        config: cluster.clone(),
        storage: parts.store.local().clone(),
        clock: parts.clock,
        memory: (parts.budget.view().limit / 16).max(MESSAGES_LEAST),
        load_report: Box::new(move || load.report_load()),
    };
    let mut opening = Box::pin(ClusterMember::open(settings, handle, inbox));
    let mut reason = cluster.startup.watch();
    tokio::select! {
        biased;
        opened = &mut opening => return opened,
        _ = reason.changed() => {}
    }
    let server = WaitingServer::bind(config.listen, owner, config.http.tls.as_ref())
        .await
        .map_err(|error| {
            let error = format!("{}: {error}; choose another address with --listen", config.listen);
            MemberError::System("cannot listen for HTTP", std::io::Error::other(error))
        })?;
    tokio::spawn(server.serve(reason));
    let opened = opening.await;
    if opened.is_err() {
        cluster.startup.finish().await;
    }
    opened
}

/// Joins the host's parts to its cluster: answers other hosts, and founds the cluster when the first one joins.
pub(super) struct Membership {
    services: Arc<Services>,
    member: Arc<ClusterMember>,
    audit: Arc<Audit>,
    handle: Handle,
    /// Keeps up with what other hosts deploy, once this host takes part.
    follower: OnceLock<Arc<Follower>>,
    /// Set once this host takes part.
    router: OnceLock<Router>,
    tasks: Mutex<JoinSet<()>>,
    this: Weak<Membership>,
}

impl Membership {
    /// Returns a membership that answers nobody yet.
    pub(super) fn new(
        services: &Arc<Services>,
        member: &Arc<ClusterMember>,
        handle: Handle,
        audit: &Arc<Audit>,
    ) -> Arc<Membership> {
        let watched = member.clone();
        let metrics = &services.calls.catalog.parts.metrics;
        metrics.watch(&CLUSTER_FIGURES, move || watched.counts());
        Arc::new_cyclic(|this| Membership {
            services: services.clone(),
            member: member.clone(),
            audit: audit.clone(),
            handle,
            follower: OnceLock::new(),
            router: OnceLock::new(),
            tasks: Mutex::default(),
            this: this.clone(),
        })
    }

    /// Collects the handlers of all RPCs.
    fn router(&self, follower: &Arc<Follower>) -> Router {
        let mut router = Router::default();
        let calls = (self.services.calls.clone(), self.handle.clone());
        router.add_topic(Topic::Grains, calls, |(calls, cluster), from, request| async move {
            calls.handle_rpc(&cluster, from, request).await
        });
        follower.register(&mut router);
        self.member.register(&mut router);
        self.services.configs.register(&mut router);
        self.services.register(&mut router);
        router
    }

    /// Writes into the audit log that a host joins. When that fails, the host isn't let in.
    async fn write_down(&self, host: HostId, from: SocketAddr) -> Result<(), String> {
        let audit = self.audit.clone();
        let write = move || {
            audit.write(&Entry {
                request_id: None,
                by: format!("host {host}"),
                from: from.ip().to_canonical().to_string(),
                act: "join",
                about: Value::Null,
                outcome: "done",
            })
        };
        let written = tokio::task::spawn_blocking(write)
            .await
            .map_err(|error| error.to_string())?;
        written.map_err(|error| format!("cannot write the audit log: {error}"))
    }

    /// Ends the tasks that keep up with other hosts.
    pub(super) async fn stop(&self) {
        self.tasks.lock().await.shutdown().await;
    }
}

impl RpcHandler for Membership {
    fn answer(&self, from: HostId, question: Bytes) -> HandlerFuture {
        match self.router.get() {
            Some(router) => router.handle(from, question),
            None => Box::pin(std::future::ready(RpcOutcome::NotTaken)),
        }
    }

    fn joins(&self, host: HostId, from: SocketAddr) -> JoinFuture {
        let membership = self.this.upgrade();
        Box::pin(async move {
            let membership = membership.ok_or("the host is shutting down")?;
            membership.found().await?;
            let configs = &membership.services.configs;
            configs.seed().await.map_err(|failure| failure.detail)?;
            membership.write_down(host, from).await
        })
    }
}
