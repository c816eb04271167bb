//! Tells a crashed process from one that is only slow: the kernel rejects datagrams for a port that nobody has open.
//!
//! quinn ignores those ICMP errors, and only a connected socket reports them. Silence proves nothing: the machine may be
//! down, or ICMP may be filtered. A firewall can send the same error for a live host, on one link or for each new flow. So an
//! error counts only if the host's own connection was direct and has been silent since the check began.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use bytes::Bytes;
use granary_core::id::HostId;

use super::Quic;
use crate::transport::Transport;

/// Linux sends each peer one such error a second, which a retransmission on a connection may get instead. So a check
/// repeats, at this interval for up to eight hosts. Every host checks, so the interval grows with the cluster.
const INTERVAL: Duration = Duration::from_millis(25);
const HOSTS_PER_INTERVAL: usize = 8;
/// By then, a suspicion has ended anyway.
const DURATION: Duration = Duration::from_secs(2);
/// How long a live host has to respond on its connection.
const SILENCE: Duration = Duration::from_millis(150);

impl Quic {
    pub(super) fn start_port_check(&self, host: HostId) {
        let Some(quic) = self.this.upgrade().filter(|_| !self.is_relayed(host)) else {
            return;
        };
        self.spawn(async move {
            match tokio::time::timeout(DURATION, quic.has_crashed(host)).await {
                Ok(Ok(true)) => quic.events().port_closed(host),
                Ok(Err(error)) => tracing::debug!(%host, %error, "cannot check whether a host's port is open"),
                Ok(Ok(false)) | Err(_) => {}
            }
        });
    }

    pub(super) async fn has_crashed(&self, host: HostId) -> io::Result<bool> {
        let link = self.peers().link(host);
        let (Some(address), Some(link)) = (self.address(host), link) else {
            return Ok(false);
        };
        let received = || link.connection.stats().udp_rx.datagrams;
        let before = received();
        // A datagram makes a live host send an acknowledgement, and an empty one has no other effect.
        if link.connection.send_datagram(Bytes::new()).is_err() {
            return Ok(false);
        }
        let interval = INTERVAL * self.events().hosts().len().div_ceil(HOSTS_PER_INTERVAL).max(1) as u32;
        until_refused(address, interval).await?;
        tokio::time::sleep(SILENCE).await;
        // The host may also have come back at another address.
        Ok(received() == before && self.address(host) == Some(address))
    }
}

async fn until_refused(address: SocketAddr, interval: Duration) -> io::Result<()> {
    let socket = match address {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)),
    }?;
    socket.set_nonblocking(true)?;
    socket.connect(address)?;
    loop {
        // One byte is no QUIC packet, so a live host drops it. A send also reports the error of the one before.
        let sent = socket.send(&[0]);
        let first_wait = interval.min(SILENCE);
        tokio::time::sleep(first_wait).await;
        match sent.err().or(socket.take_error()?) {
            Some(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(()),
            Some(error) => return Err(error),
            None => tokio::time::sleep(interval - first_wait).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_is_closed_only_once_its_socket_is() {
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut check = std::pin::pin!(until_refused(silent.local_addr().unwrap(), Duration::from_millis(1)));
        assert!(
            tokio::time::timeout(Duration::from_millis(50), &mut check)
                .await
                .is_err()
        );
        drop(silent);
        check.await.unwrap();
    }
}
