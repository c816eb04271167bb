//! How long writes wait when one of three hosts is killed or frozen. Clients make keyed calls through the other two.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::Outcome;
use crate::cluster::{KEYS, cluster, spread};
use crate::host::Server;
use crate::join::call;
use crate::load::Call;
use crate::table::median;

const CLIENTS: u64 = 16;
const ROUNDS: u32 = 5;

type Fault = fn(&mut Server) -> Outcome<()>;

/// Prints the longest call of each round, and fails if a call has failed.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let rounds = if is_quick { 1 } else { ROUNDS };
    for (name, fault) in [("kill -9", Server::kill as Fault), ("kill -STOP", Server::freeze)] {
        // The faults are spread over a cycle of probes.
        let longest = (0..rounds).map(|round| longest_call(fault, Duration::from_secs(1) * (rounds + round) / rounds));
        let longest = longest.collect::<Outcome<Vec<f64>>>()?;
        println!(
            "longest write after {name}, in seconds: {longest:.2?}; median {:.2}\n",
            median(longest.clone())
        );
    }
    Ok(())
}

fn longest_call(fault: Fault, after: Duration) -> Outcome<f64> {
    let mut hosts = cluster(3)?;
    spread(&hosts, &Call::add("counter", "key-"), KEYS)?;
    let (survivors, is_done) = ([hosts[0].address(), hosts[1].address()], &AtomicBool::new(false));
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .zip(survivors.into_iter().cycle())
            .map(|(client, to)| scope.spawn(move || call(to, client, KEYS, is_done)))
            .collect();
        std::thread::sleep(after);
        let struck = fault(&mut hosts[2]);
        // Calls that are still waiting by then count in full.
        std::thread::sleep(Duration::from_secs(3));
        is_done.store(true, Ordering::Relaxed);
        struck?;
        let mut longest = Duration::ZERO;
        for client in clients {
            let calls = client.join().map_err(|_| "a client panicked")??;
            if calls.failed > 0 {
                return Err(format!("{} keyed calls failed during the fail-over", calls.failed).into());
            }
            longest = longest.max(calls.longest);
        }
        Ok(longest.as_secs_f64())
    })
}
