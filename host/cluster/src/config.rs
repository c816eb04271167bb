//! Settings of a host's part in its cluster.

use std::net::SocketAddr;
use std::time::Duration;

use granary_protocol::cluster::protocols::WEIGHT;
use granary_protocol::configuration::config::{WEIGHT_LIMIT, ZONE_LIMIT};
use granary_protocol::configuration::event::Share;
use granary_protocol::founding::HOSTS_LIMIT;

use super::secret::Secret;
use super::startup::Startup;
use super::wire::WireVersion;

/// Beyond this, the sequential cluster task is the limit.
const DEFAULT_THREADS_LIMIT: usize = 8;
const THREADS_LIMIT: usize = 64;

/// How a host takes part in a cluster. A host without this is alone: it has no copies elsewhere and listens for nobody.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The UDP address for other hosts; port 0 takes a free port.
    pub listen: SocketAddr,
    /// The address that others are told, if it isn't `listen`. For a wildcard listener, the default is the local address
    /// of the route to the seeds or to known peers.
    pub advertise: Option<SocketAddr>,
    /// The origin at which backend clients may call this host directly.
    pub direct_url: Option<String>,
    /// A join token: a new host joins the cluster that made it. Ignored once the host has joined.
    pub join: Option<String>,
    /// `name:port` of hosts that are asked for others when no other host is known; resolved again each time.
    pub seeds: Vec<String>,
    /// The secret with which this host joins the cluster at its seeds, and admits other hosts.
    pub secret: Option<Secret>,
    /// How many hosts with the secret must be without a cluster before they found one. `None`: this host only joins.
    pub size: Option<u32>,
    /// Shows and cancels the wait for the cluster.
    pub startup: Startup,
    /// Hosts of one zone may fail together: copies are spread over zones. Empty for none.
    pub zone: String,
    /// This host's share of the copies relative to the others', from 1. 100 by default.
    pub weight: u32,
    /// How long a host may be silent before it's taken out of the configuration, and others copy what it kept. The
    /// default is 60 s: a restart takes less, and moving copies costs more. The proposing voter's setting counts.
    pub remove_after: Duration,
    /// How long a joining host has to be there before it gets its share. The default is 3 s: a host that comes and goes
    /// would move slots each time. The proposing voter's setting counts.
    pub join_after: Duration,
    /// Whether grains migrate from and to this host to even out load.
    pub balances: bool,
    /// Whether a host that is told to stop drains first if slots would lose their quorum without it.
    pub drains_on_stop: bool,
    /// Threads for replication and the network. The default is one for every two cores, up to eight.
    pub threads: usize,
    /// The newest version of the peer protocol that this host speaks. Only a test has a reason to change it.
    pub wire: WireVersion,
}

impl ClusterConfig {
    /// Returns the defaults for a host that listens at `listen` and founds a cluster.
    pub fn new(listen: SocketAddr) -> ClusterConfig {
        ClusterConfig {
            listen,
            advertise: None,
            direct_url: None,
            join: None,
            seeds: Vec::new(),
            secret: None,
            size: None,
            startup: Startup::default(),
            zone: String::new(),
            weight: WEIGHT,
            remove_after: Duration::from_secs(60),
            join_after: Duration::from_secs(3),
            balances: true,
            drains_on_stop: false,
            threads: std::thread::available_parallelism()
                .map_or(1, |cores| (cores.get() / 2).clamp(1, DEFAULT_THREADS_LIMIT)),
            wire: WireVersion::NEWEST,
        }
    }

    /// Checks that a configuration can hold this host's zone and weight, and that the settings fit together.
    pub fn check(&self) -> Result<(), String> {
        if let Some(size) = self.size {
            if !(1..=HOSTS_LIMIT).contains(&(size as usize)) {
                return Err(format!(
                    "invalid --cluster-size: expected a number from 1 to {HOSTS_LIMIT}, got {size}"
                ));
            }
            if self.secret.is_none() {
                return Err("--cluster-size requires --cluster-secret-file and --seed".to_owned());
            }
        }
        if self.secret.is_some() && self.seeds.is_empty() {
            return Err("--cluster-secret-file requires --seed, a name that resolves to the hosts".to_owned());
        }
        if self.zone.len() > ZONE_LIMIT {
            return Err(format!(
                "invalid --zone: expected at most {ZONE_LIMIT} bytes, got {}",
                self.zone.len()
            ));
        }
        if !(1..=THREADS_LIMIT).contains(&self.threads) {
            return Err(format!(
                "invalid --cluster-threads: expected a number from 1 to {THREADS_LIMIT}, got {}",
                self.threads
            ));
        }
        if !(1..=WEIGHT_LIMIT).contains(&self.weight) {
            return Err(format!(
                "invalid --weight: expected a number from 1 to {WEIGHT_LIMIT}, got {}",
                self.weight
            ));
        }
        Ok(())
    }

    /// Returns this host's weight and zone.
    pub(super) fn share(&self) -> Share {
        Share {
            weight: self.weight,
            zone: self.zone.clone(),
        }
    }
}
