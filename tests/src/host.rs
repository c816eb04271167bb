//! A host as its operator runs it: `granary up` on a folder of its own and a free port.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_testkit::launch;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::blob_store::{SHARED_FLAGS, SharedStore};
use crate::client::{Client, Reply, Request};
use crate::postgres::{self, Postgres};
use crate::{built, wait};

/// Lines of the host's log that a failed test shows.
const LOG_LINES_SHOWN: usize = 60;

/// A host; killed when dropped. When the test fails, the end of its log is shown.
#[derive(Debug)]
pub struct Host {
    folder: TempDir,
    binary: Option<PathBuf>,
    flags: Vec<String>,
    wrapper: Vec<String>,
    sabotage: Option<&'static str>,
    variables: Vec<(&'static str, &'static str)>,
    compiles: bool,
    child: Option<Child>,
    address: SocketAddr,
    /// The server and the URL that `GRANARY_TEST_STORAGE` has given this host.
    database: Option<(Arc<Postgres>, String)>,
    /// Whether the host gets a blob store where it has no default one.
    gets_blobs: bool,
    blobs: Option<SharedStore>,
}

impl Host {
    /// Starts a host on an empty folder.
    pub fn start() -> Host {
        Host::start_with(&[])
    }

    /// Starts a host on an empty folder with more flags.
    pub fn start_with(flags: &[&str]) -> Host {
        let mut host = Host::prepared(flags);
        host.start_again();
        host
    }

    /// Runs the host under another program, for example a tracer. Before the first start.
    pub fn wrapped(mut self, words: &[&str]) -> Host {
        self.wrapper = words.iter().map(|&word| word.to_owned()).collect();
        self
    }

    /// Gives the host a fault, see tests/sabotaged. Before the first start.
    pub fn sabotaged(mut self, fault: Option<&'static str>) -> Host {
        self.sabotage = fault;
        self
    }

    /// Leaves out the guests' machine code, which other hosts begin with. Before the first start.
    pub fn compiling(mut self) -> Host {
        self.compiles = true;
        self
    }

    /// Leaves out the shared blob store, see [`Host::blobs`]. Before the first start.
    pub fn without_shared_blobs(mut self) -> Host {
        self.gets_blobs = false;
        self
    }

    /// Uses another host's shared blob store from the next start on.
    pub fn share_blobs_of(&mut self, other: &Host) {
        self.blobs.clone_from(&other.blobs);
    }

    /// The blob store of a host that has been started: its `--blobs`, the shared one, or the one in its data directory.
    ///
    /// A host with a cluster port, a database or an archive gets the shared store, unless its data directory has one. It is
    /// the same for hosts with one database or archive, and for those that join with [`crate::Cluster::token`].
    pub fn blobs(&self) -> PathBuf {
        let given = self.flags.iter().skip_while(|flag| *flag != "--blobs").nth(1);
        let shared = self.blobs.as_ref().map(SharedStore::path);
        (given.map(PathBuf::from).or(shared)).unwrap_or_else(|| self.data().join("blobs"))
    }

    /// Gives this host's shared blob store to those that join with the token.
    pub(crate) fn share_blobs_by(&self, token: &str) {
        self.blobs.iter().for_each(|store| store.register(&[token]));
    }

    fn select_blobs(&mut self) {
        let has_default = self.is_alone() && !self.has_flag("--archive") || self.data().join("blobs").exists();
        if !self.gets_blobs || has_default {
            return;
        }
        let flags = self.flags_with_database();
        let shared = flags.windows(2).filter(|pair| SHARED_FLAGS.contains(&pair[0]));
        let values: Vec<&str> = shared.map(|pair| pair[1]).collect();
        let store = self.blobs.clone().unwrap_or_else(|| SharedStore::find(&values));
        store.register(&values);
        self.blobs = Some(store);
    }

    /// A fault for the next start, or none.
    pub fn sabotage(&mut self, fault: Option<&'static str>) {
        self.sabotage = fault;
    }

    /// Lets [`Host::set_clock`] step the wall clock from the next start on.
    pub fn bend_clock(&mut self) {
        self.set_clock(0);
        self.sabotage = Some(format!("clock:{}", self.scratch().join("clock").display()).leak());
    }

    /// Puts the wall clock this many seconds ahead.
    pub fn set_clock(&self, seconds: i64) {
        let new = self.scratch().join("clock.new");
        std::fs::write(&new, seconds.to_string()).unwrap();
        std::fs::rename(new, self.scratch().join("clock")).unwrap();
    }

    /// More flags for the next start.
    pub fn add_flags(&mut self, flags: &[&str]) {
        self.flags.extend(flags.iter().map(|&flag| flag.to_owned()));
    }

    /// Waits until a metric has at least this value.
    pub fn until_metric(&self, name: &str, least: f64) {
        wait::until(&format!("{name} is at least {least}"), || {
            self.metric(name).filter(|value| *value >= least)
        });
    }

    /// Sets a variable of the host's environment for the next start.
    pub fn set_variable(&mut self, name: &'static str, value: &'static str) {
        self.variables.push((name, value));
    }

    /// Repeats a call until it succeeds, as a client would while the cluster changes.
    pub fn served(&self, path: &str, args: &str) -> Reply {
        wait::until("the grain is served", || {
            Some(self.client().call(path, args)).filter(|reply| reply.status == 200)
        })
    }

    /// Sets the binary for the next start.
    pub fn set_binary(&mut self, binary: &Path) {
        self.binary = Some(binary.to_owned());
    }

    /// Other flags for the next start.
    pub fn set_flags(&mut self, flags: &[&str]) {
        self.flags = flags.iter().map(|&flag| flag.to_owned()).collect();
    }

    /// Another value of a flag for the next start.
    pub fn set_flag(&mut self, flag: &str, value: &str) {
        let at = self.flags.iter().position(|known| known == flag).expect("it has it");
        value.clone_into(&mut self.flags[at + 1]);
    }

    /// Has the host join with this token at the next start, instead of any earlier one.
    pub fn join_with(&mut self, token: &str) {
        if let Some(at) = self.flags.iter().position(|flag| flag == "--join") {
            self.flags.drain(at..at + 2);
        }
        self.flags.extend(["--join".to_owned(), token.to_owned()]);
    }

    /// A host that isn't started yet.
    pub fn prepared(flags: &[&str]) -> Host {
        Host {
            folder: tempfile::Builder::new().prefix("granary-test-").tempdir().unwrap(),
            flags: flags.iter().map(|&flag| flag.to_owned()).collect(),
            binary: None,
            wrapper: Vec::new(),
            sabotage: None,
            variables: Vec::new(),
            compiles: false,
            child: None,
            database: None,
            gets_blobs: true,
            blobs: None,
            address: SocketAddr::from(([127, 0, 0, 1], 0)),
        }
    }

    /// Starts the host on its folder, again or for the first time.
    pub fn start_again(&mut self) {
        if let Err(said) = self.try_start() {
            panic!("the host did not start: {said}");
        }
    }

    /// Starts the host; when it ends instead of serving, returns its output.
    pub fn try_start(&mut self) -> Result<(), String> {
        assert!(self.child.is_none(), "it runs already");
        let granary = if self.sabotage.is_some() {
            built::sabotaged()
        } else {
            self.binary.clone().unwrap_or_else(built::granary)
        };
        self.select_database();
        self.select_blobs();
        if !self.compiles && !self.data().exists() {
            self.take_machine_code();
        }
        let mut words = self
            .wrapper
            .iter()
            .map(String::as_str)
            .chain([granary.to_str().unwrap()]);
        let mut log = File::options().create(true).append(true).open(self.log_path()).unwrap();
        let mut command = Command::new(words.next().unwrap());
        command
            .args(words)
            // The seed of a test, which a host would take for the address of another.
            .env_remove("GRANARY_SEED")
            // Unlike the flag, this is ignored by older releases, and yields to a test's own `--blobs`.
            .envs(self.blobs.as_ref().map(|store| ("GRANARY_BLOBS", store.path())))
            .envs(self.variables.iter().copied())
            .envs(self.sabotage.map(|fault| ("GRANARY_SABOTAGE", fault)))
            .arg("up")
            .arg("--data")
            .arg(self.data())
            .args(if self.flags.iter().any(|flag| flag == "--listen") {
                &[][..]
            } else {
                &["--listen", "127.0.0.1:0"]
            })
            .args(self.flags_with_database())
            .args(if self.is_alone() { &["--alone"][..] } else { &[] })
            .stderr(log.try_clone().unwrap());
        let (child, url) = match launch(&mut command, move |line| drop(writeln!(log, "stdout: {line}"))) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Err(format!("{}{error}", self.log())),
            launched => launched.expect("the host serves or ends"),
        };
        self.child = Some(child);
        let (scheme, address) = url.split_once("://").unwrap();
        assert_eq!(scheme, self.scheme());
        self.address = address.parse().unwrap();
        Ok(())
    }

    /// Gives the host the guests' machine code, as if it knew these modules.
    pub fn take_machine_code(&self) {
        if let Some(made) = built::compiled() {
            self.copy_machine_code(&made);
        }
    }

    /// Copies another host's compilation cache, to avoid compiling the same modules again. Before the first start.
    pub fn take_machine_code_of(&self, other: &Host) {
        self.copy_machine_code(&other.data().join("compiled"));
    }

    fn copy_machine_code(&self, made: &Path) {
        let own = self.data().join("compiled");
        std::fs::create_dir_all(&own).unwrap();
        for file in std::fs::read_dir(made).unwrap() {
            let file = file.unwrap();
            let (from, to) = (file.path(), own.join(file.file_name()));
            // Hosts replace these files and never change them. Copies would be 50 MB for each host.
            if from.extension().is_some_and(|extension| extension == "code") {
                let _ = std::fs::remove_file(&to);
                if std::fs::hard_link(&from, &to).is_ok() {
                    continue;
                }
            }
            // The mode is copied, too: a key that others may read is none.
            if let Err(error) = std::fs::copy(from, to) {
                // A running host may have renamed a temporary file.
                assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
            }
        }
    }

    /// The URL that `GRANARY_TEST_STORAGE` has given this host. It serves as the join token.
    pub fn database_url(&self) -> Option<&str> {
        Some(&self.database.as_ref()?.1)
    }

    fn select_database(&mut self) {
        if self.sabotage.is_some() || self.has_flag("--storage") {
            return;
        }
        let Some(server) = postgres::selected() else { return };
        let joined = self.flags.iter().skip_while(|flag| *flag != "--join").nth(1).cloned();
        let url = joined.or(self.database_url().map(str::to_owned));
        let url = url.unwrap_or_else(|| server.url(&server.create()));
        self.database = Some((server, url));
    }

    fn flags_with_database(&self) -> Vec<&str> {
        let mut flags: Vec<&str> = self.flags.iter().map(String::as_str).collect();
        if let Some(url) = self.database_url() {
            if let Some(at) = flags.iter().position(|flag| *flag == "--join") {
                flags.drain(at..at + 2);
            }
            flags.retain(|flag| *flag != "--alone");
            flags.extend(["--storage", url]);
            // The route to a local database does not tell a host its address.
            if flags.contains(&"0.0.0.0:0") && !self.has_flag("--cluster-listen") {
                flags.extend(["--cluster-listen", "127.0.0.1:0"]);
            }
        }
        flags
    }

    /// Whether to pass `--alone`: no flag is about a cluster, as in most tests.
    fn is_alone(&self) -> bool {
        let says_it =
            |flag: &String| flag.starts_with("--cluster") || ["--join", "--alone", "--storage"].contains(&&**flag);
        self.sabotage.is_none() && self.database.is_none() && !self.flags.iter().any(says_it)
    }

    /// SIGKILL; returns when the host is gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Under a tracer the host is the tracer's child, and the tracer ends with it.
            match traced(child.id()) {
                Some(pid) if !self.wrapper.is_empty() => signal(pid, "KILL"),
                _ => child.kill().unwrap(),
            }
            child.wait().unwrap();
        }
    }

    /// SIGTERM; returns the exit status.
    pub fn stop(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("it runs");
        let pid = if self.wrapper.is_empty() {
            child.id()
        } else {
            traced(child.id()).unwrap_or(child.id())
        };
        signal(pid, "TERM");
        let deadline = Instant::now() + wait::PATIENCE;
        loop {
            match child.try_wait().unwrap() {
                Some(status) => return status,
                None if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(5)),
                None => {
                    self.child = Some(child);
                    panic!("the host ignores SIGTERM");
                }
            }
        }
    }

    /// Removes the data folder. Between a stop and a start.
    pub fn wipe(&mut self) {
        assert!(self.child.is_none(), "it runs");
        std::fs::remove_dir_all(self.data()).unwrap();
    }

    /// Whether the host was started and not ended since.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Whether the host's process has ended by itself.
    pub fn has_ended(&mut self) -> bool {
        let child = self.child.as_mut();
        child.is_some_and(|child| child.try_wait().unwrap().is_some())
    }

    /// The exit status, if the host's process has ended by itself.
    pub fn end(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().unwrap()?;
        self.child = None;
        Some(status)
    }

    /// The id of the process that was started.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    /// The address where the host serves.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The host's URL.
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme(), self.address)
    }

    fn scheme(&self) -> &'static str {
        if self.has_flag("--tls-cert") { "https" } else { "http" }
    }

    fn has_flag(&self, name: &str) -> bool {
        self.flags.iter().any(|flag| flag == name)
    }

    /// A client with a new connection: the owner's, if the port is for TLS or end users.
    pub fn client(&self) -> Client {
        match self.has_flag("--tls-cert") || self.has_flag("--users-issuer") {
            true => self.owner(),
            false => Client::new(self.address),
        }
    }

    /// A client that may do everything.
    pub fn owner(&self) -> Client {
        Client::of_owner(self.address(), self.data().join("admin.sock"))
    }

    /// Has another program take the host over, by default its own.
    pub fn order_restart(&self, binary: Option<&str>) -> Reply {
        let body = json!({ "binary": binary }).to_string();
        self.owner()
            .send(&Request::new("POST", "/v1/cluster/restart").body(body))
    }

    /// Replaces the host's program and waits until the next one serves.
    pub fn restart(&self) -> Reply {
        let reply = self.order_restart(None).expect(202).clone();
        self.next_program();
        reply
    }

    /// Waits for a program that has started after this call began.
    pub fn next_program(&self) {
        let since = Instant::now();
        wait::until("the next program serves", || {
            let uptime = self.view()["uptime_ms"].as_u64()?;
            (Duration::from_millis(uptime) < since.elapsed()).then_some(())
        });
    }

    /// Deploys one of this repository's guests under its own name.
    pub fn deploy(&self, guest: &str) {
        let reply = self.client().deploy(guest, &built::module_bytes(guest));
        assert!(
            [200, 201].contains(&reply.status),
            "deploy of {guest}: {}",
            reply.text()
        );
    }

    /// The host's view of its cluster, from `/v1/cluster`.
    pub fn view(&self) -> Value {
        self.client().fetch("/v1/cluster").value()
    }

    /// A figure of `/metrics`: the sum over all labels of the metric with this name.
    pub fn metric(&self, name: &str) -> Option<f64> {
        Host::metric_in(&self.client().fetch("/metrics").expect(200).text(), name)
    }

    /// Like [`Host::metric`], in an earlier text of `/metrics`.
    pub fn metric_in(text: &str, name: &str) -> Option<f64> {
        let values = text.lines().filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            (series.split('{').next() == Some(name)).then(|| value.parse::<f64>().unwrap())
        });
        values.fold(None, |sum, value| Some(sum.unwrap_or(0.0) + value))
    }

    /// The value of a counter in `/metrics` for one value of its only label.
    pub fn counted(&self, name: &str, label: &str, value: &str) -> u64 {
        let text = self.client().fetch("/metrics").expect(200).text();
        let series = format!("{name}{{{label}=\"{value}\"}} ");
        let value = text.lines().find_map(|line| line.strip_prefix(&series));
        value.map_or(0, |value| value.parse().unwrap())
    }

    /// The host's data folder.
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// The log's segment with the most in it. The host's threads choose the first segment, and others lie ready beside
    /// it.
    pub fn fullest_segment(&self) -> PathBuf {
        let files = std::fs::read_dir(self.data().join("log"))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let used = |file: &PathBuf| std::fs::read(file).unwrap().iter().filter(|byte| **byte != 0).count();
        let segments = files.filter(|file| file.extension().is_some_and(|extension| extension == "seg"));
        segments.max_by_key(used).unwrap()
    }

    /// A folder for a test's other files.
    pub fn scratch(&self) -> &Path {
        self.folder.path()
    }

    /// The host's whole log.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    /// Waits until the host's log has this text: a thread of its own writes the log, some time after the event.
    pub fn has_logged(&self, text: &str) {
        wait::until(&format!("`{text}` is in the host's log"), || {
            self.log().contains(text).then_some(())
        });
    }

    /// The file with the host's log.
    pub fn log_path(&self) -> PathBuf {
        self.folder.path().join("host.log")
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
            // After the panic's message, so that a truncated report still has that.
            eprintln!("--- the end of the host's log\n{}\n---", shown.join("\n"));
        }
    }
}

/// Sends a signal by name.
pub fn signal(pid: u32, name: &str) {
    let status = Command::new("sh")
        .args(["-c", &format!("kill -{name} {pid}")])
        .status()
        .unwrap();
    assert!(status.success(), "kill -{name} {pid}");
}

/// The first child of a process: a tracer's host.
fn traced(pid: u32) -> Option<u32> {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    children.split_whitespace().next()?.parse().ok()
}
