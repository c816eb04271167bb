//! More and more calls to a slow host's grains, all of which come in by other hosts: whether the slow host refuses its
//! surplus, and how long the calls take that it takes on.

use std::time::Duration;

use serde_json::Value;

use crate::Outcome;
use crate::cluster::cluster_of;
use crate::cpu_share::CpuShare;
use crate::host::Server;
use crate::load::{self, Call};
use crate::open::{self, Answered, Keys, Offer};

/// Processors of the slow host. The two others have what the machine has.
const SHARE: f64 = 0.3;
/// Keys on all hosts.
const KEYS: usize = 600;
/// The offered loads, in percent of what the slow host can do.
const OFFERED: &[u32] = &[50, 75, 90, 110, 150, 300];
/// The load that is also offered to a host with a tight latency target.
const OVERLOAD: u32 = 150;

/// Prints a row for each load.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let time = Duration::from_secs(if is_quick { 2 } else { 10 });
    let cluster = Cluster::start(&[])?;
    let most = cluster.most()?;
    println!(
        "calls to grains of a host with {SHARE} processors, which can do {most:.0}/s; they come in by two others\n"
    );
    println!("{}", Answered::HEAD);
    let print_row = |cluster: &Cluster, percent: u32, how: &str| -> Outcome<()> {
        let rate = most * f64::from(percent) / 100.0;
        println!("{}", cluster.offer(rate, time)?.row(&format!("{percent} %{how}"), rate));
        Ok(())
    };
    OFFERED
        .iter()
        .try_for_each(|percent| print_row(&cluster, *percent, ""))?;
    drop(cluster);
    let tight = Cluster::start(&["--http-latency", "10ms"])?;
    print_row(&tight, OVERLOAD, ", 10 ms target")
}

/// Three hosts, the first of which is slow, with all grains in memory.
struct Cluster {
    hosts: Vec<Server>,
    /// The slow host's grains.
    keys: Keys,
    /// Behind the hosts: a group can only be removed when it's empty.
    _share: CpuShare,
}

impl Cluster {
    /// Starts the hosts, the slow one with more flags.
    fn start(slow: &[&str]) -> Outcome<Cluster> {
        let share = CpuShare::new(SHARE)?;
        let hosts = cluster_of(3, |place, flags| {
            let flags = [flags, &["--no-balance"]].concat();
            match place {
                0 => Server::limited(&share, &[&flags[..], slow].concat()),
                _ => Server::bare(&flags),
            }
        })?;
        hosts[0].deploy("probe")?;
        load::touch(hosts[0].address(), &Call::compute(), KEYS)?;
        Ok(Cluster {
            keys: keys_of(&hosts[0])?,
            hosts,
            _share: share,
        })
    }

    /// Has the other hosts pass calls on to the slow one.
    fn offer(&self, rate: f64, time: Duration) -> Outcome<Answered> {
        open::run(&Offer {
            to: self.hosts[1..].iter().map(Server::address).collect(),
            call: Call::compute(),
            keys: self.keys.clone(),
            rate,
            // More than a host starts at once, so that calls queue there.
            connections: 400,
            warm_up: Duration::from_secs(1),
            time,
        })
    }

    /// How many calls a second the slow host does when there are always some.
    fn most(&self) -> Outcome<f64> {
        Ok(self.offer(1000.0, Duration::from_secs(2))?.accepted())
    }
}

/// The keys whose grains are in a host's memory.
fn keys_of(host: &Server) -> Outcome<Keys> {
    let Call { grain_type, prefix, .. } = Call::compute();
    let view: Value = serde_json::from_str(&host.request("GET", "/v1/cluster", b"")?)?;
    let mut weights = Vec::with_capacity(KEYS);
    for key in 0..KEYS {
        let status = host.request("GET", &format!("/v1/grains/{grain_type}/{prefix}{key}"), b"")?;
        let status: Value = serde_json::from_str(&status)?;
        weights.push(if status["host"] == view["host"] { 1.0 } else { 0.0 });
    }
    Ok(Keys::weighted(&weights))
}
