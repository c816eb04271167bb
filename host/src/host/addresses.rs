//! Checks before a planned restart that the new settings' addresses can be bound.
//!
//! The check runs in a child process beside the serving host, whose own ports are taken. The host therefore tells the
//! child which ports these are.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};

use crate::config::HostConfig;

/// The addresses of the running host. Empty if that host is of an older release.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// The HTTP listener, which stays open during the restart.
    http: Option<SocketAddr>,
    /// The cluster socket's configured and advertised ports. The socket is closed before the new binary starts.
    cluster_ports: Vec<u16>,
}

impl Addresses {
    /// The lines that describe a host's addresses. Older releases skip them, because they are not module hashes.
    pub(super) fn lines(http: SocketAddr, cluster: impl IntoIterator<Item = SocketAddr>) -> Vec<String> {
        let cluster = cluster.into_iter().map(|address| format!("cluster {}", address.port()));
        cluster.chain([format!("http {http}")]).collect()
    }

    pub(super) fn from_lines(lines: &[String]) -> Addresses {
        let values = |prefix: &'static str| lines.iter().filter_map(move |line| line.strip_prefix(prefix));
        Addresses {
            http: values("http ").find_map(|address| address.parse().ok()),
            cluster_ports: values("cluster ").filter_map(|port| port.parse().ok()).collect(),
        }
    }

    /// Whether a listener that is bound to `bound` can be reused for the setting `wanted`.
    pub(super) fn satisfies(bound: SocketAddr, wanted: SocketAddr) -> bool {
        wanted.ip() == bound.ip() && [0, bound.port()].contains(&wanted.port())
    }

    /// Binds and releases each address of `config` that the running host does not provide.
    pub(super) fn check(&self, config: &HostConfig) -> Result<(), String> {
        // An older host does not list its ports, so any conflict may be with that host itself.
        let is_unknown = self.http.is_none();
        let is_in_use = |error: &io::Error| error.kind() == ErrorKind::AddrInUse;
        let listen = config.listen;
        if !self.http.is_some_and(|bound| Addresses::satisfies(bound, listen))
            && let Err(error) = TcpListener::bind(listen)
            && !(is_in_use(&error) && is_unknown)
        {
            let remedy = match self.http {
                Some(bound) if is_in_use(&error) && bound.port() == listen.port() => {
                    "to change only the IP address, stop and start the host"
                }
                _ => "choose another address with --listen",
            };
            return Err(format!("cannot listen for HTTP on {listen}: {error}; {remedy}"));
        }
        if let Some(listen) = config.cluster.as_ref().map(|cluster| cluster.listen)
            && let Err(error) = UdpSocket::bind(listen)
            && !(is_in_use(&error) && (is_unknown || self.cluster_ports.contains(&listen.port())))
        {
            return Err(format!(
                "cannot listen for other hosts on {listen}: {error}; choose another address with --cluster-listen"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ClusterConfig;

    #[test]
    fn only_ports_of_other_processes_are_refused() {
        let tcp = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let udp = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let [own_http, other_http] = tcp.each_ref().map(|socket| socket.local_addr().unwrap());
        let [own_cluster, other_cluster] = udp.each_ref().map(|socket| socket.local_addr().unwrap());
        let free = SocketAddr::from(([127, 0, 0, 1], 0));
        let config = |listen, cluster| HostConfig {
            listen,
            cluster: Some(ClusterConfig::new(cluster)),
            ..HostConfig::new("")
        };
        let running = Addresses::from_lines(&Addresses::lines(own_http, [own_cluster]));
        assert_eq!(running.check(&config(own_http, own_cluster)), Ok(()));
        assert_eq!(running.check(&config(free, free)), Ok(()));
        for (http, cluster, remedy) in [
            (other_http, own_cluster, "with --listen"),
            (own_http, other_cluster, "with --cluster-listen"),
            (SocketAddr::from(([0; 4], own_http.port())), free, "stop and start"),
        ] {
            let refusal = running.check(&config(http, cluster)).unwrap_err();
            assert!(refusal.contains(remedy), "{refusal}");
        }
        let older_release = Addresses::from_lines(&[]);
        assert_eq!(older_release.check(&config(own_http, own_cluster)), Ok(()));
    }
}
