//! Several hosts of one cluster on this machine, as an operator starts them: the first founds the cluster, the others
//! join with tokens.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::host::signal;
use crate::network::Network;
use crate::{Host, Reply, Request, port, procfs, wait};

/// Grains stay where a test has put them, however busy the machine is.
const STILL: &str = "--no-balance";

/// Starts a host on a port that stays its own: other hosts look for it there, or where the network says.
fn start(network: Option<&Network>, flags: &[&str], fault: Option<&'static str>) -> Host {
    let listens = port::own();
    // Hosts that join here stay.
    let mut all = ["--cluster-join-after", "200ms", "--cluster-listen"]
        .map(str::to_owned)
        .to_vec();
    all.push(listens.to_string());
    if let Some(network) = network {
        all.extend(["--cluster-advertise".to_owned(), network.attach(listens).to_string()]);
    }
    let all: Vec<&str> = all.iter().map(String::as_str).chain(flags.iter().copied()).collect();
    let mut host = Host::prepared(&all).sabotaged(fault);
    host.start_again();
    host
}

/// A host with a cluster port that is not started yet, so that a test can choose its binary or data directory.
pub fn prepared_member(listen: SocketAddr, flags: &[&str]) -> Host {
    let own = [
        STILL,
        "--cluster-join-after",
        "200ms",
        "--cluster-listen",
        &listen.to_string(),
    ];
    Host::prepared(&[&own, flags].concat())
}

/// Hosts of one cluster, each a process of its own.
#[derive(Debug)]
pub struct Cluster {
    /// In the order in which the hosts joined; a killed one stays in its place.
    pub hosts: Vec<Host>,
    /// The hosts' network; `None` when they reach each other directly.
    pub network: Option<Network>,
    /// More flags for hosts that join.
    flags: Vec<String>,
    /// The fault of hosts that join, see tests/sabotaged.
    fault: Option<&'static str>,
}

impl Cluster {
    /// Starts so many hosts, all configured and with their copies in place.
    pub fn start(count: usize) -> Cluster {
        Cluster::start_with(count, &[])
    }

    /// Like [`Cluster::start`], with more flags for each host.
    pub fn start_with(count: usize, flags: &[&str]) -> Cluster {
        Cluster::start_balanced(count, &[flags, &[STILL]].concat())
    }

    /// Like [`Cluster::start_with`], of hosts that give grains away when they have more work than the others.
    pub fn start_balanced(count: usize, flags: &[&str]) -> Cluster {
        let mut cluster = Cluster::of(|| start(None, flags, None));
        cluster.flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        cluster.grown(count)
    }

    /// The first host alone, with flags that others don't get.
    pub fn start_first(flags: &[&str]) -> Cluster {
        Cluster::of(|| start(None, &[flags, &[STILL]].concat(), None))
    }

    /// Like [`Cluster::start`], on a network that can lose packets.
    pub fn start_apart(count: usize) -> Cluster {
        let network = Network::new();
        let mut cluster = Cluster::of(|| start(Some(&network), &[STILL], None));
        cluster.network = Some(network);
        cluster.grown(count)
    }

    /// Like [`Cluster::start`], of hosts that all have a fault, see tests/sabotaged.
    pub fn start_sabotaged(count: usize, fault: &'static str) -> Cluster {
        let mut cluster = Cluster::of(|| start(None, &[STILL], Some(fault)));
        cluster.fault = Some(fault);
        cluster.grown(count)
    }

    fn grown(mut self, count: usize) -> Cluster {
        for _ in 1..count {
            self.join();
        }
        self.settle();
        // The voters agree that the slots have arrived up to seconds after the hosts have them. Until then the cluster
        // follows the rules for moving slots, under which a new grain takes two rounds, for example.
        wait::until("no slot is degraded", || {
            let is_whole = |host: &Host| host.view()["cluster"]["slots_degraded"] == 0;
            self.running().all(is_whole).then_some(())
        });
        self
    }

    /// A cluster of one host that is in it already.
    pub fn of(start: impl FnOnce() -> Host) -> Cluster {
        Cluster {
            hosts: vec![start()],
            network: None,
            flags: vec![STILL.to_owned()],
            fault: None,
        }
    }

    /// Adds a host; returns its place.
    pub fn join(&mut self) -> usize {
        self.join_with(&[])
    }

    /// Adds a host with more flags; returns its place.
    pub fn join_with(&mut self, own: &[&str]) -> usize {
        let token = self.token();
        let mut flags = vec!["--join", &token];
        flags.extend(self.flags.iter().map(String::as_str));
        flags.extend(own);
        self.hosts.push(start(self.network.as_ref(), &flags, self.fault));
        self.hosts.len() - 1
    }

    /// Starts a [`prepared_member`] with the first host's compilation cache and has it join.
    pub fn admit(&mut self, mut host: Host) {
        host.take_machine_code_of(&self.hosts[0]);
        host.join_with(&self.token());
        host.start_again();
        self.hosts.push(host);
    }

    /// Empties a killed host's folder, and has the host join as a new one.
    pub fn wipe(&mut self, at: usize) {
        let token = self.token();
        let host = &mut self.hosts[at];
        host.wipe();
        host.join_with(&token);
        host.start_again();
    }

    /// Deploys one of this repository's guests under its own name, and waits until every running host has it ready. The
    /// deploy itself doesn't wait for hosts that compile for long.
    pub fn deploy(&self, guest: &str) {
        self.running().next().unwrap().deploy(guest);
        for host in self.running() {
            wait::until("every host has the type", || {
                let reply = host.client().fetch(&format!("/v1/modules/{guest}"));
                (reply.status == 200).then_some(())
            });
        }
        // Placement avoids a host that took long to compile until its next health report.
        wait::until("no host counts as compiling", || {
            self.running().all(|host| !sees_compiling(&host.view())).then_some(())
        });
    }

    /// A join token of the first host that runs.
    pub fn token(&self) -> String {
        if let Some(url) = self.hosts[0].database_url() {
            return url.to_owned();
        }
        let host = self.running().next().unwrap();
        let reply = host.owner().send(&Request::new("POST", "/v1/cluster/token"));
        let token = reply.expect(200).json()["token"].as_str().unwrap().to_owned();
        host.share_blobs_by(&token);
        token
    }

    /// Waits until every host that runs sees all that run in the configuration, and all slots served.
    pub fn settle(&self) {
        let began = std::time::Instant::now();
        let views = || Vec::from_iter(self.running().map(|host| host.view().to_string())).join("\n");
        while !self.is_settled() {
            assert!(
                began.elapsed() < wait::PATIENCE,
                "the cluster has not settled:\n{}",
                views()
            );
            wait::pause(began.elapsed());
        }
    }

    /// Whether [`Cluster::settle`] would return at once.
    pub fn is_settled(&self) -> bool {
        let running: Vec<&Host> = self.running().collect();
        running.iter().all(|host| {
            let view = host.view();
            let members = view["members"].as_array().unwrap();
            let is_in = |member: &&Value| member["in_configuration"] == true && member["state"] == "alive";
            let is_whole = members.iter().filter(is_in).count() == running.len();
            is_whole && view["cluster"]["slots_arriving"] == 0 && !sees_compiling(&view)
        })
    }

    /// The hosts that run.
    pub fn running(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| host.is_running())
    }

    /// A host's id.
    pub fn id(&self, at: usize) -> String {
        self.hosts[at].view()["host"].as_str().unwrap().to_owned()
    }

    /// Migrates a grain, `TYPE/KEY`, to a host by its place. Any host may be `asked`.
    pub fn migrate(&self, asked: usize, grain: &str, to: usize) -> Reply {
        let (kind, key) = grain.split_once('/').expect("TYPE/KEY");
        let order = json!({ "type": kind, "key": key, "host": self.id(to) }).to_string();
        let mut owner = self.hosts[asked].owner();
        let reply = owner.send(&Request::new("POST", "/v1/cluster/migrate").body(order));
        reply.expect(200).clone()
    }

    /// The place of the host that has a grain in memory.
    pub fn holder(&self, grain: &str) -> usize {
        let from = self.running().next().unwrap();
        let status = from.client().fetch(&format!("/v1/grains/{grain}")).value();
        assert_eq!(status["resident"], true, "{status}");
        let is_it = |at: &usize| self.hosts[*at].is_running() && self.id(*at) == status["host"];
        (0..self.hosts.len()).find(is_it).unwrap()
    }

    /// Stops a host's process without its knowledge, or lets it go on.
    pub fn freeze(&self, at: usize, frozen: bool) {
        let pid = self.hosts[at].pid();
        signal(pid, if frozen { "STOP" } else { "CONT" });
        // When one thread takes the signal, the others run on for a moment.
        wait::until_equal("all of its threads stand still", true, || {
            !frozen || procfs::is_stopped(pid)
        });
    }
}

fn sees_compiling(view: &Value) -> bool {
    let mut members = view["members"].as_array().unwrap().iter();
    members.any(|member| member["compiling"] == true)
}
