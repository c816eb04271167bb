//! A server process of a peer. It runs until the sandbox ends, which kills it with all its children.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::host::data_directory;

const START_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Daemon {
    name: String,
    child: Child,
}

impl Daemon {
    /// Starts `command` in the directory of that name, with its output in a log that is shown after a failure.
    pub(super) fn start(name: &str, command: &mut Command) -> Outcome<Daemon> {
        let log = File::create(data_directory()?.join(format!("{name}.log")))?;
        command.current_dir(directory(name)?).stdin(Stdio::null());
        let child = command.stdout(log.try_clone()?).stderr(log).spawn();
        let child = child.map_err(|error| format!("cannot start {}: {error}", command.get_program().display()))?;
        let name = name.to_owned();
        Ok(Daemon { name, child })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Repeats `probe` until it succeeds. Fails if the process exits first.
    pub(super) fn wait_for<T>(&mut self, mut probe: impl FnMut() -> Outcome<T>) -> Outcome<T> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Err(format!("{} exited while starting ({status})", self.name).into());
            }
            match probe() {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() > deadline => {
                    return Err(format!("{} did not become ready: {error}", self.name).into());
                }
                Err(_) => std::thread::sleep(Duration::from_millis(50)),
            }
        }
    }
}

/// A command without the caller's environment, whose variables (`PGPORT`, `RESTATE_*`, `NODE_OPTIONS`, proxies) would
/// change a peer's settings.
pub(super) fn command(binary: impl Into<PathBuf>) -> Command {
    let mut command = Command::new(binary.into());
    let kept = ["PATH", "TMPDIR"].map(|name| Some((name, std::env::var_os(name)?)));
    command.env_clear().envs(kept.into_iter().flatten());
    command
}

/// Creates the directory for the data of the server `name`, on the same disk as Granary's.
pub(super) fn directory(name: &str) -> Outcome<PathBuf> {
    let path = data_directory()?.join(name);
    std::fs::create_dir_all(&path)?;
    Ok(path)
}

/// Distinct free addresses on 127.0.0.1.
pub(super) fn free_addresses<const N: usize>() -> Outcome<[SocketAddr; N]> {
    let mut addresses = [SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); N];
    let mut listeners = Vec::new();
    for address in &mut addresses {
        let listener = TcpListener::bind(*address)?;
        *address = listener.local_addr()?;
        listeners.push(listener);
    }
    Ok(addresses)
}
