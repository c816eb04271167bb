//! A host of xtask's own: started, killed, started again, stopped.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use crate::guests;
use crate::launch::launch;
use crate::work::run_quietly;
use crate::workspace::Workspace;

/// How long a host may take to finish what it has begun before it's killed.
const STOP_LIMIT: Duration = Duration::from_secs(10);

/// Why serving ended.
#[derive(Debug)]
pub(crate) enum Ended {
    /// Ctrl-C or SIGTERM came.
    Interrupted,
    /// The host is gone.
    ByItself(ExitStatus),
}

/// A running host; killed when dropped.
#[derive(Debug)]
pub(crate) struct Host {
    child: Child,
    address: SocketAddr,
    start_time: Duration,
}

impl Host {
    /// Starts a host and waits until it serves.
    pub(crate) fn start(binary: &Path, data: &Path, listen: &str) -> Result<Host, String> {
        let started = Instant::now();
        let mut command = Command::new(binary);
        command
            .arg("up")
            .arg("--data")
            .arg(data)
            .args(["--listen", listen])
            // The host's own log would drown the demo's output; errors are still shown.
            .env("GRANARY_LOG", "error");
        let (mut child, url) =
            launch(&mut command, |_| {}).map_err(|error| format!("cannot start {}: {error}", binary.display()))?;
        let Ok(address) = url.trim_start_matches("http://").parse() else {
            let _ = child.kill();
            return Err(format!("the host's address is not understood: {url}"));
        };
        Ok(Host {
            child,
            address,
            start_time: started.elapsed(),
        })
    }

    /// The host's address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// How long the host took until it served.
    pub(crate) fn start_time(&self) -> Duration {
        self.start_time
    }

    /// The process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process by SIGKILL.
    pub(crate) fn kill(&mut self) -> Result<(), String> {
        self.child
            .kill()
            .and_then(|()| self.child.wait())
            .map(drop)
            .map_err(|error| format!("kill: {error}"))
    }

    /// Waits for Ctrl-C, SIGTERM, or the end of the host.
    pub(crate) fn serve_until_interrupted(&mut self) -> Result<Ended, String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| format!("signals can't be waited for: {error}"))?;
        runtime.block_on(async {
            use tokio::signal::unix::{SignalKind, signal};
            let mut interrupt = signal(SignalKind::interrupt()).map_err(|error| error.to_string())?;
            let mut terminate = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
            let mut child = signal(SignalKind::child()).map_err(|error| error.to_string())?;
            loop {
                if let Some(status) = self.child.try_wait().map_err(|error| error.to_string())? {
                    return Ok(Ended::ByItself(status));
                }
                tokio::select! {
                    _ = interrupt.recv() => return Ok(Ended::Interrupted),
                    _ = terminate.recv() => return Ok(Ended::Interrupted),
                    _ = child.recv() => {}
                }
            }
        })
    }

    /// Lets the host finish, then waits until it's gone.
    pub(crate) fn stop(&mut self) {
        let _ = Command::new("sh")
            .args(["-c", &format!("kill -TERM {}", self.pid())])
            .status();
        let asked = Instant::now();
        while asked.elapsed() < STOP_LIMIT {
            match self.child.try_wait() {
                Ok(None) => std::thread::sleep(Duration::from_millis(20)),
                _ => return,
            }
        }
        let _ = self.kill();
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// Builds the guests and the host.
pub(crate) fn build(workspace: &Workspace) -> Result<(), String> {
    guests::build(workspace)?;
    build_alone(workspace)
}

/// Builds the host without the guests.
pub(crate) fn build_alone(workspace: &Workspace) -> Result<(), String> {
    run_quietly(
        "host",
        &mut workspace.cargo(&["build", "--locked", "--package", "granary"]),
    )
}

/// Builds the host as it's shipped.
pub(crate) fn build_shipped(workspace: &Workspace) -> Result<(), String> {
    run_quietly("host, optimized as for packages", &mut shipped_build(workspace))
}

pub(crate) fn shipped_build(workspace: &Workspace) -> Command {
    workspace.cargo(&["build", "--profile", "dist", "--locked", "--package", "granary"])
}

/// A folder that is gone at the end.
#[derive(Debug)]
pub(crate) struct DataFolder {
    path: std::path::PathBuf,
}

impl DataFolder {
    pub(crate) fn create() -> Result<DataFolder, String> {
        let path = std::env::temp_dir().join(format!("granary-demo-{}", std::process::id()));
        std::fs::create_dir_all(&path).map_err(|error| format!("{} can't be made: {error}", path.display()))?;
        Ok(DataFolder { path })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for DataFolder {
    fn drop(&mut self) {
        // A host that was told to stop a moment ago may still be writing.
        for _ in 0..20 {
            if std::fs::remove_dir_all(&self.path).is_ok() || !self.path.exists() {
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        eprintln!("  {} could not be deleted", self.path.display());
    }
}
