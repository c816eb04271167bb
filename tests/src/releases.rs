//! Fixtures of earlier releases, from `tests/releases`. See docs/compatibility.md for the layout.

use std::path::{Path, PathBuf};

use serde_json::Value;
use tempfile::TempDir;

use crate::{Host, Reply, Request, built, wait};

pub mod application;
pub mod editions;
pub mod effects;
mod fixture;
mod routes;
pub mod stores;
pub mod surface;
pub mod tasks;
pub mod transactions;

pub use fixture::Fixture;

/// A release, named by its commit.
#[derive(Clone, Debug)]
pub struct Release(pub String);

/// All releases, oldest first.
pub fn all() -> Vec<Release> {
    let list = std::fs::read_to_string(root().join("RELEASES")).unwrap();
    let names: Vec<&str> = list.lines().collect();
    for entry in std::fs::read_dir(root()).unwrap().map(Result::unwrap) {
        let is_listed = names.iter().any(|name| entry.file_name() == *name);
        assert!(is_listed || entry.path().is_file(), "{entry:?} is not in RELEASES");
    }
    names.into_iter().map(|name| Release(name.to_owned())).collect()
}

/// The releases that have the `effects` fixture: all but the first two, which had no effects.
pub fn with_effects() -> Vec<Release> {
    all().split_off(2)
}

/// The releases that have the `tasks` fixture: those since 0.4.0.
pub fn with_tasks() -> Vec<Release> {
    all().split_off(3)
}

/// The releases that have the fixtures `application`, `transactions` and `guides`: those since 0.5.0.
pub fn with_applications() -> Vec<Release> {
    all().split_off(4)
}

/// The release that has the `editions` fixture.
pub fn last_with_editions() -> Release {
    Release("7504adb0".to_owned())
}

impl Release {
    /// The path of one of the release's fixtures.
    pub fn path(&self, name: &str) -> PathBuf {
        root().join(&self.0).join(name)
    }

    /// The path of one of the release's archives.
    pub fn archive(&self, name: &str) -> PathBuf {
        self.path(&format!("{name}.tar.xz"))
    }

    /// Unpacks the archive `stopped`, `killed` or `cluster`.
    pub fn unpack(&self, name: &str) -> Fixture {
        Fixture::read(self.extract(name))
    }

    /// Extracts one of the release's archives into a temporary directory.
    pub fn extract(&self, name: &str) -> TempDir {
        println!("release {}, fixture `{name}`", self.0);
        let directory = tempfile::tempdir().unwrap();
        granary_unpack::unpack(&self.archive(name), directory.path()).unwrap();
        directory
    }
}

/// Sends a read or a keyed call, and retries while the error is retryable: a host may still be compiling or joining.
pub fn send(host: &Host, request: &Request<'_>) -> Reply {
    wait::within(4 * wait::PATIENCE, "the request has a final result", || {
        let reply = host.client().send(request);
        (reply.status < 400 || reply.json()["retryable"] != true).then_some(reply)
    })
}

/// GETs a path and returns its value.
pub fn get(host: &Host, path: &str) -> Value {
    send(host, &Request::new("GET", path)).value()
}

/// Calls `TYPE/KEY/METHOD` with an idempotency key.
pub fn keyed_call(host: &Host, path: &str, body: &str, key: &str) -> Reply {
    let request = Request::new("POST", format!("/v1/grains/{path}"));
    send(host, &request.header("idempotency-key", key).body(body))
}

/// Deploys a module, whether or not it or the type's current one has the rules of an earlier edition.
pub fn deploy(host: &Host, kind: &str, module: &[u8]) -> Reply {
    let request = Request::new("PUT", format!("/v1/modules/{kind}?allow={kind}.edition"));
    host.client().send(&request.body(module))
}

/// Rolls a type back, and returns the revision that is current now.
pub fn roll_back(host: &Host, kind: &str) -> Value {
    let request = Request::new("POST", format!("/v1/deploys/rollback?types={kind}"));
    host.client().send(&request).value()["types"][0]["module"]["revision"].take()
}

/// The same code with an extra custom section, which makes it a new revision.
pub fn revised(module: &[u8], tag: u8) -> Vec<u8> {
    [module, &[0, 3, 1, b'r', tag]].concat()
}

/// A type's revisions, each as `[number, hash, is current]`.
pub fn revisions(host: &Host, kind: &str) -> Value {
    let module = get(host, &format!("/v1/modules/{kind}"));
    let summary = |revision: &Value| ["revision", "blake3", "current"].map(|field| revision[field].clone());
    module["revisions"].as_array().unwrap().iter().map(summary).collect()
}

fn root() -> PathBuf {
    built::repository().join("tests/releases")
}

fn read_json(path: &Path) -> Value {
    let bytes = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&bytes).unwrap()
}
