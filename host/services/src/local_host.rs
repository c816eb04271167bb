//! What services share: this host's identity, clock, metrics and calls, and the usual ways to reach other hosts.
//!
//! **Not here:** storage, modules and other parts, which a service gets in its constructor if it uses them.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use granary_base::clock::Clock;
use granary_base::telemetry::Metrics;
use granary_base::threads::Background;
use granary_cluster::{ClusterMember, Handle, Handler, Route, Rpc, RpcError, RpcResult};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, HostId};
use granary_core::time::Time;
use granary_protocol::routing::{ForwardState, HOPS_MOST};
use granary_runtime::activation::{Catalog, unavailable};
use granary_runtime::calls::Calls;
use granary_storage::StorageError;

/// How long another host may take to respond, unless an RPC has its own timeout.
pub(crate) const RPC_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a grain's owner is looked up again.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct LocalHost {
    pub(crate) id: HostId,
    pub(crate) calls: Arc<Calls>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<Metrics>,
    /// Set once this host is in a cluster.
    pub(crate) cluster: Arc<OnceLock<Handle>>,
    /// `None` if no other host may join.
    pub(crate) member: Option<Arc<ClusterMember>>,
    /// Low-priority threads, for work that must not delay calls.
    pub(crate) background: Background,
}

impl LocalHost {
    pub(crate) fn now(&self) -> Time {
        self.clock.time()
    }

    /// The cluster, once this host is in one.
    pub(crate) fn cluster(&self) -> Option<&Handle> {
        self.cluster.get()
    }

    /// Fails while no grain can be served here; see [`Handle::check_available`].
    pub(crate) fn check_available(&self) -> Result<(), CallFailure> {
        self.cluster().map_or(Ok(()), Handle::check_available)
    }

    pub(crate) fn member(&self) -> Result<&Arc<ClusterMember>, CallFailure> {
        self.member.as_ref().ok_or_else(alone)
    }

    /// The other members: those that appear alive, and those that do not.
    pub(crate) fn peers(&self) -> (BTreeSet<HostId>, BTreeSet<HostId>) {
        let Some(cluster) = self.cluster() else {
            return Default::default();
        };
        let (members, alive) = (cluster.members().into_iter(), cluster.others());
        members
            .filter(|host| *host != self.id)
            .partition(|host| alive.contains(host))
    }

    /// The host that owns a grain, unless it is this one. It may be a cached guess, which that host redirects.
    pub(crate) async fn owner(&self, grain: &GrainName) -> Option<HostId> {
        self.route(grain, ForwardState::default()).await
    }

    /// Redirects a request about a grain to its owner, unless that is this host.
    pub(crate) async fn redirect(&self, grain: &GrainName) -> Result<(), RpcError> {
        // Like the last hop of a call, this asks the directory. Hosts' caches can point at each other, and only calls
        // correct them.
        let last_hop = ForwardState {
            hops: HOPS_MOST - 1,
            ..ForwardState::default()
        };
        let owner = self.route(grain, last_hop).await;
        owner.map_or(Ok(()), |host| Err(RpcError::Redirect(host)))
    }

    async fn route(&self, grain: &GrainName, forward_state: ForwardState) -> Option<HostId> {
        let cluster = self.cluster().filter(|_| self.catalog.find(grain.id()).is_none())?;
        let policy = self.calls.placement(&grain.kind);
        let route = cluster.route(grain.id(), policy, None, forward_state);
        match tokio::time::timeout(RPC_TIMEOUT, route).await {
            Ok(Route::There(host, _)) => Some(host),
            _ => None,
        }
    }

    /// Sends an idempotent request to a host. If that is this one, `service` handles it directly.
    pub(crate) async fn request<R: Rpc>(
        &self,
        service: &Arc<impl Handler<R>>,
        to: HostId,
        request: R,
        timeout: Duration,
    ) -> RpcResult<R> {
        match self.cluster().filter(|_| to != self.id) {
            Some(cluster) => cluster.request(to, &request, timeout).await,
            None => service.handle(self.id, request).await,
        }
    }

    /// Sends a request to a grain's owner, and to the next one if that host stops meanwhile. Returns `None` if this host
    /// is the owner.
    pub(crate) async fn request_owner<R: Rpc>(
        &self,
        grain: &GrainName,
        request: R,
    ) -> Result<Option<R::Response>, CallFailure> {
        let deadline = Instant::now() + RPC_TIMEOUT;
        while let Some((cluster, host)) = self.cluster().zip(self.owner(grain).await) {
            match cluster.request(host, &request, RPC_TIMEOUT).await {
                Ok(response) => return Ok(Some(response)),
                Err(RpcError::Refused(failure)) => return Err(failure),
                Err(_) if Instant::now() >= deadline => return Err(silent(host)),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
        Ok(None)
    }

    /// Sends a request to every live member, this one included. Returns the responses in the order of their hosts, and
    /// the members without one.
    pub(crate) async fn gather<R: Rpc>(
        &self,
        service: &Arc<impl Handler<R>>,
        request: impl Fn(HostId) -> R,
        timeout: Duration,
    ) -> (Vec<(HostId, R::Response)>, Vec<HostId>) {
        let (mut hosts, down) = self.peers();
        hosts.insert(self.id);
        let requests = hosts
            .iter()
            .map(|host| self.request(service, *host, request(*host), timeout));
        let (mut responses, mut silent) = (Vec::new(), Vec::from_iter(down));
        for (result, host) in join_all(requests).await.into_iter().zip(hosts) {
            match result {
                Ok(response) => responses.push((host, response)),
                Err(error) => {
                    tracing::debug!(%host, %error, rpc = std::any::type_name::<R>(), "a request to a host has failed");
                    silent.push(host);
                }
            }
        }
        (responses, silent)
    }

    /// Sends a request to every other host that has replicas. Fails unless this host and those whose response `accept`
    /// takes cover all slots, because a grain could be missing otherwise.
    pub(crate) async fn gather_from_replicas<R: Rpc, T>(
        &self,
        request: R,
        accept: impl Fn(R::Response) -> Option<T>,
    ) -> Result<Vec<T>, CallFailure> {
        let Some((cluster, config)) = self.cluster().and_then(|cluster| Some((cluster, cluster.config()?))) else {
            return Ok(Vec::new());
        };
        let (holders, mut responded) = (config.holders(), BTreeSet::from([self.id]));
        let requests = cluster.request_all(&holders - &responded, request, RPC_TIMEOUT);
        let mut accepted = Vec::new();
        for (host, result) in requests.join_all().await {
            if let Some(value) = result.ok().and_then(&accept) {
                accepted.push(value);
                responded.insert(host);
            }
        }
        match holders.difference(&responded).next() {
            Some(host) if !config.is_covered_by(&responded) => Err(silent(*host)),
            _ => Ok(accepted),
        }
    }
}

/// The failure of an operation that needs a cluster.
pub(crate) fn alone() -> CallFailure {
    let detail = "this host is not in a cluster: start it without --alone (with --cluster-advertise if it listens on \
     all addresses) so that other hosts can join";
    CallFailure::before(Code::BadArguments, detail)
}

/// The failure when a host that is needed does not respond.
pub(crate) fn silent(host: HostId) -> CallFailure {
    let detail = format!("the responsible host {host} is not responding: check `granary status`");
    CallFailure::before(Code::NoQuorum, detail)
}

/// Logs a storage error, and returns what the caller is told.
pub(crate) fn unreadable(error: &StorageError) -> CallFailure {
    tracing::error!(%error, "cannot read storage");
    let internal = || CallFailure::before(Code::Internal, "cannot read stored state; see the host's log");
    unavailable(error).unwrap_or_else(internal)
}
