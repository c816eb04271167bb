//! What balancing does for hosts that are nearly full, while some keys have much of the work.
//!
//! Four hosts have a quarter of a processor each. They're offered so many calls that balanced hosts are 92 % busy. The
//! same load goes to hosts that keep their grains where hashing has put them.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::cluster::{cluster_of, processor_us};
use crate::cpu_share::CpuShare;
use crate::host::Server;
use crate::load::{self, Call};
use crate::open::{self, Keys, Offer};
use crate::picture::{self, Line, Panel};

const HOSTS: usize = 4;
/// Processors of each host.
const SHARE: f64 = 0.25;
const KEYS: usize = 2000;
/// How uneven the keys are: the n-th gets `1/n^SKEW` of the first one's calls.
const SKEW: f64 = 1.0;
/// How busy balanced hosts are to be.
const LOAD: f64 = 0.92;
/// Calls a second with which the search for that load begins.
const FIRST_RATE: f64 = 400.0;
const ROUND: Duration = Duration::from_secs(5);
/// Calls that take longer don't count as served.
const IN_TIME_US: u32 = 1_000_000;

/// Prints how much was served and how busy the hosts were, every few seconds, and draws it into the documents.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let rounds = if is_quick { 4 } else { 16 };
    let rate = rate()?;
    let mut panels = Vec::new();
    for (title, flags) in [
        ("CPU usage per host (%), hashing alone", &["--no-balance"][..]),
        ("CPU usage per host (%), balanced", &[][..]),
    ] {
        println!(
            "{title}: {rate:.0} calls/s to {HOSTS} hosts with {SHARE} processors each, {KEYS} keys by n^-{SKEW}\n"
        );
        println!(
            "| seconds | served in time | p50 ms | p99 ms | processor of each host | highest / mean | migrations |"
        );
        println!("|---|---|---|---|---|---|---|");
        let cluster = Cluster::start(flags)?;
        let mut busy: Vec<Vec<f64>> = Vec::new();
        for round in 1..=rounds {
            let found = cluster.offer(rate)?;
            println!("| {} | {}", round * ROUND.as_secs(), found.row());
            busy.push(found.busy);
        }
        println!();
        panels.push(panel(title, &busy));
    }
    if !is_quick {
        picture::save(Path::new("docs/balance.svg"), "seconds", &panels)?;
    }
    Ok(())
}

/// Calls a second with which balanced hosts are as busy as they're to be.
fn rate() -> Outcome<f64> {
    let cluster = Cluster::start(&[])?;
    let mut rate = FIRST_RATE;
    for _ in 0..6 {
        let mean = cluster.offer(rate)?.mean();
        eprintln!("{rate:.0} calls/s make balanced hosts {:.0} % busy", mean * 100.0);
        rate *= LOAD / mean;
    }
    Ok(rate)
}

/// Hosts with a part of a processor each.
struct Cluster {
    hosts: Vec<Server>,
    /// Behind the hosts: a group can only be removed when it's empty.
    _shares: Vec<CpuShare>,
}

impl Cluster {
    /// Starts the hosts, with all grains in memory.
    fn start(flags: &[&str]) -> Outcome<Cluster> {
        let shares: Vec<CpuShare> = (0..HOSTS).map(|_| CpuShare::new(SHARE)).collect::<Outcome<_>>()?;
        let hosts = cluster_of(HOSTS, |place, cluster| {
            Server::limited(&shares[place], &[cluster, flags].concat())
        })?;
        hosts[0].deploy("probe")?;
        load::touch(hosts[0].address(), &Call::compute(), KEYS)?;
        Ok(Cluster { hosts, _shares: shares })
    }

    /// Offers so many calls a second for a round.
    fn offer(&self, rate: f64) -> Outcome<Round> {
        let (began, before, migrated) = (Instant::now(), self.busy_us()?, self.migrated()?);
        let answered = open::run(&Offer {
            to: self.hosts.iter().map(Server::address).collect(),
            call: Call::compute(),
            keys: Keys::skewed(KEYS, SKEW),
            rate,
            connections: 256,
            warm_up: Duration::ZERO,
            time: ROUND,
        })?;
        let available = began.elapsed().as_secs_f64() * SHARE * 1e6;
        let after = self.busy_us()?;
        let busy = after
            .iter()
            .zip(&before)
            .map(|(after, before)| (after - before) / available);
        let in_time = answered.accepted_us.partition_point(|us| *us <= IN_TIME_US);
        Ok(Round {
            served: in_time as f64 / (answered.accepted_us.len() + answered.refused_us.len()) as f64,
            p50_ms: answered.accepted_ms(0.5),
            p99_ms: answered.accepted_ms(0.99),
            busy: busy.collect(),
            migrations: self.migrated()? - migrated,
        })
    }

    fn busy_us(&self) -> Outcome<Vec<f64>> {
        let hosts = self.hosts.iter();
        hosts.map(|host| processor_us(std::slice::from_ref(host))).collect()
    }

    fn migrated(&self) -> Outcome<f64> {
        self.hosts
            .iter()
            .map(|host| host.metric("granary_balanced_total"))
            .sum()
    }
}

/// What hosts did with the calls of one round.
struct Round {
    /// The part of the calls that was answered in time.
    served: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// The part of its share of the processor that each host has used.
    busy: Vec<f64>,
    migrations: f64,
}

impl Round {
    fn mean(&self) -> f64 {
        self.busy.iter().sum::<f64>() / self.busy.len() as f64
    }

    /// The cells of a table.
    fn row(&self) -> String {
        let each: Vec<String> = self.busy.iter().map(|busy| format!("{:.0} %", busy * 100.0)).collect();
        format!(
            "{:.1} % | {:.1} | {:.0} | {} | {:.2} | {:.0} |",
            self.served * 100.0,
            self.p50_ms,
            self.p99_ms,
            each.join(", "),
            self.busy.iter().copied().fold(0.0, f64::max) / self.mean(),
            self.migrations,
        )
    }
}

fn panel(title: &'static str, busy: &[Vec<f64>]) -> Panel {
    const COLOURS: [&str; HOSTS] = ["#1b7837", "#762a83", "#b2182b", "#2166ac"];
    let line = |(host, colour)| {
        let points = busy.iter().enumerate().map(|(round, busy)| {
            let end = (round + 1) as f64 * ROUND.as_secs_f64();
            (end, busy[host] * 100.0)
        });
        Line::new(&format!("host {}", host + 1), colour, points)
    };
    Panel {
        title,
        lines: COLOURS.into_iter().enumerate().map(line).collect(),
    }
}
