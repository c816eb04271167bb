//! Resolves seed names, and finds the address that a host with a wildcard listener advertises.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};

use tokio::sync::oneshot;

use crate::config::ClusterConfig;

/// Returns all addresses of a seed (`name:port`), without duplicates.
pub(crate) async fn resolve(seed: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = seed.parse() {
        return Ok(vec![canonical(address)]);
    }
    // Not `spawn_blocking`: the runtime waits for those threads at exit, so a DNS outage would delay a shutdown.
    let (seed, (sender, receiver)) = (seed.to_owned(), oneshot::channel());
    let lookup = move || drop(sender.send(seed.to_socket_addrs()));
    std::thread::Builder::new().name("resolver".to_owned()).spawn(lookup)?;
    let mut addresses: Vec<SocketAddr> = receiver.await.map_err(io::Error::other)??.map(canonical).collect();
    addresses.sort_unstable();
    addresses.dedup();
    Ok(addresses)
}

/// Turns an IPv4-mapped IPv6 address, as a dual-stack socket reports it, into the IPv4 address.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Whether a socket bound to `listen` can send to `address`. Only the IPv6 wildcard serves both families.
pub(crate) fn is_same_family(listen: SocketAddr, address: SocketAddr) -> bool {
    listen.is_ipv4() == address.is_ipv4() || (listen.is_ipv6() && listen.ip().is_unspecified())
}

/// Returns the address to advertise instead of the listener's. For a wildcard listener, the default is the address from
/// which the kernel routes to the seeds or to known peers.
pub(crate) async fn advertised(config: &ClusterConfig, peers: Vec<SocketAddr>) -> Option<SocketAddr> {
    let listen = config.listen;
    if config.advertise.is_some() || !listen.ip().is_unspecified() || listen.port() == 0 {
        return config.advertise;
    }
    let mut targets = Vec::new();
    for seed in &config.seeds {
        targets.extend(resolve(seed).await.unwrap_or_default());
    }
    let sources = targets
        .into_iter()
        .chain(peers)
        .filter_map(|to| source(listen.ip(), to));
    // Some systems resolve their own name to a loopback address, which is of no use to other machines.
    let ip = sources.min_by_key(IpAddr::is_loopback)?;
    Some(SocketAddr::new(ip, listen.port()))
}

/// Connecting a UDP socket selects a route and sends nothing.
fn source(wildcard: IpAddr, target: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((wildcard, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip().to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[tokio::test]
    async fn a_wildcard_listener_advertises_the_source_address_of_its_route() {
        let (loopback, peers) = (address("127.0.0.1:7778"), vec![address("127.0.0.9:1")]);
        assert_eq!(advertised(&ClusterConfig::new(loopback), peers.clone()).await, None);
        let mut config = ClusterConfig::new(address("0.0.0.0:7778"));
        config.seeds.push("no port".to_owned());
        assert_eq!(advertised(&config, Vec::new()).await, None);
        assert_eq!(advertised(&config, peers).await, Some(loopback));
        config.seeds.push("localhost:1".to_owned());
        assert_eq!(advertised(&config, Vec::new()).await, Some(loopback));
        config.advertise = Some(address("127.0.0.5:1"));
        assert_eq!(advertised(&config, Vec::new()).await, config.advertise);
    }

    #[test]
    fn only_the_ipv6_wildcard_reaches_both_families() {
        let (v4, v6) = (address("127.0.0.1:1"), address("[::1]:1"));
        assert!(is_same_family(v4, v4) && is_same_family(v6, v6) && is_same_family(address("[::]:1"), v4));
        assert!(!is_same_family(address("0.0.0.0:1"), v6) && !is_same_family(v6, v4));
        assert_eq!(canonical(address("[::ffff:127.0.0.1]:1")), v4);
    }
}
