//! The latency at half of the highest rate, on one host and on three, against another release.
//!
//! The hosts share one core and the generator has the other, because it never sleeps.

use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::Outcome;
use crate::cases::BASELINE_VARIABLE;
use crate::cluster::{cluster_of, spread};
use crate::host::{Bound, Server, binary};
use crate::load::{Call, Measured};
use crate::open::{self, Keys, Offer};
use crate::scale::{KEYS, load_all, random_calls};
use crate::table::{median, median_interval, thousands};

/// Hosts and rounds. A p99 can double from one round to the next, above all where hosts compete for their core, so the
/// median of a few rounds says little.
const SIZES: [(usize, usize); 2] = [(1, 40), (3, 160)];
const RUN: Duration = Duration::from_secs(2);
const CONNECTIONS: usize = 500;

struct Run {
    rate: f64,
    p50_ms: f64,
    p99_ms: f64,
}

/// Prints a row for each size and binary. A ratio is the median of the rounds' ratios to the first row of its size.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let baseline = env::var_os(BASELINE_VARIABLE).map(|path| ("baseline", PathBuf::from(path)));
    let binaries: Vec<_> = baseline.into_iter().chain([("this one", binary()?)]).collect();
    let call = Call::add("counter", "key-");
    println!("| hosts | binary | offered calls/s | p50 ms | p99 ms | p99 against the first row | 95 % interval |");
    println!("|---|---|--:|--:|--:|--:|--:|");
    for (count, rounds) in SIZES {
        let (rounds, time) = if is_quick { (1, RUN / 2) } else { (rounds, RUN) };
        let systems = binaries.iter().map(|(_, binary)| start(binary, count, &call));
        let systems = systems.collect::<Outcome<Vec<_>>>()?;
        let _generator = Bound::to("1")?;
        // A host's checkpoint can last into the next run, on the same core, so the binaries take turns at going first.
        let round = |round: usize| -> Outcome<Vec<Run>> {
            let first = round % systems.len();
            let order = systems[first..].iter().chain(&systems[..first]);
            let runs = order.map(|hosts| run(hosts, &call, time));
            let mut runs = runs.collect::<Outcome<Vec<_>>>()?;
            runs.rotate_right(first);
            Ok(runs)
        };
        let rounds = (0..rounds).map(round).collect::<Outcome<Vec<_>>>()?;
        let of = |figure: &dyn Fn(&[Run]) -> f64| median(rounds.iter().map(|runs| figure(runs)).collect());
        for (at, (name, _)) in binaries.iter().enumerate() {
            let ratios: Vec<f64> = rounds.iter().map(|runs| runs[at].p99_ms / runs[0].p99_ms).collect();
            let interval = median_interval(ratios.clone()).filter(|_| at > 0);
            println!(
                "| {count} | {name} | {} | {:.2} | {:.2} | {:.2}x | {} |",
                thousands(of(&|runs| runs[at].rate)),
                of(&|runs| runs[at].p50_ms),
                of(&|runs| runs[at].p99_ms),
                median(ratios),
                interval.map_or_else(|| "-".to_owned(), |(low, high)| format!("{low:.2}x to {high:.2}x")),
            );
        }
    }
    Ok(())
}

fn start(binary: &Path, count: usize, call: &Call) -> Outcome<Vec<Server>> {
    let hosts = match count {
        1 => vec![Server::pinned(binary, &["--alone"])?],
        _ => cluster_of(count, |_, flags| Server::pinned(binary, flags))?,
    };
    hosts[0].deploy("counter")?;
    spread(&hosts, call, KEYS)?;
    Ok(hosts)
}

/// Finds the highest rate again each time, since a machine's speed drifts, and offers half of it.
fn run(hosts: &[Server], call: &Call, time: Duration) -> Outcome<Run> {
    let highest = load_all(hosts, &random_calls(hosts, call, time / 2))?;
    let rate = highest.iter().map(Measured::rate).sum::<f64>() / 2.0;
    let answered = open::run_spinning(&Offer {
        to: hosts.iter().map(Server::address).collect(),
        call: call.clone(),
        keys: Keys::Even(KEYS),
        rate,
        connections: CONNECTIONS,
        warm_up: time / 5,
        time,
    })?;
    if !answered.refused_us.is_empty() {
        return Err(format!("{} calls were refused at half load", answered.refused_us.len()).into());
    }
    Ok(Run {
        rate,
        p50_ms: answered.accepted_ms(0.5),
        p99_ms: answered.accepted_ms(0.99),
    })
}
