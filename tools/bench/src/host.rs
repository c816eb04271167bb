//! The processes that are measured: a host with deployed guests, or the reference.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::Outcome;
use crate::cpu_share::CpuShare;

/// Names the directory in which servers keep their data.
pub(crate) const DATA_VARIABLE: &str = "GRANARY_BENCH_DATA";

/// A running process that serves counters; killed when dropped.
#[derive(Debug)]
pub(crate) struct Server {
    child: Child,
    address: SocketAddr,
    command: Command,
    folder: TempDir,
}

impl Server {
    /// Starts a host on an empty folder, with these guests deployed as types of their own names; without any, the
    /// counter.
    pub(crate) fn granary(guests: &[&str]) -> Outcome<Server> {
        Server::granary_with(guests, &[])
    }

    /// [`Server::granary`] with flags of `granary up`.
    pub(crate) fn granary_with(guests: &[&str], flags: &[&str]) -> Outcome<Server> {
        let server = Server::bare(flags)?;
        for guest in if guests.is_empty() { &["counter"] } else { guests } {
            server.deploy(guest)?;
        }
        Ok(server)
    }

    /// Starts a host that has the first processor only, with the counter. The caller chooses the generator's processor.
    pub(crate) fn on_first_processor(flags: &[&str]) -> Outcome<Server> {
        let server = Server::pinned(&binary()?, flags)?;
        server.deploy("counter")?;
        Ok(server)
    }

    /// Like [`Server::of_binary`], on the first processor only.
    pub(crate) fn pinned(binary: &Path, flags: &[&str]) -> Outcome<Server> {
        let mut command = Command::new("taskset");
        command.args(["--cpu-list", "0"]).arg(binary);
        Server::started_by(command, flags)
    }

    /// Starts a host in a group of processes with a limit of its own, without any guest.
    pub(crate) fn limited(share: &CpuShare, flags: &[&str]) -> Outcome<Server> {
        Server::started_by(share.limit(&binary()?), flags)
    }

    /// Starts a host without any guest.
    pub(crate) fn bare(flags: &[&str]) -> Outcome<Server> {
        Server::started_by(Command::new(binary()?), flags)
    }

    /// Like [`Server::bare`], with another binary.
    pub(crate) fn of_binary(binary: &Path, flags: &[&str]) -> Outcome<Server> {
        Server::started_by(Command::new(binary), flags)
    }

    /// Starts a host on an empty directory. `command` names the binary.
    pub(crate) fn started_by(mut command: Command, flags: &[&str]) -> Outcome<Server> {
        let folder = tempfile::Builder::new()
            .prefix("granary-bench-")
            .tempdir_in(data_directory()?)?;
        command
            .args(["up", "--listen", "127.0.0.1:0", "--data"])
            .arg(folder.path())
            .args(flags)
            .env("GRANARY_LOG", "error");
        Server::start(command, folder)
    }

    /// Deploys one of this repository's guests under its own name.
    pub(crate) fn deploy(&self, guest: &str) -> Outcome<()> {
        self.request("PUT", &format!("/v1/modules/{guest}"), &module(guest)?)?;
        Ok(())
    }

    /// Deploys one of the TypeScript guests under its own name.
    pub(crate) fn deploy_script(&self, guest: &str) -> Outcome<()> {
        let module = module(&format!("script/.granary/modules/{guest}"))?;
        self.request("PUT", &format!("/v1/modules/{guest}"), &module)?;
        Ok(())
    }

    /// Starts the bare axum counter, also in a process of its own.
    pub(crate) fn reference() -> Outcome<Server> {
        Server::own(&["reference"])
    }

    /// Starts this binary as a server, with these arguments.
    pub(crate) fn own(args: &[&str]) -> Outcome<Server> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(args);
        Server::start(command, tempfile::tempdir()?)
    }

    fn start(mut command: Command, folder: TempDir) -> Outcome<Server> {
        let (child, address) = spawn(&mut command)?;
        Ok(Server {
            child,
            address,
            command,
            folder,
        })
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self) -> Outcome<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Stops the host gracefully, so that it checkpoints all grains.
    pub(crate) fn stop(&mut self) -> Outcome<()> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends SIGSTOP. To its peers, the process is like a machine that has lost its power or its network.
    pub(crate) fn freeze(&mut self) -> Outcome<()> {
        Ok(kill_process(Pid::from_child(&self.child), Signal::STOP)?)
    }

    /// Starts the process again on the same folder, after a kill.
    pub(crate) fn start_again(&mut self) -> Outcome<()> {
        (self.child, self.address) = spawn(&mut self.command)?;
        Ok(())
    }

    /// The folder with the server's files.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The server's address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends one request; a reply that isn't 2xx is an error.
    pub(crate) fn request(&self, method: &str, path: &str, body: &[u8]) -> Outcome<String> {
        request(TcpStream::connect(self.address)?, method, path, "", body)
    }

    /// Posts with a bearer token, and returns the status and the body of the reply.
    pub(crate) fn post_with_token(&self, token: &str, path: &str, body: &[u8]) -> Outcome<(u16, String)> {
        let headers = format!("authorization: Bearer {token}\r\n");
        exchange(TcpStream::connect(self.address)?, "POST", path, &headers, body)
    }

    /// Sends one request that only the data folder's owner may make.
    pub(crate) fn request_as_owner(&self, method: &str, path: &str) -> Outcome<String> {
        self.send_as_owner(method, path, b"")
    }

    /// The same with a body.
    pub(crate) fn send_as_owner(&self, method: &str, path: &str, body: &[u8]) -> Outcome<String> {
        let socket = self.folder().join("admin.sock");
        request(UnixStream::connect(socket)?, method, path, "", body)
    }

    /// A metric with its labels, or the sum over all of them when none are named; 0 when it isn't there.
    pub(crate) fn metric(&self, name: &str) -> Outcome<f64> {
        let text = match self
            .command
            .get_args()
            .any(|arg| arg.as_encoded_bytes().starts_with(b"--token-file"))
        {
            true => self.request_as_owner("GET", "/metrics")?,
            false => self.request("GET", "/metrics", b"")?,
        };
        let values = text.lines().filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            (series == name || series.split('{').next() == Some(name)).then(|| value.parse::<f64>().ok())?
        });
        Ok(values.sum())
    }
}

/// Posts JSON to any server; a reply that isn't 2xx is an error.
pub(crate) fn post_json(to: SocketAddr, path: &str, body: &str) -> Outcome<String> {
    let headers = "content-type: application/json\r\n";
    request(TcpStream::connect(to)?, "POST", path, headers, body.as_bytes())
}

fn request(stream: impl Read + Write, method: &str, path: &str, headers: &str, body: &[u8]) -> Outcome<String> {
    match exchange(stream, method, path, headers, body)? {
        (200..300, body) => Ok(body),
        (status, body) => Err(format!("{method} {path}: {status} {body}").into()),
    }
}

fn exchange(
    mut stream: impl Read + Write,
    method: &str,
    path: &str,
    headers: &str,
    body: &[u8],
) -> Outcome<(u16, String)> {
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes())?;
    stream.write_all(body)?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    let (head, body) = reply.split_once("\r\n\r\n").ok_or("no reply")?;
    let status = head.split(' ').nth(1).ok_or("the reply has no status")?;
    Ok((status.parse()?, body.to_owned()))
}

impl Drop for Server {
    fn drop(&mut self) {
        // An instrumented binary writes its profile when it exits.
        if std::env::var_os("LLVM_PROFILE_FILE").is_some() && matches!(self.child.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        } else {
            let _ = self.child.kill();
        }
        let _ = self.child.wait();
    }
}

/// Keeps this process on some processors until it's dropped.
pub(crate) struct Bound {
    before: String,
}

impl Bound {
    /// `processors` is a list as `taskset` takes it.
    pub(crate) fn to(processors: &str) -> Outcome<Bound> {
        let status = std::fs::read_to_string("/proc/self/status")?;
        let before = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let before = before
            .ok_or("the kernel doesn't say on which processors this runs")?
            .trim()
            .to_owned();
        bind(processors).map(|()| Bound { before })
    }
}

impl Drop for Bound {
    fn drop(&mut self) {
        bind(&self.before).expect("later cases have all processors again");
    }
}

/// Binds all threads of this process.
fn bind(processors: &str) -> Outcome<()> {
    let pid = std::process::id().to_string();
    let bound = Command::new("taskset")
        .args(["--all-tasks", "--cpu-list", "--pid", processors, &pid])
        .stdout(Stdio::null())
        .status();
    match bound {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("taskset can't bind a process to processor {processors}: {status}").into()),
        Err(error) => Err(format!("taskset, of util-linux, binds processes to processors: {error}").into()),
    }
}

fn spawn(command: &mut Command) -> Outcome<(Child, SocketAddr)> {
    let (child, url) = granary_testkit::launch(command, |_| {})?;
    Ok((child, url.trim_start_matches("http://").parse()?))
}

/// Runs a `granary` command, and returns how long it took. A failure has its error output.
pub(crate) fn command_seconds(words: &[&str]) -> Outcome<f64> {
    let began = Instant::now();
    let output = Command::new(binary()?).args(words).output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    Ok(began.elapsed().as_secs_f64())
}

/// The program of a host.
pub(crate) fn binary() -> Outcome<PathBuf> {
    Ok(std::env::var_os("GRANARY_BIN").map_or(release_folder()?.join("granary"), PathBuf::from))
}

/// The bytes of one of this repository's guests.
pub(crate) fn module(name: &str) -> Outcome<Vec<u8>> {
    let path = guests_folder()?.join(format!("{}.wasm", name.replace('-', "_")));
    std::fs::read(&path).map_err(|error| format!("{}: {error}; `cargo xtask bench` builds it", path.display()).into())
}

/// The folder of the built guests.
pub(crate) fn guests_folder() -> Outcome<PathBuf> {
    Ok(std::env::var_os("GRANARY_GUESTS").map_or(release_folder()?.join("../wasm32-wasip1/release"), PathBuf::from))
}

/// Where servers keep their data. The default is in the target directory, since `/tmp` may be in memory, where a sync
/// costs nothing.
pub(crate) fn data_directory() -> Outcome<PathBuf> {
    match std::env::var_os(DATA_VARIABLE) {
        Some(path) => Ok(std::fs::canonicalize(path).map_err(|error| format!("{DATA_VARIABLE}: {error}"))?),
        None => release_folder(),
    }
}

/// The folder that this program is in.
pub(crate) fn release_folder() -> Outcome<PathBuf> {
    let program = std::env::current_exe()?;
    Ok(program.parent().ok_or("this program is nowhere")?.to_owned())
}
