//! The CPU time that a host uses without any calls, in a small and a large cluster. Both run at once, because the machine's
//! speed drifts.

use std::time::Duration;

use crate::Outcome;
use crate::cluster::{cluster, processor_us, total};
use crate::host::Server;
use crate::join::wait_until_replicated;
use crate::load::{self, Call};
use crate::table::median;

const SIZES: [usize; 2] = [3, 24];
/// Resident grains per host, whose ballots have to be renewed.
const GRAINS: usize = 200;
const ROUNDS: usize = 5;
/// For the slots' handovers to be cleaned up.
const SETTLING: Duration = Duration::from_secs(20);

/// The sum of a counter over each cluster, divided by its size.
fn per_host(clusters: &[Vec<Server>], sum: impl Fn(&[Server]) -> Outcome<f64>) -> Outcome<Vec<f64>> {
    clusters
        .iter()
        .map(|hosts| Ok(sum(hosts)? / hosts.len() as f64))
        .collect()
}

pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let round = Duration::from_secs(if is_quick { 1 } else { 6 });
    println!(
        "| hosts | grains | CPU per host | against the small cluster | bytes sent per host and second |\n|---|---|---|---|---|"
    );
    let clusters = SIZES.into_iter().map(cluster).collect::<Outcome<Vec<_>>>()?;
    clusters.iter().try_for_each(|hosts| wait_until_replicated(hosts))?;
    let sent = || per_host(&clusters, |hosts| total(hosts, "granary_cluster_sent_bytes_total"));
    for grains in [0, GRAINS] {
        for hosts in clusters.iter().filter(|_| grains > 0) {
            load::touch(hosts[0].address(), &Call::add("counter", "key-"), grains * hosts.len())?;
        }
        std::thread::sleep(SETTLING);
        let (sent_before, mut used) = (sent()?, vec![per_host(&clusters, processor_us)?]);
        for _ in 0..ROUNDS {
            std::thread::sleep(round);
            used.push(per_host(&clusters, processor_us)?);
        }
        let sent_after = sent()?;
        for (at, size) in SIZES.into_iter().enumerate() {
            let of = |figure: &dyn Fn(&[Vec<f64>]) -> f64| median(used.windows(2).map(figure).collect());
            let percent = of(&|it| 100.0 * (it[1][at] - it[0][at]) / round.as_micros() as f64);
            let ratio = of(&|it| (it[1][at] - it[0][at]) / (it[1][0] - it[0][0]));
            let rate = (sent_after[at] - sent_before[at]) / ROUNDS as f64 / round.as_secs_f64();
            println!(
                "| {size} | {} | {percent:.2} % | {ratio:.2}x | {rate:.0} |",
                grains * size
            );
        }
    }
    Ok(())
}
