//! How soon balancing relieves a saturated host: one of four hosts is given all 48 busy grains.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::Outcome;
use crate::cluster::total;
use crate::host::binary;
use crate::load::{self, Call, Load, Until};
use crate::scale::{Limited, load_all};

const HOSTS: usize = 4;
const GRAINS: usize = 48;
/// How long a grain stays on a host to which it has migrated.
const MINIMUM_STAY: Duration = Duration::from_secs(30);
/// How long the hosts are watched after that.
const WATCHED: Duration = Duration::from_secs(44);
const SAMPLE: Duration = Duration::from_secs(2);
/// The busiest host's utilization, relative to the mean, that counts as balanced.
const BALANCED: f64 = 1.15;

/// Prints the hosts' utilization over time, and fails unless they become balanced.
pub(crate) fn measure(_is_quick: bool) -> Outcome<()> {
    let (cluster, call) = (Limited::start(&binary()?, HOSTS, "probe")?, Call::compute());
    let first = &cluster.hosts[0];
    load::touch(first.address(), &call, GRAINS)?;
    let view: Value = serde_json::from_str(&first.request("GET", "/v1/cluster", b"")?)?;
    // Only a grain that has migrated has a minimum stay, so none may be on the last host already.
    for (member, key) in [1, 0]
        .into_iter()
        .flat_map(|member| (0..GRAINS).map(move |key| (member, key)))
    {
        let request = json!({"type": "probe", "key": format!("key-{key}"), "host": view["members"][member]["host"]});
        first.send_as_owner("POST", "/v1/cluster/migrate", request.to_string().as_bytes())?;
    }
    let load = Load {
        to: first.address(),
        call,
        connections: GRAINS / HOSTS,
        keys: GRAINS,
        until: Until::Passed {
            warm_up: Duration::ZERO,
            time: MINIMUM_STAY + WATCHED,
        },
    };
    std::thread::scope(|scope| {
        let calls = scope.spawn(|| load_all(&cluster.hosts, &load).map_err(|error| error.to_string()));
        std::thread::sleep(MINIMUM_STAY - SAMPLE);
        let watched = watch(&cluster);
        calls.join().map_err(|_| "the generator panicked")??;
        watched
    })
}

fn watch(cluster: &Limited) -> Outcome<()> {
    let (stay_ends, mut first_balanced) = (Instant::now() + SAMPLE, None);
    println!("| seconds after the minimum stay | utilization of each host | highest / mean | migrations so far |");
    println!("|--:|---|--:|--:|");
    while stay_ends.elapsed() + SAMPLE < WATCHED {
        let busy = cluster.utilization(SAMPLE)?;
        let ratio = busy.iter().copied().fold(0.0, f64::max) * HOSTS as f64 / busy.iter().sum::<f64>();
        let (seconds, migrations) = (
            stay_ends.elapsed().as_secs(),
            total(&cluster.hosts, "granary_balanced_total")?,
        );
        let each: Vec<String> = busy.iter().map(|busy| format!("{:.0} %", busy * 100.0)).collect();
        println!("| {seconds} | {} | {ratio:.2} | {migrations} |", each.join(", "));
        first_balanced = first_balanced.or((ratio <= BALANCED).then_some(seconds));
    }
    let seconds = first_balanced.ok_or("the hosts did not become balanced")?;
    println!("\nthe busiest host is first within 15 % of the mean {seconds} s after the minimum stay\n");
    Ok(())
}
