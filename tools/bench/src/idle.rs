//! The CPU time that a host uses without any calls, in a small and a large cluster.

use std::time::Duration;

use crate::Outcome;
use crate::cluster::{cluster, processor_us, total};
use crate::join::wait_until_replicated;
use crate::load::{self, Call};

const SIZES: [usize; 2] = [3, 24];
/// Resident grains per host, whose ballots have to be renewed.
const GRAINS: usize = 200;
const ROUNDS: usize = 5;
/// For the slots' handovers to be cleaned up.
const SETTLING: Duration = Duration::from_secs(20);

pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let round = Duration::from_secs(if is_quick { 1 } else { 4 });
    println!(
        "| hosts | grains | CPU per host | against the small cluster | bytes sent per host and second |\n|---|---|---|---|---|"
    );
    let mut small = [None; 2];
    for size in SIZES {
        let hosts = cluster(size)?;
        wait_until_replicated(&hosts)?;
        for (grains, small) in [0, GRAINS * size].into_iter().zip(&mut small) {
            if grains > 0 {
                load::touch(hosts[0].address(), &Call::add("counter", "key-"), grains)?;
            }
            std::thread::sleep(SETTLING);
            let sent = total(&hosts, "granary_cluster_sent_bytes_total")?;
            let mut shares = Vec::new();
            for _ in 0..ROUNDS {
                let before = processor_us(&hosts)?;
                std::thread::sleep(round);
                shares.push((processor_us(&hosts)? - before) / round.as_micros() as f64 / size as f64);
            }
            let sent = total(&hosts, "granary_cluster_sent_bytes_total")? - sent;
            let rate = sent / (size * ROUNDS) as f64 / round.as_secs_f64();
            shares.sort_by(f64::total_cmp);
            let share = shares[ROUNDS / 2];
            let ratio = share / *small.get_or_insert(share);
            println!(
                "| {size} | {grains} | {:.2} % | {ratio:.2}x | {rate:.0} |",
                share * 100.0
            );
        }
    }
    Ok(())
}
