//! Whether a host could listen where it's told to.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};

use granary_host::config::HostConfig;

use super::finding::Finding;

pub(super) fn examine(config: &HostConfig) -> Vec<Finding> {
    let http = TcpListener::bind(config.listen).map(drop);
    let http = port("HTTP port", "--listen", config.listen, http);
    let cluster = config.cluster.as_ref().map(|cluster| {
        let bound = UdpSocket::bind(cluster.listen).map(drop);
        port("cluster port", "--cluster-listen", cluster.listen, bound)
    });
    let app = config.http.app.listen.map(|address| {
        let bound = TcpListener::bind(address).map(drop);
        port("app port", "--app-listen", address, bound)
    });
    std::iter::once(http).chain(cluster).chain(app).collect()
}

fn port(about: &'static str, flag: &str, address: SocketAddr, bound: io::Result<()>) -> Finding {
    match bound {
        Ok(()) => Finding::good(about, format!("{address} is free")),
        Err(error) if error.kind() == ErrorKind::AddrInUse => Finding::bad(
            about,
            format!("{address} is in use by another process"),
            format!("stop that process, or set {flag} to another address"),
        ),
        Err(error) => Finding::bad(
            about,
            format!("cannot listen on {address}: {error}"),
            format!("set {flag} to a local address"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;

    #[test]
    fn a_port_that_is_taken_is_bad() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut config = HostConfig::new("nowhere");
        config.listen = taken.local_addr().unwrap();
        let found = &examine(&config)[0];
        assert_eq!(found.state, State::Bad);
        assert!(found.lines().contains("--listen"), "{}", found.lines());
        config.listen.set_port(0);
        assert_eq!(examine(&config)[0].state, State::Good);
        config.http.app.listen = taken.local_addr().ok();
        let found = examine(&config).pop().unwrap();
        assert_eq!(found.state, State::Bad);
        assert!(found.lines().contains("--app-listen"), "{}", found.lines());
    }
}
