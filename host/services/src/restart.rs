//! Planned restarts of this host and, when an operator upgrades a cluster host by host, of others.
//!
//! **Not here:** how a program takes over (`restart`), and which host is next: `granary rollout` decides.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_cluster::{CallError, Topic, decode, encode_request};
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::HostId;
use granary_protocol::release::ReleaseNumber;
use granary_runtime::activation::Driver;
use granary_runtime::restart::{Checked, Restarter};

use crate::local_host::{ask_within, silent};
use crate::views::ProgramStatus;
use crate::wire::{ViewRequest, ViewResponse};
use crate::{Operations, alone};

/// How long another host may take until its next program is ready: that may have to compile all modules first.
const CHECKING: Duration = Duration::from_secs(6 * 60);
/// How long another host may take to say how it is.
const PATIENCE: Duration = Duration::from_secs(3);
/// How often a restart polls the work that it waits for.
const POLL: Duration = Duration::from_millis(2);

/// The program that this host runs.
#[derive(Debug)]
pub struct Executable {
    restarter: Restarter,
    started: Instant,
    /// Another program was to take over, and has failed to start.
    is_back: bool,
}

impl Executable {
    pub fn new(restarter: Restarter, is_back: bool) -> Executable {
        Executable {
            restarter,
            started: Instant::now(),
            is_back,
        }
    }
}

impl Operations {
    /// Has another program take over a host, this one by default. Returns once the program was checked there.
    pub async fn restart(&self, host: Option<HostId>, program: Option<PathBuf>) -> Result<Checked, CallFailure> {
        let refused = |why| CallFailure::before(Code::BadArguments, why);
        let Some(host) = host.filter(|host| !self.is_this(*host)) else {
            return self.begin_restart(program).await.map_err(refused);
        };
        let program = program.map(|program| program.to_string_lossy().into_owned());
        let order = encode_request(Topic::Services, &ViewRequest::Restart { program });
        // Once: a second order would restart the host a second time.
        let answer = self.cluster().ok_or_else(alone)?.call(host, order, CHECKING).await;
        match answer.map(|answer| decode(&answer)) {
            Ok(Some(ViewResponse::Restarts(Ok((program, keeps_memories))))) => Ok(Checked {
                program: program.into(),
                keeps_memories,
            }),
            Ok(Some(ViewResponse::Restarts(Err(why)))) => Err(refused(why)),
            Ok(_) => Err(refused(format!(
                "unexpected response from host {host}: it may be running an incompatible release"
            ))),
            Err(CallError::NotSent(why)) => {
                let detail = format!("host {host} refused to restart: {why}");
                Err(CallFailure::before(Code::NoQuorum, detail))
            }
            Err(CallError::Unknown(why)) => {
                let detail = format!("host {host} did not confirm the restart: {why}");
                let mut failure = CallFailure::before(Code::NoQuorum, detail);
                failure.committed = Committed::Unknown;
                Err(failure)
            }
        }
    }

    /// Restarts this host because another one says so.
    pub(crate) async fn restart_here(&self, program: Option<String>) -> Result<(String, bool), String> {
        let program = program.map(PathBuf::from);
        if let Some(program) = &program {
            check_owner(program)?;
        }
        tracing::info!(?program, "restart requested by another host");
        let next = self.begin_restart(program).await?;
        Ok((next.program.to_string_lossy().into_owned(), next.keeps_memories))
    }

    async fn begin_restart(&self, program: Option<PathBuf>) -> Result<Checked, String> {
        // The host could neither hand its grains over nor start again.
        if self.parts().check_available().is_err() {
            return Err("the database is unavailable: wait for it, or stop the host and start it again".to_owned());
        }
        self.program.restarter.restart(program).await
    }

    /// The grains that are running right now. Scans the whole catalog.
    pub fn running_grains(&self) -> Vec<Arc<Driver>> {
        let catalog = self.catalog();
        let all = (0..catalog.shard_count()).flat_map(|shard| catalog.shard_activations(shard));
        all.filter(|driver| driver.is_running()).collect()
    }

    /// Notes the work that is in progress now and needs no HTTP connection: turns, whose callers may have left, and
    /// peers' RPCs, except the polls of their streams. The future completes when that work has ended.
    pub fn running_work(&self) -> impl Future<Output = ()> + Send + use<> {
        let (mut grains, mut member) = (self.running_grains(), self.member.clone());
        let parts = self.parts().clone();
        async move {
            loop {
                grains.retain(|driver| driver.is_running());
                member = member.filter(|member| member.requests_in_flight() > parts.hub.peer_requests());
                if grains.is_empty() && member.is_none() {
                    return;
                }
                tokio::time::sleep(POLL).await;
            }
        }
    }

    /// Returns what a host says of its program.
    pub async fn program(&self, host: HostId) -> Result<ProgramStatus, CallFailure> {
        if self.is_this(host) {
            return Ok(self.program_here().await);
        }
        let cluster = self.cluster().ok_or_else(alone)?;
        match ask_within(cluster, host, &ViewRequest::Program, PATIENCE).await {
            Some(ViewResponse::Program(status)) => Ok(status),
            _ => Err(silent(host)),
        }
    }

    pub(crate) async fn program_here(&self) -> ProgramStatus {
        ProgramStatus {
            release: ReleaseNumber::OWN,
            uptime: self.program.started.elapsed(),
            is_back: self.program.is_back,
            not_ready: self.ready().await.err().map(str::to_owned),
        }
    }

    fn is_this(&self, host: HostId) -> bool {
        host == self.parts().storage.host()
    }
}

/// Refuses a program that others than root and this host's own user could have written: hosts trust each other, not all
/// users of each other's machines.
fn check_owner(program: &Path) -> Result<(), String> {
    let found = fs::metadata(program).map_err(|error| format!("`{}`: {error}", program.display()))?;
    let owns = |user| user == 0 || user == rustix::process::geteuid().as_raw();
    if owns(found.uid()) && found.mode() & 0o022 == 0 {
        return Ok(());
    }
    Err(format!(
        "`{}` is writable by users other than root and the host's user: change its owner or its mode (0755)",
        program.display()
    ))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_program_that_anybody_may_write_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("granary");
        assert!(check_owner(&file).unwrap_err().contains("No such file"));
        fs::write(&file, "").unwrap();
        let with_mode = |mode| {
            fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
            check_owner(&file).is_ok()
        };
        assert_eq!([0o755, 0o775, 0o757].map(with_mode), [true, false, false]);
    }
}
