//! The hosts of one scenario. Each has fixed ports, which is safe in a private network namespace, so that packet
//! filters can name it and clients find it again after a restart.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use granary_tests::network::Network;
use granary_tests::secrets::Key;
use granary_tests::seed::Random;
use granary_tests::{Client, Cluster, Host, Request};
use serde_json::Value;

use crate::database::Database;
use crate::namespace::Namespace;

/// How long a cluster may take to form, to change its members, or to restore its replicas.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Polling must not be a load of its own.
const POLL: Duration = Duration::from_millis(250);

/// A cluster that faults act on. Hosts are identified by their index.
#[derive(Debug)]
pub(crate) struct Testbed<'a> {
    pub(crate) namespace: &'a Namespace,
    pub(crate) cluster: Cluster,
    /// The initial hosts in random order. Faults take their victims from the front.
    pub(crate) order: Vec<usize>,
    /// The IDs of the initial hosts.
    pub(crate) ids: Vec<String>,
    mounts: Vec<PathBuf>,
    pub(crate) database: Option<Database>,
}

impl<'a> Testbed<'a> {
    /// Prepares hosts without starting them.
    pub(crate) fn new(namespace: &'a Namespace, hosts: usize, random: &mut Random) -> Testbed<'a> {
        let mut order: Vec<usize> = (0..hosts).collect();
        order.sort_by_cached_key(|_| random.bits());
        let mut testbed = Testbed {
            namespace,
            cluster: Cluster::of(|| prepared(0)),
            order,
            ids: Vec::new(),
            mounts: Vec::new(),
            database: None,
        };
        (1..hosts).for_each(|_| testbed.add_spare());
        testbed
    }

    /// Prepares one more host, which runs only after [`Testbed::join`].
    pub(crate) fn add_spare(&mut self) {
        let host = prepared(self.cluster.hosts.len());
        self.cluster.hosts.push(host);
    }

    /// Starts PostgreSQL, and has the hosts use it. Call it before the start.
    pub(crate) fn use_database(&mut self) {
        self.database = Some(Database::start());
    }

    pub(crate) fn database(&self) -> &Database {
        self.database.as_ref().expect("the fault needs --postgres")
    }

    /// Gives every host these additional flags. Call it before the start.
    pub(crate) fn set_flags(&mut self, extra: &[&str]) {
        for (index, host) in self.cluster.hosts.iter_mut().enumerate() {
            configure(host, index, extra);
        }
    }

    /// Sends the hosts' datagrams through a relay, because not every kernel can delay them. Call it before the start.
    pub(crate) fn use_relay(&mut self) {
        let network = self.cluster.network.insert(Network::new());
        for (index, host) in self.cluster.hosts.iter_mut().enumerate() {
            let relay = network.attach(SocketAddr::from(([127, 0, 0, 1], cluster_port(index))));
            host.add_flags(&["--cluster-advertise", &relay.to_string()]);
        }
    }

    /// Puts a host's files on a tmpfs. Call it before the start.
    pub(crate) fn mount(&mut self, host: usize, bytes: u64) {
        let directory = self.cluster.hosts[host].scratch();
        self.namespace.mount(directory, bytes);
        self.mounts.push(directory.to_owned());
    }

    /// Starts the initial hosts and waits until they form a cluster.
    pub(crate) fn start(&mut self, compiled: &Host) {
        if let Some(url) = self.database.as_ref().map(Database::url) {
            self.set_flags(&["--storage", &url]);
        }
        for host in &self.cluster.hosts {
            host.take_machine_code_of(compiled);
        }
        self.cluster.hosts[0].start_again();
        (1..self.order.len()).for_each(|host| self.join(host));
        self.ids = (0..self.order.len()).map(|host| self.cluster.id(host)).collect();
        self.wait_until("the cluster has formed", Testbed::is_healthy);
    }

    /// Starts a host, with a join token unless it has a database.
    pub(crate) fn join(&mut self, host: usize) {
        if self.database.is_none() {
            let token = self.cluster.token();
            self.cluster.hosts[host].join_with(&token);
        }
        self.cluster.hosts[host].start_again();
    }

    /// The hosts that were started and not stopped since.
    pub(crate) fn running(&self) -> Vec<usize> {
        let hosts = &self.cluster.hosts;
        (0..hosts.len()).filter(|&host| hosts[host].is_running()).collect()
    }

    /// Whether every running host reports exactly the running hosts as live members, and no missing replica.
    pub(crate) fn is_healthy(&self) -> bool {
        let count = self.running().len();
        self.cluster.running().all(|host| {
            let view = host.view();
            let members = members(&view);
            members.len() == count
                && members.iter().all(|member| member["state"] == "alive")
                && view["cluster"]["slots_arriving"] == 0
                && view["cluster"]["slots_degraded"] == 0
        })
    }

    /// Waits for a condition, and panics on timeout.
    pub(crate) fn wait_until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while !condition(self) {
            assert!(
                Instant::now() < deadline,
                "timed out after {SETTLE_TIMEOUT:?} waiting until {what}"
            );
            std::thread::sleep(POLL);
        }
    }

    /// Writes each host's log, and its view of the cluster if it responds.
    pub(crate) fn save_logs(&self, directory: &Path) {
        for (index, host) in self.cluster.hosts.iter().enumerate() {
            std::fs::write(directory.join(format!("host-{index}.log")), host.log()).unwrap();
            let mut client = Client::new(address(index)).with_timeout(Duration::from_secs(2));
            if let Ok(reply) = client.try_send(&Request::new("GET", "/v1/cluster")) {
                std::fs::write(directory.join(format!("host-{index}.json")), reply.body).unwrap();
            }
        }
    }
}

impl Drop for Testbed<'_> {
    fn drop(&mut self) {
        self.cluster.hosts.iter_mut().for_each(Host::kill);
        self.namespace.drop_packets(&[]);
        self.mounts.iter().for_each(|mount| self.namespace.unmount(mount));
    }
}

/// A host's HTTP address.
pub(crate) fn address(host: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], cluster_port(host) - 1))
}

/// The UDP port on which a host talks to its peers.
pub(crate) fn cluster_port(host: usize) -> u16 {
    23_001 + 10 * u16::try_from(host).unwrap()
}

/// The members of the configuration in a response of `/v1/cluster`.
pub(crate) fn members(view: &Value) -> Vec<&Value> {
    let all = view["members"].as_array().unwrap();
    all.iter().filter(|member| member["in_configuration"] == true).collect()
}

fn configure(host: &mut Host, index: usize, extra: &[&str]) {
    let (http, peers) = (address(index).to_string(), format!("127.0.0.1:{}", cluster_port(index)));
    static KEY: LazyLock<Key> = LazyLock::new(|| Key::of("a"));
    host.set_flags(
        &[
            &["--listen", &http, "--cluster-listen", &peers],
            &KEY.flags()[..],
            extra,
        ]
        .concat(),
    );
}

fn prepared(index: usize) -> Host {
    let mut host = Host::prepared(&[]);
    configure(&mut host, index, &[]);
    host
}
