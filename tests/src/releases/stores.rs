//! A fixture that holds one application as a killed host's directory, a backup and a PostgreSQL dump.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::{Release, read_json};
use crate::postgres::{self, Postgres};
use crate::{Host, built, cli, recovery};

/// A place where a release has stored an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// `data/`
    Directory,
    /// `backup/`
    Backup,
    /// `database.sql`, with the blob store in `blobs/`
    Database,
}

/// Such a fixture, unpacked.
#[derive(Debug)]
pub struct Stores(TempDir);

impl Store {
    /// All of them.
    pub const ALL: [Store; 3] = [Store::Directory, Store::Backup, Store::Database];

    /// The file with what the recording host has told about this store.
    pub fn facts_file(self) -> &'static str {
        match self {
            Store::Directory => "data.json",
            Store::Backup => "backup.json",
            Store::Database => "database.json",
        }
    }
}

impl Stores {
    /// Unpacks one of a release's archives.
    pub fn of(release: &Release, name: &str) -> Stores {
        Stores(release.extract(name))
    }

    /// The path of a file in the fixture.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// The contents of [`Store::facts_file`].
    pub fn facts(&self, store: Store) -> Value {
        read_json(&self.path(store.facts_file()))
    }

    /// Runs `check` with a host on each of the stores in turn. Without PostgreSQL, the database is skipped.
    pub fn check(&self, stores: &[Store], flags: &[&str], check: impl Fn(&Host, Store)) {
        let mut previous = None;
        for &store in stores {
            println!("store {store:?}");
            let (mut host, mut server) = (Host::prepared(flags), None);
            match store {
                Store::Directory => std::fs::rename(self.path("data"), host.data()).unwrap(),
                Store::Backup => restore(&self.path("backup"), &host),
                Store::Database if !postgres::is_there("compatibility") => continue,
                Store::Database => self.load(server.insert(Postgres::start()), &mut host),
            }
            match &previous {
                Some(previous) => host.take_machine_code_of(previous),
                None => host.take_machine_code(),
            }
            host.start_again();
            if store == Store::Backup {
                assert_eq!(recovery::resume(&host)["was_paused"], true);
            }
            check(&host, store);
            host.kill();
            previous = Some(host);
        }
    }

    fn load(&self, server: &Postgres, host: &mut Host) {
        let (database, blobs) = (server.create(), self.path("blobs"));
        server.load(&database, &self.path("database.sql"));
        host.add_flags(&["--storage", &server.url(&database), "--blobs", blobs.to_str().unwrap()]);
    }
}

/// Restores a backup or an archive into the directory of a host that has not started yet.
pub fn restore(source: &Path, host: &Host) {
    let mut restore = Command::new(built::granary());
    cli::run(restore.arg("restore").arg(source).arg("--data").arg(host.data())).ok();
}
