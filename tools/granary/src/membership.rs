//! Flags of `granary up` about its cluster. The section `[cluster]` of `granary.toml` has the same names, without
//! `cluster-`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use granary_host::config::{ClusterConfig, Secret};
use granary_host::type_config::Origin;
use serde::Deserialize;

use crate::units;
use crate::units::resolve;

/// Suspicion takes some seconds, and hosts that came back are taken in again by then.
const REMOVE_AFTER_LEAST: Duration = Duration::from_secs(5);

/// Flags of `granary up` about the host's cluster.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub(crate) struct Membership {
    /// Cluster listen address (UDP) [default: the HTTP port plus 1]
    #[arg(
        id = "cluster_listen",
        long = "cluster-listen",
        env = "GRANARY_CLUSTER_LISTEN",
        value_name = "ADDR"
    )]
    listen: Option<String>,
    /// Address to advertise to other hosts, if different from the listen address
    #[arg(
        id = "cluster_advertise",
        long = "cluster-advertise",
        env = "GRANARY_CLUSTER_ADVERTISE",
        value_name = "ADDR"
    )]
    advertise: Option<String>,
    /// URL at which backend clients may call this host directly, bypassing the load balancer
    #[arg(long, env = "GRANARY_DIRECT_URL", value_name = "URL")]
    direct_url: Option<String>,
    /// Join a cluster with a token from `granary token`
    #[arg(long, env = "GRANARY_JOIN", value_name = "TOKEN", hide_env_values = true)]
    join: Option<String>,
    /// Names or addresses at which to look for other hosts, separated by commas; the port defaults to this host's cluster port
    #[arg(long, env = "GRANARY_SEED", value_name = "ADDR", value_delimiter = ',')]
    seed: Vec<String>,
    /// File with a secret shared by all hosts. A new host uses it to join the cluster at --seed without a token
    #[arg(
        id = "cluster_secret_file",
        long = "cluster-secret-file",
        env = "GRANARY_CLUSTER_SECRET_FILE",
        value_name = "FILE"
    )]
    pub(crate) secret_file: Option<PathBuf>,
    /// Number of hosts in the deployment. They create a cluster once all of them are present and none belongs to one
    #[arg(
        id = "cluster_size",
        long = "cluster-size",
        env = "GRANARY_CLUSTER_SIZE",
        value_name = "N"
    )]
    size: Option<u32>,
    /// Failure zone of this host; replicas are spread across zones
    #[arg(long, env = "GRANARY_ZONE", value_name = "NAME")]
    zone: Option<String>,
    /// Relative share of replicas placed on this host [default: 100]
    #[arg(long, env = "GRANARY_WEIGHT", value_name = "NUMBER")]
    weight: Option<u32>,
    /// Remove a host and rebuild its replicas after it has been unreachable this long [default: 60s]
    #[arg(
        id = "cluster_remove_after",
        long = "cluster-remove-after",
        env = "GRANARY_CLUSTER_REMOVE_AFTER",
        value_name = "DURATION"
    )]
    remove_after: Option<String>,
    /// Delay before a new host receives its share of grains [default: 3s]
    #[arg(
        id = "cluster_join_after",
        long = "cluster-join-after",
        env = "GRANARY_CLUSTER_JOIN_AFTER",
        value_name = "DURATION"
    )]
    join_after: Option<String>,
    /// Threads for replication and the network, from 1 to 64 [default: one for every two cores, up to 8]
    #[arg(
        id = "cluster_threads",
        long = "cluster-threads",
        env = "GRANARY_CLUSTER_THREADS",
        value_name = "N"
    )]
    threads: Option<usize>,
    /// Exclude this host from load balancing, as both source and destination
    #[arg(long, env = "GRANARY_NO_BALANCE")]
    no_balance: bool,
    /// On SIGTERM, drain first if slots would lose their quorum, as when several hosts are scaled away at once
    #[arg(long, env = "GRANARY_DRAIN_ON_STOP")]
    drain_on_stop: bool,
    /// Run standalone, without a cluster listener
    #[arg(long, env = "GRANARY_ALONE")]
    alone: bool,
}

impl Membership {
    /// The settings. A host is alone (`None`) if told so, or if it listens on all addresses and wasn't told which of
    /// them others shall use. With a database, that is the one from which it reaches the database.
    pub(crate) fn settings(
        self,
        file: Membership,
        http: SocketAddr,
        has_database: bool,
    ) -> Result<Option<ClusterConfig>, String> {
        let listen = self.listen.or(file.listen);
        let advertise = self.advertise.or(file.advertise);
        let join = self.join.or(file.join);
        let seeds = if self.seed.is_empty() { file.seed } else { self.seed };
        let (secret_file, size) = (self.secret_file.or(file.secret_file), self.size.or(file.size));
        let enters = join.is_some() || !seeds.is_empty() || secret_file.is_some() || size.is_some();
        let published = self.direct_url.or(file.direct_url);
        let published = published.as_deref().map(direct_url).transpose()?;
        let says_something = listen.is_some() || advertise.is_some() || enters;
        if self.alone || file.alone {
            let mistake = "--alone cannot be combined with --cluster-listen, --cluster-advertise, --join, --seed, \
                           --cluster-secret-file or --cluster-size";
            return if says_something {
                Err(mistake.to_owned())
            } else {
                Ok(None)
            };
        }
        let listen = match listen {
            Some(listen) => resolve("--cluster-listen", &listen)?,
            None if http.ip().is_unspecified() && !says_something && !has_database => return Ok(None),
            None => SocketAddr::new(http.ip(), port_after(http.port())),
        };
        let mut config = ClusterConfig::new(listen);
        config.advertise = match advertise {
            Some(address) => Some(resolve("--cluster-advertise", &address)?),
            None => None,
        };
        config.direct_url = published;
        config.join = join;
        let seeds = seeds.iter().map(|seed| seed.trim()).filter(|seed| !seed.is_empty());
        config.seeds = seeds.map(|seed| with_port(seed, listen.port())).collect();
        config.secret = secret_file.as_deref().map(Secret::read).transpose()?;
        config.size = size;
        config.zone = self.zone.or(file.zone).unwrap_or_default();
        config.weight = self.weight.or(file.weight).unwrap_or(config.weight);
        config.balances = !(self.no_balance || file.no_balance);
        config.drains_on_stop = self.drain_on_stop || file.drain_on_stop;
        config.threads = self.threads.or(file.threads).unwrap_or(config.threads);
        config.check()?;
        if config.secret.is_some() {
            config.seeds.iter().try_for_each(|seed| check_seed(seed))?;
        }
        if let Some(silence) = self.remove_after.or(file.remove_after) {
            config.remove_after = remove_after(&silence)?;
        }
        if let Some(presence) = self.join_after.or(file.join_after) {
            config.join_after = units::duration_of("--cluster-join-after", &presence)?;
        }
        Ok(Some(config))
    }
}

fn direct_url(text: &str) -> Result<String, String> {
    let origin = Origin::parse(text).map_err(|why| format!("invalid --direct-url: {why}"))?;
    Ok(origin.to_string())
}

/// Adds the port to a seed that has none.
fn with_port(seed: &str, port: u16) -> String {
    match seed.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) if seed.contains(':') => seed.to_owned(),
        Err(_) => format!("{seed}:{port}"),
    }
}

/// Refuses a seed that can never resolve, for which a new host would wait forever.
fn check_seed(seed: &str) -> Result<(), String> {
    let is_valid = seed.rsplit_once(':').is_some_and(|(name, port)| {
        !name.is_empty() && !name.contains(['/', ' ']) && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    let expected = "expected NAME or NAME:PORT, with the cluster port of the other hosts";
    is_valid
        .then_some(())
        .ok_or_else(|| units::invalid("--seed", seed, expected))
}

/// Refuses a time shorter than suspicion: hosts that merely pause would lose their copies each time.
fn remove_after(text: &str) -> Result<Duration, String> {
    let silence = units::duration_of("--cluster-remove-after", text)?;
    if silence < REMOVE_AFTER_LEAST {
        return Err(format!(
            "--cluster-remove-after {text} is too short: use at least {REMOVE_AFTER_LEAST:?} to allow for failure detection"
        ));
    }
    Ok(silence)
}

/// The port after HTTP's, or a free one when HTTP's is.
fn port_after(port: u16) -> u16 {
    if port == 0 { 0 } else { port.checked_add(1).unwrap_or(0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joins_of(none: &Membership) -> Membership {
        Membership {
            join: Some("granary-join-x".to_owned()),
            ..none.clone()
        }
    }

    #[test]
    fn a_direct_url_is_an_origin() {
        assert_eq!(direct_url("HTTPS://A.example:7777/").unwrap(), "https://a.example:7777");
        for wrong in ["a.example:7777", "https://a.example/v1", "https://me:secret@a.example"] {
            let flags = Membership {
                alone: true,
                direct_url: Some(wrong.to_owned()),
                ..Membership::default()
            };
            let http = "10.0.0.1:7777".parse().unwrap();
            let error = flags.settings(Membership::default(), http, false).unwrap_err();
            assert!(
                error.starts_with("invalid --direct-url") && !error.contains("secret@"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_host_is_a_cluster_unless_it_is_told_to_be_alone_or_can_not_be_reached() {
        let http = "10.0.0.1:7777".parse().unwrap();
        let none = Membership::default();
        let config = none.clone().settings(none.clone(), http, false).unwrap().unwrap();
        assert_eq!(config.listen, "10.0.0.1:7778".parse().unwrap());
        let alone = Membership {
            alone: true,
            ..none.clone()
        };
        assert!(alone.clone().settings(none.clone(), http, false).unwrap().is_none());
        let anywhere = "0.0.0.0:7777".parse().unwrap();
        assert!(none.clone().settings(none.clone(), anywhere, false).unwrap().is_none());
        let config = joins_of(&none).settings(none.clone(), http, false).unwrap().unwrap();
        assert_eq!(config.listen, "10.0.0.1:7778".parse().unwrap());
        assert!(
            alone
                .settings(joins_of(&none), http, false)
                .unwrap_err()
                .contains("alone")
        );
        let listens = Membership {
            listen: Some("127.0.0.1:0".to_owned()),
            ..none.clone()
        };
        assert!(none.settings(listens, http, false).unwrap().unwrap().join.is_none());
    }

    #[test]
    fn a_seed_without_a_port_gets_the_cluster_port() {
        for (seed, expected) in [
            ("granary", "granary:7778"),
            ("granary:1", "granary:1"),
            ("10.0.0.1", "10.0.0.1:7778"),
            ("::1", "[::1]:7778"),
            ("[::1]", "[::1]:7778"),
            ("[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(with_port(seed, 7778), expected);
        }
    }

    #[test]
    fn the_settings_for_an_unattended_start_are_checked_together() {
        let secret = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&secret, "x".repeat(32)).unwrap();
        let settings = |text: &str| {
            let text = text.replace("SECRET", &format!("secret-file = {:?}", secret.path()));
            Membership::default().settings(toml::from_str(&text).unwrap(), "0.0.0.0:7777".parse().unwrap(), false)
        };
        let config = settings("SECRET\nseed = ['granary']\nsize = 3").unwrap().unwrap();
        assert_eq!((config.size, config.listen.port()), (Some(3), 7778));
        assert!(config.secret.is_some() && config.seeds == ["granary:7778"]);
        for (text, error) in [
            ("size = 3", "requires --cluster-secret-file"),
            ("SECRET\nsize = 3", "requires --seed"),
            ("SECRET\nseed = ['']", "requires --seed"),
            ("SECRET\nseed = ['granary']\nsize = 0", "from 1 to 256"),
            ("SECRET\nseed = ['http://granary:7777']", "expected NAME or NAME:PORT"),
            (
                "seed = ['granary']\nthreads = 0",
                "invalid --cluster-threads: expected a number from 1 to 64",
            ),
            ("SECRET\nalone = true", "--alone cannot be combined"),
        ] {
            let said = settings(text).unwrap_err();
            assert!(said.contains(error), "{text}: {said}");
        }
    }

    #[test]
    fn the_silence_before_a_host_is_removed_can_be_set_and_is_not_shorter_than_a_pause() {
        let http = "10.0.0.1:7777".parse().unwrap();
        let after = |text: &str| {
            let set = Membership {
                remove_after: Some(text.to_owned()),
                ..Membership::default()
            };
            set.settings(Membership::default(), http, false)
                .map(|config| config.unwrap().remove_after)
        };
        assert_eq!(after("10m"), Ok(Duration::from_secs(600)));
        assert!(after("1s").unwrap_err().contains("too short"));
        assert!(after("soon").is_err());
    }
}
