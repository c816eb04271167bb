//! Whether more hosts serve more calls. Each host has a quarter of a core in a cgroup, which imitates separate machines, and
//! the same number of connections, as behind a round-robin load balancer. Direct calls follow the header `granary-grain-host`.

use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::Outcome;
use crate::cases::BASELINE_VARIABLE;
use crate::cluster::{cluster_of, processor_us, spread};
use crate::connection::Connection;
use crate::cpu_share::CpuShare;
use crate::cpu_time::threads_us;
use crate::host::{Server, binary};
use crate::load::{self, Call, Load, Measured, Until};
use crate::table::{median, thousands};

const SHARE: f64 = 0.25;
const SETUP_SHARE: f64 = 2.0;
/// Short, so that throttling adds little latency.
const PERIOD: Duration = Duration::from_millis(10);
pub(crate) const KEYS: usize = 1000;
const CONNECTIONS: usize = 64;
const ROUNDS: usize = 5;
const RUN: Duration = Duration::from_secs(3);

/// Hosts that each have a share of a core.
pub(crate) struct Limited {
    pub(crate) hosts: Vec<Server>,
    /// After the hosts, because only an empty cgroup can be removed.
    _shares: Vec<CpuShare>,
}

impl Limited {
    /// Starts a standalone host or a cluster, with one guest deployed.
    pub(crate) fn start(binary: &Path, count: usize, guest: &str) -> Outcome<Limited> {
        let shares = (0..count).map(|_| CpuShare::with_period(SHARE, PERIOD));
        let shares = shares.collect::<Outcome<Vec<_>>>()?;
        let start = |place: usize, flags: &[&str]| {
            // A host chooses its number of threads under the limit. Joining and compiling would take long under it.
            let host = Server::started_by(shares[place].limit(binary), flags)?;
            shares[place].set(SETUP_SHARE)?;
            Ok(host)
        };
        let hosts = match count {
            1 => vec![start(0, &["--alone"])?],
            _ => cluster_of(count, start)?,
        };
        hosts[0].deploy(guest)?;
        shares.iter().try_for_each(|share| share.set(SHARE))?;
        Ok(Limited { hosts, _shares: shares })
    }

    /// Waits, and returns how much of its share each host has used meanwhile.
    pub(crate) fn utilization(&self, during: Duration) -> Outcome<Vec<f64>> {
        let used = || -> Outcome<Vec<f64>> { self.hosts.chunks(1).map(processor_us).collect() };
        let before = used()?;
        std::thread::sleep(during);
        let available = during.as_secs_f64() * SHARE * 1e6;
        Ok(used()?
            .iter()
            .zip(before)
            .map(|(after, before)| (after - before) / available)
            .collect())
    }
}

/// The keys that each host gets calls for.
type Routes = Vec<Vec<usize>>;

/// Runs a closed loop against every host at once.
pub(crate) fn load_all(hosts: &[Server], load: &Load) -> Outcome<Vec<Measured>> {
    load_routed(hosts, load, None)
}

fn load_routed(hosts: &[Server], load: &Load, routes: Option<&Routes>) -> Outcome<Vec<Measured>> {
    std::thread::scope(|scope| {
        let spawn = |(at, host): (usize, &Server)| {
            let load = Load {
                to: host.address(),
                ..load.clone()
            };
            let subset = routes.map(|routes| &routes[at][..]);
            scope.spawn(move || load::run_on(&load, subset).map_err(|error| error.to_string()))
        };
        let runs: Vec<_> = hosts.iter().enumerate().map(spawn).collect();
        runs.into_iter()
            .map(|run| Ok(run.join().map_err(|_| "the generator panicked")??))
            .collect()
    })
}

/// Finds each key's host as a client would, from the replies to calls through the first one.
fn learn_routes(hosts: &[Server], call: &Call) -> Outcome<Routes> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let (mut request, mut ids) = (Vec::new(), Vec::new());
        for host in hosts {
            let mut connection = Connection::open(host.address()).await?;
            call.render(host.address(), 0, 0, &mut request);
            connection.call(&request).await?;
            ids.push(
                connection
                    .header(b"granary-host:")
                    .ok_or("a reply names no host")?
                    .to_owned(),
            );
        }
        let (mut first, mut routes) = (
            Connection::open(hosts[0].address()).await?,
            vec![Vec::new(); hosts.len()],
        );
        for key in 0..KEYS {
            call.render(hosts[0].address(), key, 0, &mut request);
            first.call(&request).await?;
            let id = first.header(b"granary-grain-host:").unwrap_or(&ids[0]);
            routes[ids
                .iter()
                .position(|it| it == id)
                .ok_or("a reply names an unknown host")?]
            .push(key);
        }
        match routes.iter().any(Vec::is_empty) {
            true => Err("no reply has named one of the hosts".into()),
            false => Ok(routes),
        }
    })
}

/// The load on each host.
pub(crate) fn random_calls(hosts: &[Server], call: &Call, time: Duration) -> Load {
    Load {
        to: hosts[0].address(),
        call: call.clone(),
        connections: CONNECTIONS,
        keys: KEYS,
        until: Until::Passed {
            warm_up: time / 5,
            time,
        },
    }
}

struct Run {
    rate: f64,
    cpu_us: f64,
    /// The part of the CPU time that the network threads have used.
    network_share: f64,
}

fn run(hosts: &[Server], routes: Option<&Routes>, call: &Call, time: Duration) -> Outcome<Run> {
    let network_us = || -> Outcome<f64> { hosts.iter().map(|host| threads_us(host.pid(), "net")).sum() };
    let before = (processor_us(hosts)?, network_us()?);
    let measured = load_routed(hosts, &random_calls(hosts, call, time), routes)?;
    let cpu_us = processor_us(hosts)? - before.0;
    Ok(Run {
        rate: measured.iter().map(Measured::rate).sum(),
        cpu_us: cpu_us / measured.iter().map(Measured::calls).sum::<f64>(),
        network_share: (network_us()? - before.1) / cpu_us,
    })
}

/// Prints a row for each workload and size. All take turns, and a ratio is the median of the rounds' ratios to the first row.
pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    let (rounds, time) = if is_quick { (1, RUN / 3) } else { (ROUNDS, RUN) };
    let own = binary()?;
    let baseline = env::var_os(BASELINE_VARIABLE).map(PathBuf::from);
    let baseline = baseline.iter().map(|binary| ("1, baseline".to_owned(), binary, 1));
    let write = Call::add("counter", "key-");
    let mut systems = Vec::new();
    for (name, binary, count) in baseline.chain([1, 3, 6].map(|count: usize| (count.to_string(), &own, count))) {
        let system = Limited::start(binary, count, "counter")?;
        spread(&system.hosts, &write, KEYS)?;
        // Fills the routing caches.
        run(&system.hosts, None, &write, time / 2)?;
        systems.push((name, system));
    }
    let read = Call {
        method: "get",
        body: |_, _| "[]".into(),
        ..write.clone()
    };
    let mut rows = Vec::new();
    for (name, Limited { hosts, .. }) in &systems {
        rows.push((name.clone(), hosts, None));
        if hosts.len() > 1 {
            rows.push((format!("{name}, direct"), hosts, Some(learn_routes(hosts, &read)?)));
        }
    }
    println!("| calls | hosts | calls/s | against the first row | CPU us per call | on the network thread |");
    println!("|---|---|--:|--:|--:|--:|");
    for (workload, call) in [("writes", &write), ("reads", &read)] {
        let round = |_| -> Outcome<Vec<Run>> {
            let runs = rows
                .iter()
                .map(|(_, hosts, routes)| run(hosts, routes.as_ref(), call, time));
            runs.collect()
        };
        let rounds = (0..rounds).map(round).collect::<Outcome<Vec<_>>>()?;
        let of = |figure: &dyn Fn(&[Run]) -> f64| median(rounds.iter().map(|runs| figure(runs)).collect());
        for (at, (name, ..)) in rows.iter().enumerate() {
            println!(
                "| {workload} | {name} | {} | {:.2}x | {:.0} | {:.0} % |",
                thousands(of(&|runs| runs[at].rate)),
                of(&|runs| runs[at].rate / runs[0].rate),
                of(&|runs| runs[at].cpu_us),
                of(&|runs| runs[at].network_share * 100.0),
            );
        }
    }
    Ok(())
}
