//! Checks that the configured addresses can be bound, and reports all that cannot.
//!
//! Before a planned restart, the check runs in a child process beside the serving host, whose own ports are taken. The
//! host therefore tells the child which ports these are.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};

use tokio::net::TcpSocket;

use crate::config::HostConfig;

/// The addresses of the running host.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// The HTTP listener, which stays open during the restart.
    http: Option<SocketAddr>,
    /// The application's listener, likewise.
    app: Option<SocketAddr>,
    /// The cluster socket's configured and advertised ports. The socket is closed before the new binary starts.
    cluster_ports: Vec<u16>,
}

impl Addresses {
    /// The lines that describe a host's addresses.
    pub(super) fn lines(
        (http, app): (SocketAddr, Option<SocketAddr>),
        cluster: impl IntoIterator<Item = SocketAddr>,
    ) -> Vec<String> {
        let cluster = cluster.into_iter().map(|address| format!("cluster {}", address.port()));
        let app = app.map(|app| format!("app {app}"));
        cluster.chain(app).chain([format!("http {http}")]).collect()
    }

    pub(super) fn from_lines(lines: &[String]) -> Addresses {
        let values = |prefix: &'static str| lines.iter().filter_map(move |line| line.strip_prefix(prefix));
        Addresses {
            http: values("http ").find_map(|address| address.parse().ok()),
            app: values("app ").find_map(|address| address.parse().ok()),
            cluster_ports: values("cluster ").filter_map(|port| port.parse().ok()).collect(),
        }
    }

    /// Whether a listener that is bound to `bound` can be reused for the setting `wanted`.
    pub(super) fn satisfies(bound: SocketAddr, wanted: SocketAddr) -> bool {
        wanted.ip() == bound.ip() && [0, bound.port()].contains(&wanted.port())
    }

    /// Binds and releases each address of `config` that the running host does not provide.
    pub(super) fn check(&self, config: &HostConfig) -> Result<(), String> {
        let is_in_use = |error: &io::Error| error.kind() == ErrorKind::AddrInUse;
        let listen = config.listen;
        let mut failures = Vec::new();
        if !self.http.is_some_and(|bound| Addresses::satisfies(bound, listen))
            && let Err(error) = TcpListener::bind(listen)
        {
            let remedy = match self.http {
                Some(bound) if is_in_use(&error) && bound.port() == listen.port() => {
                    "to change only the IP address, stop and start the host"
                }
                _ => "choose another address with --listen",
            };
            failures.push(format!("cannot listen for HTTP on {listen}: {error}; {remedy}"));
        }
        if let Some(listen) = config.http.app.listen
            && !self.app.is_some_and(|bound| Addresses::satisfies(bound, listen))
            && let Err(error) = TcpListener::bind(listen)
        {
            failures.push(app_failure(listen, &error));
        }
        if let Some(listen) = config.cluster.as_ref().map(|cluster| cluster.listen)
            && let Err(error) = UdpSocket::bind(listen)
            && !(is_in_use(&error) && self.cluster_ports.contains(&listen.port()))
        {
            failures.push(cluster_failure(listen, &error));
        }
        if failures.is_empty() {
            Ok(())
        } else {
            Err(failures.join("\n"))
        }
    }
}

pub(super) fn app_failure(listen: SocketAddr, error: &io::Error) -> String {
    format!("cannot listen for the application on {listen}: {error}; choose another address with --app-listen")
}

/// Fails if the HTTP address cannot be bound, and then names the cluster address too if the same is true of it.
///
/// A starting host binds its cluster socket and joins before it listens for HTTP, so it would report only the former.
pub(super) fn check_http_first(http: SocketAddr, cluster: SocketAddr) -> Result<(), String> {
    let socket = if http.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    };
    // Binds without listening, so that no early client is accepted and then reset.
    let bound = socket.and_then(|socket| socket.set_reuseaddr(true).and_then(|()| socket.bind(http)));
    let Err(error) = bound else { return Ok(()) };
    let failure = format!("cannot listen for HTTP on {http}: {error}; choose another address with --listen");
    Err(match UdpSocket::bind(cluster) {
        Ok(_) => failure,
        Err(error) => format!("{failure}\n{}", cluster_failure(cluster, &error)),
    })
}

fn cluster_failure(listen: SocketAddr, error: &io::Error) -> String {
    format!("cannot listen for other hosts on {listen}: {error}; choose another address with --cluster-listen")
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
        let running = Addresses::from_lines(&Addresses::lines((own_http, None), [own_cluster]));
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
        let both = running.check(&config(other_http, other_cluster)).unwrap_err();
        assert!(both.contains("--listen") && both.contains("--cluster-listen"), "{both}");
    }
}
