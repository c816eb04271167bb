//! Runs a comparison in network, PID, IPC and mount namespaces of its own.
//!
//! The network has only loopback. That keeps the peers, which run without authentication, away from other users, and
//! it is the only way to stop Restate's update check, which has no setting. The child is the first process of its PID
//! namespace, so the kernel kills every server when it exits. It exits when its stdin is closed, which also happens if
//! the parent is killed.

use std::fmt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, geteuid, getrlimit, setrlimit};
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::install::output_of;
use crate::Outcome;
use crate::host::{DATA_VARIABLE, data_directory};

const LOG_LINES_SHOWN: usize = 15;

/// The error after Ctrl-C, SIGTERM or SIGHUP.
#[derive(Debug)]
pub(super) struct Interrupted;

impl fmt::Display for Interrupted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("interrupted; all servers were stopped")
    }
}

impl std::error::Error for Interrupted {}

/// Starts sandboxes, and handles this process's termination signals from its creation on.
pub(super) struct Supervisor {
    runtime: Runtime,
    signals: [Signal; 3],
}

impl Supervisor {
    pub(super) fn new() -> Outcome<Supervisor> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let signals = {
            let _context = runtime.enter();
            [
                signal(SignalKind::interrupt())?,
                signal(SignalKind::terminate())?,
                signal(SignalKind::hangup())?,
            ]
        };
        Ok(Supervisor { runtime, signals })
    }

    /// Runs this binary with `args` and returns its stdout. On return, all its processes and data are gone.
    pub(super) fn run(&mut self, args: &[&str], timeout: Duration) -> Outcome<String> {
        let data = tempfile::Builder::new().prefix("peer-").tempdir_in(data_directory()?)?;
        let mut command = unshare();
        command.arg(std::env::current_exe()?).args(args);
        command.env(DATA_VARIABLE, data.path()).env("TMPDIR", data.path());
        // In a process group of its own, so that Ctrl-C reaches only the supervisor.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let lifeline = child.stdin.take();
        let [interrupt, terminate, hangup] = &mut self.signals;
        let result = self.runtime.block_on(async {
            let mut exit = tokio::task::spawn_blocking(|| child.wait_with_output());
            let reason: Box<dyn std::error::Error> = tokio::select! {
                output = &mut exit => return Ok(output??),
                () = tokio::time::sleep(timeout) => format!("no result after {} s", timeout.as_secs()).into(),
                _ = interrupt.recv() => Interrupted.into(),
                _ = terminate.recv() => Interrupted.into(),
                _ = hangup.recv() => Interrupted.into(),
            };
            drop(lifeline);
            exit.await??;
            Err(reason)
        });
        let failure = match result {
            Ok(output) if output.status.success() => {
                data.close()?;
                return Ok(String::from_utf8(output.stdout)?);
            }
            Err(error) if error.is::<Interrupted>() => return Err(error),
            Ok(output) => format!("the comparison failed ({})", output.status),
            Err(error) => error.to_string(),
        };
        Err(format!("{failure}{}", log_tails(data.path())?).into())
    }
}

/// Fails with an explanation if this machine cannot create a sandbox.
pub(super) fn check() -> Outcome<()> {
    output_of(loopback_up(unshare().arg("env"))).map_err(|error| {
        format!(
            "{error}\n--peers needs `unshare` (util-linux), `ip` (iproute2), and root or unprivileged user namespaces"
        )
    })?;
    Ok(())
}

/// Prepares the sandbox from inside.
pub(super) fn enter() -> Outcome<()> {
    if std::process::id() != 1 {
        return Err("`bench peer` is internal: use `bench --peers --only NAME`".into());
    }
    std::thread::spawn(|| {
        if let Err(error) = std::io::copy(&mut std::io::stdin(), &mut std::io::sink()) {
            eprintln!("cannot watch the supervisor: {error}");
        }
        std::process::exit(1);
    });
    output_of(loopback_up(&mut Command::new("env")))?;
    // workerd keeps several files open per object, and a room has a thousand sockets.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum;
    Ok(setrlimit(Resource::Nofile, Rlimit { current, maximum })?)
}

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    if !geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command.args(["--net", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command
}

/// Adds the arguments to `env` that bring loopback up. Some systems keep `ip` outside an ordinary user's `PATH`.
fn loopback_up(env: &mut Command) -> &mut Command {
    let path = std::env::var("PATH").unwrap_or_default();
    env.arg(format!("PATH={path}:/usr/sbin:/sbin"));
    env.args(["ip", "link", "set", "lo", "up"])
}

/// The last lines of each server's log in `directory`.
fn log_tails(directory: &Path) -> Outcome<String> {
    let mut text = String::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "log") {
            let log = String::from_utf8_lossy(&std::fs::read(entry.path())?).into_owned();
            let lines: Vec<&str> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
            text += &format!("\n--- {}\n{}", entry.file_name().display(), tail.join("\n"));
        }
    }
    Ok(text)
}
