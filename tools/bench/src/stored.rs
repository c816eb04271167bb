//! The memory that a replica needs for a stored grain that is not resident.
//!
//! Three hosts all replicate every grain. Their caches fill up with the first grains, so the result is the slope between
//! half of the grains and all of them. `GRANARY_BENCH_GRAINS` sets that number.

use std::time::Duration;

use crate::Outcome;
use crate::cases::Effort;
use crate::cluster::{cluster_of, processor_us};
use crate::footprint::Usage;
use crate::host::Server;
use crate::load::{self, Call, Load, Until};

/// Larger batches create the grains in two thirds of the time that 64 connections need.
const CONNECTIONS: usize = 512;
/// For a checkpoint, and for the allocator to return its free pages.
const SETTLING: Duration = Duration::from_secs(30);
const IDLE: Duration = Duration::from_secs(5);

pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let each = Effort { is_quick }.grains(1_000_000)?.div_ceil(2);
    let hosts = cluster_of(3, |_, flags| {
        Server::bare(&[flags, &["--max-resident", "1000"]].concat())
    })?;
    hosts[0].deploy("counter")?;
    println!("| stored grains | created per second | MiB per host | idle CPU per host |\n|---|---|---|---|");
    let mut kib = Vec::new();
    for step in 1..=2 {
        let created = load::run(&Load {
            to: hosts[0].address(),
            call: Call::add("counter", &format!("{step}-")),
            connections: CONNECTIONS,
            keys: each,
            until: Until::EachKey,
        })?;
        std::thread::sleep(SETTLING);
        let before = processor_us(&hosts)?;
        std::thread::sleep(IDLE);
        let idle = (processor_us(&hosts)? - before) / IDLE.as_micros() as f64 / hosts.len() as f64;
        let usages: Outcome<Vec<Usage>> = hosts.iter().map(|host| Usage::of(host.pid())).collect();
        let mean = usages?.iter().map(Usage::all).sum::<u64>() as f64 / hosts.len() as f64;
        kib.push(mean);
        let (grains, rate) = (step * each, created.rate());
        println!(
            "| {grains} | {rate:.0} | {:.1} | {:.1} % |",
            mean / 1024.0,
            idle * 100.0
        );
    }
    let slope = (kib[1] - kib[0]) * 1024.0 / each as f64;
    println!("\nA further grain takes {slope:.0} bytes at each replica.\n");
    Ok(())
}
