//! One upsert per request behind an axum server, against a host that stores its grains on the same PostgreSQL server.

use std::process::Command;

use super::daemon::{self, Daemon};
use super::install::{Package, output_of};
use super::workloads::{self, Report, System};
use crate::Outcome;
use crate::cases::Effort;
use crate::postgres::{sql, start_counters};

pub(super) const VERSION: &str = "18.6";
pub(super) const SERVER: Package = Package::Conda {
    name: "postgresql",
    version: VERSION,
};
const NEW_KEYS: usize = 10_000;

/// Starts an empty server, and also returns its URL.
pub(super) fn start() -> Outcome<(Daemon, String)> {
    let data = daemon::directory("postgres")?.join("data");
    let flags = ["--username=bench", "--auth=trust", "--locale=C", "--encoding=UTF8"];
    output_of(unprivileged("initdb")?.args(flags).arg("-D").arg(&data))?;
    let [address] = daemon::free_addresses()?;
    let mut command = unprivileged("postgres")?;
    command.arg("-D").arg(&data);
    command.args(["-h", "127.0.0.1", "-p", &address.port().to_string(), "-k", ""]);
    // System V memory goes away with the sandbox. The default would leave files in /dev/shm.
    command.args(["-c", "dynamic_shared_memory_type=sysv"]);
    let mut server = Daemon::start("postgres", &mut command)?;
    let url = format!("postgres://bench@{address}/postgres?sslmode=disable");
    server.wait_for(|| sql(&url, "SELECT 1"))?;
    Ok((server, url))
}

pub(super) fn compare(effort: Effort) -> Outcome<Report> {
    let (server, url) = start()?;
    let (host, counter) = start_counters(&url)?;
    let mut ours = System::granary("Granary on PostgreSQL", std::slice::from_ref(&host), "counter");
    ours.pids.push(server.pid());
    let theirs = System::behind("PostgreSQL behind axum", &counter, &[server]);
    Ok(Report {
        rows: workloads::counters(effort, &ours, &theirs, NEW_KEYS)?,
        durability: format!(
            "Both reply after PostgreSQL {VERSION} has synced the commit to its WAL (`synchronous_commit = on`)."
        ),
    })
}

/// PostgreSQL does not run as root, which every user is inside the sandbox.
fn unprivileged(binary: &str) -> Outcome<Command> {
    let mut command = daemon::command("unshare");
    command.args(["--map-user=65534", "--map-group=65534"]);
    command.arg(SERVER.binary(binary)?);
    Ok(command)
}
