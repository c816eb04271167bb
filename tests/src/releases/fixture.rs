//! An unpacked archive: data directories written by a release, and what a host must find in them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tempfile::TempDir;

use super::{get, keyed_call, read_json, revisions, roll_back};
use crate::{Host, wait};

/// Data directories and their expected contents.
#[derive(Debug)]
pub struct Fixture {
    directory: TempDir,
    /// The result of each read, by `TYPE/KEY/METHOD` with the key percent-encoded.
    expected: BTreeMap<String, Value>,
    /// `revisions` by type, `deleted` grains, and keyed calls with their replies in `repeats`.
    facts: Value,
}

impl Fixture {
    pub(super) fn read(directory: TempDir) -> Fixture {
        Fixture {
            expected: serde_json::from_value(read_json(&directory.path().join("expected.json"))).unwrap(),
            facts: read_json(&directory.path().join("facts.json")),
            directory,
        }
    }

    /// Moves the data directory `name` to a host that has not started yet.
    pub fn install(&self, name: &str, host: &Host) {
        std::fs::rename(self.directory.path().join(name), host.data()).unwrap();
        host.take_machine_code();
    }

    /// A type's first module, as the release's SDK built it. Call this before [`Fixture::install`].
    pub fn module(&self, kind: &str) -> Vec<u8> {
        let hash = self.facts["revisions"][kind][0][1].as_str().unwrap();
        std::fs::read(self.directory.path().join("data/modules").join(hash)).unwrap()
    }

    /// Checks every revision, key, deletion and value.
    pub fn check(&self, host: &Host) {
        for (kind, expected) in self.facts["revisions"].as_object().unwrap() {
            // A cluster member learns of types and revisions in the background.
            wait::until("the host has the type", || {
                (host.client().fetch(&format!("/v1/modules/{kind}")).status == 200).then_some(())
            });
            wait::until_equal("the revisions match", expected.clone(), || revisions(host, kind));
            let page = get(host, &format!("/v1/grains/{kind}?limit=1000"));
            let listed: BTreeSet<String> = serde_json::from_value(page["keys"].clone()).unwrap();
            assert_eq!(listed, self.keys(kind), "keys of {kind}");
        }
        for grain in self.facts["deleted"].as_array().unwrap() {
            let status = get(host, &format!("/v1/grains/{}", grain.as_str().unwrap()));
            assert_eq!(status["exists"], false, "{grain} was deleted");
        }
        for (path, value) in &self.expected {
            assert_eq!(&get(host, &format!("/v1/grains/{path}")), value, "{path}");
        }
    }

    /// Checks that repeating the release's keyed calls returns the original replies and changes nothing.
    pub fn check_repeats(&self, host: &Host) {
        for call in self.facts["repeats"].as_array().unwrap() {
            let [path, key] = ["path", "key"].map(|field| call[field].as_str().unwrap());
            let reply = keyed_call(host, path, &call["body"].to_string(), key);
            assert_eq!(reply.value(), call["reply"], "repeat of {path}");
        }
        self.check(host);
    }

    /// Increments every second counter, so that old and new records are mixed. Call this at most once.
    pub fn write(&mut self, host: &Host) {
        let counters = self
            .expected
            .iter_mut()
            .filter(|(path, _)| path.starts_with("counter/"));
        for (path, value) in counters.step_by(2) {
            *value = (value.as_i64().unwrap() + 1).into();
            let add = format!("{}add", path.strip_suffix("get").unwrap());
            assert_eq!(keyed_call(host, &add, "[1]", "increment").value(), *value, "{add}");
        }
    }

    /// Rolls the counters back by one revision.
    pub fn roll_back(&mut self, host: &Host) {
        let revision = roll_back(host, "counter");
        let revisions = self.facts["revisions"]["counter"].as_array_mut().unwrap();
        let current = revisions.iter().position(|revision| revision[2] == true).unwrap();
        assert_eq!(revision, revisions[current - 1][0]);
        revisions[current][2] = false.into();
        revisions[current - 1][2] = true.into();
    }

    fn keys(&self, kind: &str) -> BTreeSet<String> {
        let prefix = format!("{kind}/");
        let keys = self
            .expected
            .keys()
            .filter_map(|path| path.strip_prefix(&prefix)?.split('/').next());
        keys.map(percent_decoded).collect()
    }
}

fn percent_decoded(key: &str) -> String {
    let mut parts = key.split('%');
    let mut bytes = parts.next().unwrap().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(part.bytes().skip(2));
    }
    String::from_utf8(bytes).unwrap()
}
