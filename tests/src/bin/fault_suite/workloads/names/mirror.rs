//! A real `granary sync` of the members, and the export that its table must equal.
//!
//! Its PostgreSQL server is not the hosts' storage, so no fault stops it. Both run inside the suite's namespaces.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use granary_tests::postgres::Postgres;
use granary_tests::{built, cli};
use serde_json::Value;
use tempfile::NamedTempFile;

use super::history::Rows;
use crate::clients::Session;
use crate::testbed::address;

/// Short enough that the sync is killed during most faults, and long enough that it also has to outlast a part of them.
const MAX_LIFETIME_MS: u64 = 8000;
const LOG_LINES_SHOWN: usize = 5;

/// The sync and its database; killed when dropped.
#[derive(Debug)]
pub(super) struct Mirror {
    server: Postgres,
    database: String,
    /// The output of all syncs.
    log: NamedTempFile,
    /// The running sync, and the host that it reads from.
    sync: Option<(Child, usize)>,
    next_kill: Duration,
    /// Describes each sync that ended by itself, which no fault justifies.
    pub(super) exits: Vec<String>,
}

impl Mirror {
    /// Starts a database, and a sync from `host`.
    pub(super) fn start(host: usize) -> Mirror {
        let server = Postgres::start();
        let mut mirror = Mirror {
            database: server.create(),
            server,
            log: tempfile::Builder::new().append(true).tempfile().unwrap(),
            sync: None,
            next_kill: Duration::from_millis(MAX_LIFETIME_MS / 2),
            exits: Vec::new(),
        };
        mirror.restart(host);
        mirror
    }

    /// Now and then kills the sync, and starts another on a random host, which may be down or cut off.
    pub(super) fn kill_if_due(&mut self, session: &mut Session<'_>) {
        if session.now() >= self.next_kill {
            self.next_kill = session.now() + Duration::from_millis(session.random.below(MAX_LIFETIME_MS));
            let host = session.any_host();
            session.note(&format!("the sync is killed, and continues through host {host}"));
            self.restart(host);
        }
    }

    /// Replaces the sync only if it has ended or its host is gone, because it must recover from a fault by itself.
    pub(super) fn move_to_one_of(&mut self, hosts: &[usize]) {
        let is_fine = |(child, host): &mut (Child, usize)| hosts.contains(host) && child.try_wait().unwrap().is_none();
        if !self.sync.as_mut().is_some_and(is_fine) {
            self.restart(hosts[0]);
        }
    }

    /// Describes how the table differs from `exported`.
    pub(super) fn compare(&self, exported: &Rows) -> Result<(), String> {
        let mut synced = Rows::new();
        if self.server.sql(&self.database, "SELECT to_regclass('member') IS NULL") == "f" {
            let query = "SELECT jsonb_build_array(key, to_jsonb(member) - 'key' - '_scan' - '_extra') FROM member";
            let lines = self.server.sql(&self.database, query);
            synced.extend(
                lines
                    .lines()
                    .map(|line| serde_json::from_str::<(String, Value)>(line).unwrap()),
            );
        }
        let only =
            |these: &Rows, others: &Rows| Rows::from_iter(these.iter().filter(|it| !others.contains(it)).cloned());
        let (lacking, unexpected) = (only(exported, &synced), only(&synced, exported));
        if lacking.is_empty() && unexpected.is_empty() {
            return Ok(());
        }
        Err(format!(
            "the synced table lacks {} of the export and has {} instead; {}",
            Value::from_iter(lacking.into_iter().map(|(key, row)| format!("{key} {}", row["note"]))),
            Value::from_iter(
                unexpected
                    .into_iter()
                    .map(|(key, row)| format!("{key} {}", row["note"]))
            ),
            self.last_output()
        ))
    }

    fn restart(&mut self, host: usize) {
        self.kill();
        let output = || self.log.as_file().try_clone().unwrap();
        let mut command = granary(host, &["sync", "member", &self.server.url(&self.database)]);
        command.stdin(Stdio::null()).stdout(output()).stderr(output());
        self.sync = Some((command.spawn().unwrap(), host));
    }

    fn kill(&mut self) {
        let Some((mut child, host)) = self.sync.take() else {
            return;
        };
        if let Ok(Some(status)) = child.try_wait() {
            let output = self.last_output();
            (self.exits).push(format!("the sync through host {host} ended with {status}; {output}"));
        }
        let _ = child.kill();
        let _ = child.wait();
    }

    fn last_output(&self) -> String {
        let log = std::fs::read_to_string(self.log.path()).unwrap_or_default();
        let lines = Vec::from_iter(log.lines());
        let last = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
        format!("the sync last printed {last:?}")
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The rows according to the grains' own states.
pub(super) fn export(host: usize) -> Result<Rows, String> {
    let export = cli::run(&mut granary(host, &["export", "member"]));
    if export.code != 0 {
        return Err(format!(
            "the export through host {host} fails: {}",
            export.stderr.trim()
        ));
    }
    let lines = export.stdout.lines().map(serde_json::from_str::<Value>);
    let with_row = lines
        .map(Result::unwrap)
        .filter(|line| !line["state"]["profile"].is_null());
    let row = |line: Value| {
        (
            line["key"].as_str().unwrap().to_owned(),
            line["state"]["profile"].clone(),
        )
    };
    Ok(with_row.map(row).collect())
}

fn granary(host: usize, words: &[&str]) -> Command {
    let mut command = Command::new(built::granary());
    command
        .args(words)
        .args(["--host", &format!("http://{}", address(host))]);
    command
}
