//! The HTTP addresses of the cluster's hosts. Membership knows only their cluster addresses.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use granary_core::id::HostId;

use crate::Operations;
use crate::local_host::ask_all;
use crate::wire::{ViewRequest, ViewResponse};

/// How long a peer has to respond.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Where a host serves HTTP. It is displayed as a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpAddress {
    pub socket: SocketAddr,
    pub is_tls: bool,
}

impl HttpAddress {
    fn parse(url: &str) -> Option<HttpAddress> {
        let (scheme, socket) = url.split_once("://")?;
        Some(HttpAddress {
            socket: socket.parse().ok()?,
            is_tls: scheme == "https",
        })
    }
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.is_tls { "https" } else { "http" }, self.socket)
    }
}

impl Operations {
    /// Records where this host listens for HTTP.
    pub fn set_http_address(&self, address: HttpAddress) {
        self.http_address.get_or_init(|| address);
    }

    /// Returns the address of this host and of each peer that responds. Peers of older releases do not.
    pub async fn http_addresses(&self) -> BTreeMap<HostId, HttpAddress> {
        let own = self
            .http_address
            .get()
            .map(|address| (self.parts().storage.host(), *address));
        let mut addresses: BTreeMap<HostId, HttpAddress> = own.into_iter().collect();
        if let Some(cluster) = self.cluster() {
            let (peers, _) = self.others(cluster);
            let responses = ask_all(cluster, peers.into_iter(), ViewRequest::HttpAddress, TIMEOUT);
            for (host, response) in responses.join_all().await {
                if let Some(ViewResponse::HttpAddress(address)) = response {
                    addresses.extend(HttpAddress::parse(&address).map(|address| (host, address)));
                }
            }
        }
        addresses
    }
}
