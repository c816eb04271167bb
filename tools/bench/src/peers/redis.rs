//! Redis behind an axum server: alone against one host, and with two replicas against three hosts.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use super::daemon::{self, Daemon};
use super::install::Package;
use super::workloads::{self, Report, System};
use crate::Outcome;
use crate::cases::Effort;
use crate::cluster::cluster;
use crate::host::Server;

const VERSION: &str = "8.8.0";
pub(super) const SERVER: Package = Package::Conda {
    name: "redis-server",
    version: VERSION,
};
const NEW_KEYS: usize = 10_000;

pub(super) fn compare_standalone(effort: Effort) -> Outcome<Report> {
    let (primary, address) = start("redis", None)?;
    let counter = Server::own(&["redis-counter", &address.to_string(), "0"])?;
    let hosts = [Server::granary(&[])?];
    let ours = System::granary("Granary", &hosts, "counter");
    let theirs = System::behind("Redis behind axum", &counter, &[primary]);
    Ok(Report {
        rows: workloads::counters(effort, &ours, &theirs, NEW_KEYS)?,
        durability: format!(
            "Redis {VERSION} replies after it has synced its append-only file (`appendfsync always`), and Granary \
             after it has synced its log."
        ),
    })
}

/// A write waits for `awaited` of the two replicas.
pub(super) fn compare_replicated(effort: Effort, awaited: usize) -> Outcome<Report> {
    let (primary, address) = start("redis", None)?;
    let mut servers = vec![primary];
    for name in ["replica-1", "replica-2"] {
        servers.push(start(name, Some(address))?.0);
    }
    // `WAIT` counts only replicas that have finished their first synchronization.
    servers[0].wait_for(|| expect(address, "WAIT 2 1000", ":2"))?;
    let counter = Server::own(&["redis-counter", &address.to_string(), &awaited.to_string()])?;
    let hosts = cluster(3)?;
    let ours = System::granary("Granary, three hosts", &hosts, "counter");
    let theirs = System::behind(&format!("Redis, two replicas, WAIT {awaited}"), &counter, &servers);
    Ok(Report {
        rows: workloads::counters(effort, &ours, &theirs, NEW_KEYS)?,
        durability: format!(
            "Redis {VERSION} replies after the primary has synced and {awaited} of 2 replicas acknowledged the write. \
             They have `appendfsync always` too, but `WAIT` does not promise their sync. Granary replies after two of \
             three hosts have synced."
        ),
    })
}

fn start(name: &str, primary: Option<SocketAddr>) -> Outcome<(Daemon, SocketAddr)> {
    let [address] = daemon::free_addresses()?;
    let mut command = daemon::command(SERVER.binary("redis-server")?);
    command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string()]);
    command.args(["--appendonly", "yes", "--appendfsync", "always", "--save", ""]);
    command.args(["--repl-diskless-sync-delay", "0"]);
    if let Some(primary) = primary {
        command.args(["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    }
    let mut server = Daemon::start(name, &mut command)?;
    server.wait_for(|| expect(address, "PING", "+PONG"))?;
    Ok((server, address))
}

fn expect(address: SocketAddr, command: &str, expected: &str) -> Outcome<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(format!("{command}\r\n").as_bytes())?;
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply)?;
    match reply.trim_end() {
        reply if reply == expected => Ok(()),
        reply => Err(format!("{command}: expected `{expected}`, got `{reply}`").into()),
    }
}
