//! A host as a child process.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::thread;

use granary_sdk::log::Level;
use granary_sdk::rows::Indexed;
use granary_sdk::{Context, Grain, testing};
use tempfile::TempDir;

use crate::binary;
use crate::http::Http;
use crate::launch::launch;

/// Lines of the host's log that a failed test shows.
const LOG_LINES: usize = 40;

/// A Granary host that runs as a child process. See the [crate documentation](crate) for an example.
///
/// Dropping it kills the process and removes its data directory. If the test is panicking, it also prints the end of
/// the host's log.
#[derive(Debug)]
pub struct Host {
    binary: PathBuf,
    folder: TempDir,
    child: RefCell<Option<Child>>,
    http: Http,
    outside: Context,
}

impl Host {
    /// Starts a host with an empty data directory and a free port.
    ///
    /// # Panics
    /// If the `granary` binary is not found, or the host does not start.
    pub fn start() -> Self {
        Self::start_from(binary::installed())
    }

    /// Like [`Host::start`], but runs the given binary.
    ///
    /// # Panics
    /// As for [`Host::start`].
    pub fn start_from(binary: impl Into<PathBuf>) -> Self {
        let folder = tempfile::Builder::new().prefix("granary-testkit-").tempdir();
        let http = Http::default();
        let host = Self {
            binary: binary.into(),
            folder: folder.expect("a test needs a temporary folder"),
            child: RefCell::new(None),
            outside: testing::connect(http.clone()),
            http,
        };
        host.restart();
        host
    }

    /// Builds the crate under test as a module and deploys it.
    ///
    /// # Panics
    /// If the build or the deploy fails. The message includes the compiler's or the host's output.
    pub fn deploy(&self) {
        self.deploy_crate(".");
    }

    /// Builds and deploys another crate. The path is relative to the crate under test, such as `"../player"`.
    ///
    /// # Panics
    /// As for [`Host::deploy`].
    pub fn deploy_crate(&self, folder: impl AsRef<Path>) {
        let own = std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from("."), PathBuf::from);
        self.run_deploy(&own.join(folder), &[]);
    }

    /// Deploys a `.wasm` file.
    ///
    /// # Panics
    /// If the deploy fails.
    pub fn deploy_module(&self, module: impl AsRef<Path>) {
        self.run_deploy(Path::new("."), &[module.as_ref().as_os_str()]);
    }

    fn run_deploy(&self, folder: &Path, module: &[&OsStr]) {
        let mut command = binary::command(&self.binary);
        command.arg("deploy").args(module).args(["--host", &self.url()]);
        let run = command.current_dir(folder).output();
        let run = run.unwrap_or_else(|error| binary::did_not_run(&self.binary, &error));
        assert!(
            run.status.success(),
            "`granary deploy` failed:\n{}",
            String::from_utf8_lossy(&run.stderr)
        );
    }

    /// Returns a typed client, like [`Context::grain`], that calls the grain over HTTP.
    pub fn grain<G: Grain>(&self, key: impl Into<String>) -> G::Client<'_> {
        self.outside.grain::<G>(key)
    }

    /// Returns the indexes of `G`, like [`Context::find`], for lookups over HTTP.
    pub fn find<G: Indexed>(&self) -> G::Indexes<'_> {
        self.outside.find::<G>()
    }

    /// Returns the context of an external client, for using [`Context::all`], [`Context::run`] or [`Context::call_raw`]
    /// in a test.
    pub fn outside(&self) -> &Context {
        &self.outside
    }

    /// Creates a context whose calls carry this idempotency key, so that a retried call takes effect only once.
    pub fn idempotent(&self, key: &str) -> Context {
        testing::connect(self.http.with_key(key))
    }

    /// Returns the host's URL, for other clients. A restart picks a new port.
    pub fn url(&self) -> String {
        self.http.url()
    }

    /// Returns the grains' records among the last 1,000 that the host has logged since it started, oldest first.
    ///
    /// # Panics
    /// If the host does not respond.
    pub fn logs(&self) -> Vec<(Level, String)> {
        self.http.logs()
    }

    /// Kills the host with SIGKILL, to simulate a crash. Calls fail until [`Host::restart`].
    pub fn kill(&self) {
        if let Some(mut child) = self.child.take() {
            // A host that has ended by itself can't be killed: that's as good.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Restarts the host on the same data directory, killing it first if it is running.
    ///
    /// # Panics
    /// If the host does not start.
    pub fn restart(&self) {
        self.kill();
        let log = File::options().create(true).append(true).open(self.log());
        let mut command = binary::command(&self.binary);
        command
            .args(["up", "--alone", "--listen", "127.0.0.1:0", "--data"])
            .arg(self.folder.path().join("data"))
            // No settings file of the crate's.
            .current_dir(self.folder.path())
            .stderr(log.expect("the temporary folder can be written"));
        let (child, url) = launch(&mut command, |_| {}).unwrap_or_else(|error| match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::TimedOut => panic!("the host didn't start: {error}"),
            _ => binary::did_not_run(&self.binary, &error),
        });
        self.child.replace(Some(child));
        self.http.set_url(url);
    }

    fn log(&self) -> PathBuf {
        self.folder.path().join("log")
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill();
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        if thread::panicking() && !log.is_empty() {
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            eprintln!("\nThe host's log ends with:\n{end}");
        }
    }
}
