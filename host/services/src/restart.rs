//! Planned restarts of this host and, when an operator upgrades a cluster host by host, of others.
//!
//! **Not here:** how a binary takes over (`granary_runtime::restart`), and which host is next: `granary rollout` decides.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_cluster::{CallError, Handler, Router, RpcError, RpcResult, rpc};
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::HostId;
use granary_protocol::release::ReleaseNumber;
use granary_runtime::activation::{Driver, Hub};
use granary_runtime::restart::{Checked, Restarter};
use serde::{Deserialize, Serialize};

use crate::cluster::ClusterService;
use crate::local_host::{LocalHost, alone, silent};

/// How long another host may take until its next binary is ready: that may have to compile all modules first.
const CHECKING: Duration = Duration::from_secs(6 * 60);
/// How long another host may take to say how it is.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How often a restart polls the work that it waits for.
const POLL: Duration = Duration::from_millis(2);

#[derive(Debug)]
pub struct RestartService {
    host: Arc<LocalHost>,
    hub: Arc<Hub>,
    cluster: Arc<ClusterService>,
    restarter: Restarter,
    started: Instant,
    /// Another binary was to take over, and has failed to start.
    is_back: bool,
}

/// What a host says of its binary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BinaryStatus {
    /// The binary's release.
    pub release: ReleaseNumber,
    /// How long it has taken calls.
    pub uptime: Duration,
    /// The next binary has failed to start in the last restart: this is the one before.
    pub is_back: bool,
    /// Why the host takes no calls, if it doesn't.
    pub not_ready: Option<String>,
}

/// Asks a host to restart with the binary at this path, by default its own. The response is the binary that takes over
/// and whether it keeps the grains' memories, or why none does.
#[derive(Serialize, Deserialize)]
pub(crate) struct Restart(Option<String>);
rpc!(Restart => Result<(String, bool), String>, Services(10, 11));

#[derive(Serialize, Deserialize)]
pub(crate) struct GetBinaryStatus;
rpc!(GetBinaryStatus => BinaryStatus, Services(11, 12));

impl RestartService {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        hub: &Arc<Hub>,
        cluster: &Arc<ClusterService>,
        restarter: Restarter,
        is_back: bool,
    ) -> Arc<RestartService> {
        Arc::new(RestartService {
            host: host.clone(),
            hub: hub.clone(),
            cluster: cluster.clone(),
            restarter,
            started: Instant::now(),
            is_back,
        })
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<GetBinaryStatus>(self);
        router.add::<Restart>(self);
    }

    /// Has another binary take over a host, this one by default. Returns once the binary was checked there.
    #[boxed]
    pub async fn restart(&self, host: Option<HostId>, binary: Option<PathBuf>) -> Result<Checked, CallFailure> {
        let refused = |why| CallFailure::before(Code::BadArguments, why);
        let Some(host) = host.filter(|host| *host != self.host.id) else {
            return self.begin_restart(binary).await.map_err(refused);
        };
        let request = Restart(binary.map(|binary| binary.to_string_lossy().into_owned()));
        // Once: a second request would restart the host a second time.
        match self
            .host
            .cluster()
            .ok_or_else(alone)?
            .request_once(host, &request, CHECKING)
            .await
        {
            Ok(Ok((binary, keeps_memories))) => Ok(Checked {
                program: binary.into(),
                keeps_memories,
            }),
            Ok(Err(why)) => Err(refused(why)),
            Err(RpcError::Transport(CallError::NotSent(why))) => {
                let detail = format!("cannot reach host {host} to restart it: {why}");
                Err(CallFailure::before(Code::NoQuorum, detail))
            }
            Err(RpcError::Transport(CallError::Unknown(why))) => {
                let detail = format!("host {host} did not confirm the restart: {why}");
                let mut failure = CallFailure::before(Code::NoQuorum, detail);
                failure.committed = Committed::Unknown;
                Err(failure)
            }
            Err(_) => Err(refused(format!(
                "unexpected response from host {host}: it may be running an incompatible release"
            ))),
        }
    }

    /// Restarts this host because another one says so.
    async fn restart_for_peer(&self, binary: Option<String>) -> Result<(String, bool), String> {
        let binary = binary.map(PathBuf::from);
        if let Some(binary) = &binary {
            check_owner(binary)?;
        }
        tracing::info!(program = ?binary, "restart requested by another host");
        let next = self.begin_restart(binary).await?;
        Ok((next.program.to_string_lossy().into_owned(), next.keeps_memories))
    }

    async fn begin_restart(&self, binary: Option<PathBuf>) -> Result<Checked, String> {
        // The host could neither hand its grains over nor start again.
        if self.host.check_available().is_err() {
            return Err("the database is unavailable: wait for it, or stop the host and start it again".to_owned());
        }
        if (self.host.cluster()).is_some_and(|cluster| cluster.stalled().contains_key(&self.host.id)) {
            return Err("this host is stalled: wait until it has recovered, or stop it and start it again".to_owned());
        }
        self.restarter.restart(binary).await
    }

    /// The grains that are running right now. Scans the whole catalog.
    pub fn running_grains(&self) -> Vec<Arc<Driver>> {
        let catalog = &self.host.catalog;
        let all = (0..catalog.shard_count()).flat_map(|shard| catalog.shard_activations(shard));
        all.filter(|driver| driver.is_running()).collect()
    }

    /// Notes the work that is in progress now and needs no HTTP connection: turns, whose callers may have left, and
    /// peers' RPCs, except the polls of their streams. The future completes when that work has ended.
    pub fn running_work(&self) -> impl Future<Output = ()> + Send + use<> {
        let (mut grains, mut member) = (self.running_grains(), self.host.member.clone());
        let hub = self.hub.clone();
        async move {
            loop {
                grains.retain(|driver| driver.is_running());
                member = member.filter(|member| member.requests_in_flight() > hub.peer_requests());
                if grains.is_empty() && member.is_none() {
                    return;
                }
                tokio::time::sleep(POLL).await;
            }
        }
    }

    /// Returns what a host says of its binary.
    #[boxed]
    pub async fn binary(self: &Arc<Self>, host: HostId) -> Result<BinaryStatus, CallFailure> {
        if host != self.host.id && self.host.cluster().is_none() {
            return Err(alone());
        }
        let status = self.host.request(self, host, GetBinaryStatus, TIMEOUT).await;
        status.map_err(|_| silent(host))
    }
}

impl Handler<Restart> for RestartService {
    async fn handle(self: &Arc<Self>, _: HostId, Restart(binary): Restart) -> RpcResult<Restart> {
        Ok(self.restart_for_peer(binary).await)
    }
}

impl Handler<GetBinaryStatus> for RestartService {
    async fn handle(self: &Arc<Self>, _: HostId, _: GetBinaryStatus) -> RpcResult<GetBinaryStatus> {
        Ok(BinaryStatus {
            release: ReleaseNumber::OWN,
            uptime: self.started.elapsed(),
            is_back: self.is_back,
            not_ready: self.cluster.ready().await.err().map(str::to_owned),
        })
    }
}

/// Refuses a binary that others than root and this host's own user could have written: hosts trust each other, not all
/// users of each other's machines.
fn check_owner(binary: &Path) -> Result<(), String> {
    let found = fs::metadata(binary).map_err(|error| format!("`{}`: {error}", binary.display()))?;
    let owns = |user| user == 0 || user == rustix::process::geteuid().as_raw();
    if owns(found.uid()) && found.mode() & 0o022 == 0 {
        return Ok(());
    }
    Err(format!(
        "`{}` is writable by users other than root and the host's user: change its owner or its mode (0755)",
        binary.display()
    ))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_binary_that_anybody_may_write_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("granary");
        assert!(check_owner(&file).unwrap_err().contains("No such file"));
        fs::write(&file, "").unwrap();
        let with_mode = |mode| {
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
            check_owner(&file).is_ok()
        };
        assert_eq!([0o755, 0o775, 0o757].map(with_mode), [true, false, false]);
    }
}
