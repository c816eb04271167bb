//! The workloads that run on Granary and a peer in turns, and the check of their counters.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use futures_util::future::try_join_all;

use super::daemon::Daemon;
use crate::cases::Effort;
use crate::cases::compared::{Compared, Figures};
use crate::connection::Connection;
use crate::host::{Server, post_json};
use crate::load::{self, Call, Load, Measured, Until};
use crate::table::{median, thousands};
use crate::{Outcome, cpu_time, sockets};

/// The columns of a [`Report`].
pub(super) const HEADS: &[&str] = &[
    "workload",
    "system",
    "calls/s",
    "p50 ms",
    "p99 ms",
    "CPU µs/call",
    "rate ratio",
    "CPU ratio",
];
const ROUNDS: usize = 5;
/// Name, connections and keys.
const EXISTING_KEYS: [(&str, usize, usize); 3] = [
    ("1,000 keys, 64 connections", 64, 1000),
    ("one key, 16 connections", 16, 1),
    ("1,000 keys, one connection", 1, 1000),
];
pub(super) const CONNECTIONS: usize = 64;

/// The results of one comparison.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) rows: Vec<Vec<String>>,
    /// What a reply of each side guarantees.
    pub(super) durability: String,
}

/// One side of a comparison: something that serves counters over HTTP.
#[derive(Debug)]
pub(super) struct System {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    pub(super) add: Call,
    /// The processes whose CPU time counts, with their descendants.
    pub(super) pids: Vec<u32>,
}

impl System {
    /// Hosts, of which the first receives the calls.
    pub(super) fn granary(name: &str, hosts: &[Server], grain_type: &'static str) -> System {
        System {
            name: name.to_owned(),
            address: hosts[0].address(),
            add: Call::add(grain_type, ""),
            pids: hosts.iter().map(Server::pid).collect(),
        }
    }

    /// A database behind a server that has Granary's routes.
    pub(super) fn behind(name: &str, front: &Server, database: &[Daemon]) -> System {
        System {
            name: name.to_owned(),
            address: front.address(),
            add: Call::add("counter", ""),
            pids: database.iter().map(Daemon::pid).chain([front.pid()]).collect(),
        }
    }
}

/// Runs the counter's workloads, and returns two rows for each. A run creates `new_keys` keys in the last one.
pub(super) fn counters(effort: Effort, ours: &System, theirs: &System, new_keys: usize) -> Outcome<Vec<Vec<String>>> {
    let mut rows = Vec::new();
    for (index, (workload, connections, keys)) in EXISTING_KEYS.into_iter().enumerate() {
        let prefix = format!("key-{index}-");
        let mut sides = [ours, theirs].map(Side::new);
        for side in &mut sides {
            side.run(&prefix, CONNECTIONS, keys, Until::EachKey)?;
        }
        let run = |side: &mut Side| side.measure(&prefix, connections, keys, effort.timed());
        rows.extend(compare(effort, workload, sides, run, Side::verify)?);
    }
    let keys = effort.of(new_keys);
    let workload = format!("{} new keys, {CONNECTIONS} connections", thousands(keys as f64));
    let run = |side: &mut Side| {
        let prefix = format!("new-{}-", side.acknowledged.len());
        side.measure(&prefix, CONNECTIONS, keys, Until::EachKey)
    };
    rows.extend(compare(
        effort,
        &workload,
        [ours, theirs].map(Side::new),
        run,
        Side::verify,
    )?);
    Ok(rows)
}

/// Runs `count` workflows of the type `flow` at a time, each of which adds 1 to the counter `shared`.
pub(super) fn workflows(effort: Effort, ours: &System, theirs: &System, count: usize) -> Outcome<[Vec<String>; 2]> {
    let count = effort.of(count);
    let workload = format!("{} workflows, {CONNECTIONS} connections", thousands(count as f64));
    let run = |side: &mut Side| {
        let prefix = format!("flow-{}-", side.acknowledged.len());
        side.measure(&prefix, CONNECTIONS, count, Until::EachKey)
    };
    let sides = [ours, theirs].map(|system| Side {
        call: Call {
            grain_type: "flow",
            method: "run",
            ..system.add.clone()
        },
        ..Side::new(system)
    });
    compare(effort, &workload, sides, run, Side::verify_shared)
}

/// A system's name, and a function that returns the deliveries per second in its room of a given key.
pub(super) type Rooms<'a> = (&'a str, &'a dyn Fn(&str) -> Outcome<f64>);

/// Compares rooms in the same order as [`Compared`] does counters. Each run has a new room.
pub(super) fn rooms(effort: Effort, subscribers: usize, ours: Rooms, theirs: Rooms) -> Outcome<[Vec<String>; 2]> {
    let workload = format!("room, {} subscribers", thousands(subscribers as f64));
    eprintln!("  {workload}");
    let mut rounds = Vec::new();
    for round in 0..if effort.is_quick { 1 } else { ROUNDS } {
        let run = |(name, deliveries): Rooms, run: &str| {
            deliveries(&format!("{round}-{run}")).map_err(|error| format!("{name}: {error}"))
        };
        let [a, b, c, d] = [run(ours, "a")?, run(theirs, "a")?, run(theirs, "b")?, run(ours, "b")?];
        if b + c == 0.0 || a + d == 0.0 {
            return Err("a room delivered nothing during a round".into());
        }
        rounds.push((a.midpoint(d), b.midpoint(c)));
    }
    let of = |value: fn(&(f64, f64)) -> f64| median(rounds.iter().map(value).collect());
    let row = |name: &str, rate: f64, ratio: &str| {
        let cells = [&workload, name, &thousands(rate), "-", "-", "-", ratio, "-"];
        cells.map(str::to_owned).to_vec()
    };
    let ratio = format!("{:.2}x", of(|(ours, theirs)| ours / theirs));
    Ok([
        row(ours.0, of(|round| round.0), &ratio),
        row(theirs.0, of(|round| round.1), "-"),
    ])
}

pub(super) fn compare<'a>(
    effort: Effort,
    workload: &str,
    [mut ours, mut theirs]: [Side<'a>; 2],
    run: impl Fn(&mut Side) -> Outcome<Measured>,
    verify: fn(&Side<'a>) -> Outcome<()>,
) -> Outcome<[Vec<String>; 2]> {
    eprintln!("  {workload}");
    let compared = Compared::measure(effort, || run(&mut ours), || run(&mut theirs))?;
    verify(&ours)?;
    verify(&theirs)?;
    let row = |side: &Side, figures: &Figures, ratios: [String; 2]| {
        if figures.rate == 0.0 {
            return Err(format!(
                "{}: no call finished during a round; is the machine busy?",
                side.system.name
            ));
        }
        let mut row = vec![workload.to_owned(), side.system.name.clone(), thousands(figures.rate)];
        row.extend([figures.p50_ms, figures.p99_ms].map(|ms| format!("{ms:.2}")));
        row.push(thousands(side.cpu_us_per_call()));
        row.extend(ratios);
        Ok(row)
    };
    let ratios = [compared.ratio, ours.cpu_us_per_call() / theirs.cpu_us_per_call()];
    Ok([
        row(&ours, &compared.ours, ratios.map(|ratio| format!("{ratio:.2}x")))?,
        row(&theirs, &compared.other, ["-", "-"].map(str::to_owned))?,
    ])
}

/// What one system has done during a workload.
pub(super) struct Side<'a> {
    pub(super) system: &'a System,
    pub(super) call: Call,
    /// The keys to draw from, if they are not all equally likely.
    pub(super) weighted_keys: Option<&'a [usize]>,
    /// The acknowledged adds of each key, by the keys' prefix.
    pub(super) acknowledged: BTreeMap<String, Vec<u32>>,
    cpu_us: f64,
    calls: f64,
}

impl Side<'_> {
    pub(super) fn new(system: &System) -> Side<'_> {
        Side {
            system,
            call: system.add.clone(),
            weighted_keys: None,
            acknowledged: BTreeMap::new(),
            cpu_us: 0.0,
            calls: 0.0,
        }
    }

    fn run(&mut self, prefix: &str, connections: usize, keys: usize, until: Until) -> Outcome<Measured> {
        let load = Load {
            to: self.system.address,
            call: Call {
                prefix: prefix.to_owned(),
                ..self.call.clone()
            },
            connections,
            keys,
            until,
        };
        let measured =
            load::run_on(&load, self.weighted_keys).map_err(|error| format!("{}: {error}", self.system.name))?;
        let totals = self.acknowledged.entry(prefix.to_owned()).or_insert(vec![0; keys]);
        for (total, adds) in totals.iter_mut().zip(&measured.acked) {
            *total += adds;
        }
        Ok(measured)
    }

    /// Like `run`, and counts towards the CPU time per call.
    pub(super) fn measure(&mut self, prefix: &str, connections: usize, keys: usize, until: Until) -> Outcome<Measured> {
        let before = cpu_time::total_us(&self.system.pids)?;
        let measured = self.run(prefix, connections, keys, until)?;
        self.cpu_us += cpu_time::total_us(&self.system.pids)? - before;
        self.calls += measured.calls();
        Ok(measured)
    }

    fn cpu_us_per_call(&self) -> f64 {
        self.cpu_us / self.calls
    }

    /// Fails unless the counter `shared` equals the acknowledged workflows.
    fn verify_shared(&self) -> Outcome<()> {
        let System { name, address, add, .. } = self.system;
        let value = post_json(*address, &format!("{}/{}/shared/add", add.root, add.grain_type), "[0]")?;
        let expected: u32 = self.acknowledged.values().flatten().sum();
        if value.trim().parse() != Ok(expected) {
            return Err(format!("{name}: the shared counter is `{value}` after {expected} workflows").into());
        }
        Ok(())
    }

    /// Fails unless every counter equals its acknowledged adds. Adding zero reads a counter on every system.
    fn verify(&self) -> Outcome<()> {
        let System { name, address, add, .. } = self.system;
        for (prefix, totals) in &self.acknowledged {
            let read = Call {
                prefix: prefix.clone(),
                body: |_, _| "[0]".into(),
                ..add.clone()
            };
            let check = async |first: usize| -> Outcome<()> {
                let (mut connection, mut request) = (Connection::open(*address).await?, Vec::new());
                for (key, expected) in totals.iter().enumerate().skip(first).step_by(CONNECTIONS) {
                    read.render(*address, key, 0, &mut request);
                    let value = String::from_utf8_lossy(connection.call(&request).await?);
                    if value.trim().parse() != Ok(*expected) {
                        let wrong = format!("counter {prefix}{key} is `{value}` after {expected} acknowledged adds");
                        return Err(wrong.into());
                    }
                }
                Ok(())
            };
            let checks = try_join_all((0..CONNECTIONS.min(totals.len())).map(check));
            sockets::run(checks).map_err(|error| format!("{name}: {error}"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};

    use super::*;

    /// Adds three times to a counter that applies each add `factor` times, and verifies it.
    fn verify_with(factor: i64) -> Outcome<()> {
        let runtime = tokio::runtime::Runtime::new()?;
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
        let system = System {
            name: "peer".to_owned(),
            address: listener.local_addr()?,
            add: Call::add("counter", ""),
            pids: Vec::new(),
        };
        let value = Arc::new(AtomicI64::new(0));
        let add = move |axum::Json([n]): axum::Json<[i64; 1]>| async move {
            (value.fetch_add(n * factor, Ordering::SeqCst) + n * factor).to_string()
        };
        runtime.spawn(axum::serve(listener, axum::Router::new().fallback(add)).into_future());
        let mut side = Side::new(&system);
        for _ in 0..3 {
            side.run("key-", 1, 1, Until::EachKey)?;
        }
        side.verify()
    }

    #[test]
    fn a_counter_must_equal_its_acknowledged_adds() {
        verify_with(1).unwrap();
        let errors = [0, 2].map(|factor| verify_with(factor).unwrap_err().to_string());
        assert_eq!(errors[0], "peer: counter key-0 is `0` after 3 acknowledged adds");
        assert_eq!(errors[1], "peer: counter key-0 is `6` after 3 acknowledged adds");
    }
}
