//! How `--cluster-threads` spreads a host's work. The busiest thread's share limits the cores that a host can use.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Outcome;
use crate::cluster::{cluster_of, spread};
use crate::cpu_time::by_thread_us;
use crate::host::Server;
use crate::load::{Call, Measured};
use crate::scale::{KEYS, load_all, random_calls};
use crate::table::{median, thousands};

const THREADS: [&str; 3] = ["1", "2", "4"];
const ROUNDS: usize = 5;
const RUN: Duration = Duration::from_secs(3);

struct Run {
    rate: f64,
    cpu_us: f64,
    /// By name, the share of the busiest such thread in its host's CPU time, as the mean over the hosts.
    shares: BTreeMap<String, f64>,
}

fn run(hosts: &[Server], call: &Call, time: Duration) -> Outcome<Run> {
    let used = || {
        hosts
            .iter()
            .map(|host| by_thread_us(host.pid()))
            .collect::<Outcome<Vec<_>>>()
    };
    let before = used()?;
    let measured = load_all(hosts, &random_calls(hosts, call, time))?;
    let (mut total_us, mut shares) = (0.0, BTreeMap::<String, f64>::new());
    for (before, mut threads) in before.iter().zip(used()?) {
        threads
            .iter_mut()
            .for_each(|(id, us)| *us -= before.get(id).unwrap_or(&0.0));
        let (host_us, mut busiest) = (threads.values().sum::<f64>(), BTreeMap::<String, f64>::new());
        for ((_, name), us) in threads {
            let most = busiest.entry(name).or_default();
            *most = most.max(us);
        }
        for (name, us) in busiest {
            *shares.entry(name).or_default() += us / host_us / hosts.len() as f64;
        }
        total_us += host_us;
    }
    Ok(Run {
        rate: measured.iter().map(Measured::rate).sum(),
        cpu_us: total_us / measured.iter().map(Measured::calls).sum::<f64>(),
        shares,
    })
}

/// Three hosts without a CPU quota take writes. The settings take turns.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let (rounds, time) = if is_quick { (1, RUN / 3) } else { (ROUNDS, RUN) };
    let (write, mut clusters) = (Call::add("counter", "key-"), Vec::new());
    for threads in THREADS {
        let hosts = cluster_of(3, |_, flags| {
            Server::bare(&[flags, &["--cluster-threads", threads]].concat())
        })?;
        hosts[0].deploy("counter")?;
        spread(&hosts, &write, KEYS)?;
        // Fills the routing caches.
        run(&hosts, &write, time / 2)?;
        clusters.push(hosts);
    }
    let round = |_| -> Outcome<Vec<Run>> { clusters.iter().map(|hosts| run(hosts, &write, time)).collect() };
    let rounds = (0..rounds).map(round).collect::<Outcome<Vec<_>>>()?;
    println!("| threads | writes/s | CPU us per write | the busiest thread of each kind |\n|--:|--:|--:|---|");
    for (at, threads) in THREADS.iter().enumerate() {
        let of = |figure: &dyn Fn(&Run) -> f64| median(rounds.iter().map(|runs| figure(&runs[at])).collect());
        let share = |name: &String| of(&|run| run.shares.get(name).copied().unwrap_or(0.0));
        let mut shares: Vec<_> = rounds[0][at].shares.keys().map(|name| (share(name), name)).collect();
        shares.sort_by(|a, b| b.0.total_cmp(&a.0));
        let shares = shares
            .iter()
            .take(4)
            .map(|(share, name)| format!("{name} {:.0} %", share * 100.0));
        let (rate, cpu_us) = (thousands(of(&|run| run.rate)), of(&|run| run.cpu_us));
        println!(
            "| {threads} | {rate} | {cpu_us:.0} | {} |",
            Vec::from_iter(shares).join(", ")
        );
    }
    Ok(())
}
