//! The directory in which a fixture's files are collected, and the stores of a host that go there.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use granary_tests::postgres::Postgres;
use granary_tests::releases::stores::Store;
use granary_tests::{Host, cli};
use serde_json::Value;
use tempfile::TempDir;

/// Restored hosts dial their peers' recorded addresses, so record a loopback address that no test listens on.
pub(crate) const RECORDED_IP: [u8; 4] = [127, 77, 0, 1];

/// The contents of one archive.
pub(crate) struct Staging(TempDir);

/// An empty database on a server of its own.
pub(crate) struct Database {
    server: Postgres,
    name: String,
}

impl Staging {
    pub(crate) fn new() -> Staging {
        Staging(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// [`Staging::path`] for a command line.
    pub(crate) fn argument(&self, name: &str) -> String {
        self.path(name).to_str().unwrap().to_owned()
    }

    /// Kills a host and adds its data directory.
    pub(crate) fn add_directory(&self, host: &mut Host) {
        host.kill();
        self.copy(&host.data(), "data");
    }

    pub(crate) fn add_backup(&self, host: &Host) {
        cli::granary(host, &["backup", &self.argument("backup")]).ok();
    }

    /// Kills the database's host, and adds the dump and the blob store.
    pub(crate) fn add_database(&self, database: &Database, host: &mut Host) {
        host.kill();
        std::fs::write(self.path("database.sql"), database.server.dump(&database.name)).unwrap();
        if host.blobs().exists() {
            self.copy(&host.blobs(), "blobs");
        }
    }

    /// Adds what a check has to know about one store, such as the IDs that its host has made.
    pub(crate) fn add_facts(&self, store: Store, facts: &Value) {
        write_json(&self.path(store.facts_file()), facts);
    }

    /// Adds a directory by hard links, so nothing may write to it until [`Staging::compress`].
    pub(crate) fn copy(&self, directory: &Path, name: &str) {
        cli::run(Command::new("cp").arg("-al").arg(directory).arg(self.path(name))).ok();
    }

    pub(crate) fn compress(self, archive: &Path) {
        let mut tar = Command::new("tar");
        // The large dictionary lets replicas compress against each other.
        tar.current_dir(&self.0).env("XZ_OPT", "--lzma2=preset=6,dict=64MiB");
        tar.args(["--owner=0", "--group=0", "--numeric-owner", "--mtime=@0", "--sort=name"]);
        tar.args(["compiled", "ballast", "audit.log", "admin.sock"].map(|name| format!("--exclude={name}")));
        cli::run(tar.arg("--hard-dereference").arg("-cJf").arg(archive).arg(".")).ok();
    }
}

impl Database {
    pub(crate) fn new() -> Database {
        let server = Postgres::start();
        let name = server.create();
        Database { server, name }
    }

    /// Starts a host on it, with the machine code of another.
    pub(crate) fn start_host(&self, flags: &[&str], compiled: &Host) -> Host {
        let (url, listen) = (self.server.url(&self.name), SocketAddr::from((RECORDED_IP, 0)));
        let mut host = Host::prepared(flags);
        host.add_flags(&["--storage", &url, "--cluster-listen", &listen.to_string()]);
        host.take_machine_code_of(compiled);
        host.start_again();
        host
    }

    pub(crate) fn sql(&self, statements: &str) -> String {
        self.server.sql(&self.name, statements)
    }
}

pub(crate) fn write_json(path: &Path, value: &Value) {
    std::fs::write(path, format!("{value:#}\n")).unwrap();
}
