//! The cost of a join: a fourth host joins three that hold many grains, while clients make keyed calls.
//!
//! `GRANARY_BENCH_GRAINS` sets the number of grains. The time runs from the start of the new host until every host
//! reports that no slot is degraded.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::Outcome;
use crate::cases::Effort;
use crate::cluster::{cluster, processor_us, total};
use crate::connection::Connection;
use crate::host::Server;
use crate::load::{self, Call, Chance};

const GRAINS: usize = 50_000;
const CLIENTS: u64 = 8;
const TIMEOUT: Duration = Duration::from_secs(600);

/// The calls of one client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Calls {
    count: u64,
    pub(crate) failed: u64,
    pub(crate) longest: Duration,
}

/// Prints one row, and fails if a call has failed.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let grains = Effort { is_quick }.grains(GRAINS)?;
    let mut hosts = cluster(3)?;
    let to = hosts[0].address();
    load::touch(to, &Call::add("counter", "key-"), grains)?;
    wait_until_replicated(&hosts)?;
    let counters = |hosts: &[Server]| -> Outcome<[f64; 3]> {
        let sent = total(hosts, "granary_cluster_sent_bytes_total")?;
        Ok([processor_us(hosts)?, sent, total(hosts, "granary_cluster_busy_total")?])
    };
    let (before, began, is_done) = (counters(&hosts)?, Instant::now(), &AtomicBool::new(false));
    let (joined, clients) = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|client| scope.spawn(move || call(to, client, grains, is_done)))
            .collect();
        let joined = join(&mut hosts).map(|()| began.elapsed());
        is_done.store(true, Ordering::Relaxed);
        (
            joined,
            clients.into_iter().map(|client| client.join()).collect::<Vec<_>>(),
        )
    });
    let (seconds, after) = (joined?.as_secs_f64(), counters(&hosts)?);
    let mut all = Calls::default();
    for client in clients {
        let calls = client.map_err(|_| "a client panicked")??;
        (all.count, all.failed) = (all.count + calls.count, all.failed + calls.failed);
        all.longest = all.longest.max(calls.longest);
    }
    println!(
        "| grains | seconds | calls | failed | longest call ms | CPU s, all hosts | MB between hosts | rounds over 100 ms |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    println!(
        "| {grains} | {seconds:.1} | {} | {} | {} | {:.1} | {:.0} | {} |\n",
        all.count,
        all.failed,
        all.longest.as_millis(),
        (after[0] - before[0]) / 1e6,
        (after[1] - before[1]) / 1e6,
        after[2] - before[2],
    );
    match all.failed {
        0 => Ok(()),
        failed => Err(format!("{failed} keyed calls failed during the join").into()),
    }
}

fn join(hosts: &mut Vec<Server>) -> Outcome<()> {
    let token: Value = serde_json::from_str(&hosts[0].request_as_owner("POST", "/v1/cluster/token")?)?;
    let token = token["token"].as_str().ok_or("no token")?;
    let flags = [
        "--cluster-listen",
        "127.0.0.1:0",
        "--cluster-join-after",
        "200ms",
        "--join",
        token,
    ];
    hosts.push(Server::bare(&flags)?);
    wait_until_replicated(hosts)
}

pub(crate) fn wait_until_replicated(hosts: &[Server]) -> Outcome<()> {
    let is_replicated = |host: &Server| -> Outcome<bool> {
        let view: Value = serde_json::from_str(&host.request("GET", "/v1/cluster", b"")?)?;
        let members = view["members"].as_array().ok_or("no members")?;
        let configured = members.iter().filter(|member| member["in_configuration"] == true);
        let cluster = &view["cluster"];
        Ok(configured.count() == hosts.len() && cluster["slots_arriving"] == 0 && cluster["slots_degraded"] == 0)
    };
    let deadline = Instant::now() + TIMEOUT;
    while !hosts.iter().all(|host| is_replicated(host).unwrap_or(false)) {
        if Instant::now() > deadline {
            return Err(format!("slots are still degraded after {TIMEOUT:?}").into());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Calls random grains, one at a time and each with a new idempotency key, until `is_done`.
pub(crate) fn call(to: SocketAddr, client: u64, grains: usize, is_done: &AtomicBool) -> std::io::Result<Calls> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let (mut connection, mut chance) = (Connection::open(to).await?, Chance(client));
        let mut calls = Calls::default();
        while !is_done.load(Ordering::Relaxed) {
            let request = format!(
                "POST /v1/grains/counter/key-{}/add HTTP/1.1\r\nhost: {to}\r\nidempotency-key: {client}-{}\r\n\
                 content-length: 3\r\n\r\n[1]",
                chance.below(grains),
                calls.count,
            );
            let sent = Instant::now();
            if let Err(error) = connection.call(request.as_bytes()).await {
                eprintln!("a call failed: {error}");
                calls.failed += 1;
                connection = Connection::open(to).await?;
            }
            calls.count += 1;
            calls.longest = calls.longest.max(sent.elapsed());
        }
        Ok(calls)
    })
}
