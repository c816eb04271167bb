//! The HTTP addresses of the cluster's hosts. Membership knows only their cluster addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use granary_core::id::HostId;

use super::Operations;
use super::peers::ask_all;
use super::wire::{ViewRequest, ViewResponse};

/// How long a peer has to respond.
const TIMEOUT: Duration = Duration::from_secs(1);

impl Operations {
    /// Records where this host listens for HTTP.
    pub fn set_http_address(&self, address: SocketAddr) {
        self.http_address.get_or_init(|| address);
    }

    /// Returns the address of this host and of each peer that responds. Peers of older releases do not.
    pub async fn http_addresses(&self) -> BTreeMap<HostId, SocketAddr> {
        let own = self
            .http_address
            .get()
            .map(|address| (self.parts().storage.host(), *address));
        let mut addresses: BTreeMap<HostId, SocketAddr> = own.into_iter().collect();
        if let Some(cluster) = self.cluster() {
            let (peers, _) = self.others(cluster);
            let responses = ask_all(cluster, peers.into_iter(), ViewRequest::HttpAddress, TIMEOUT);
            for (host, response) in responses.join_all().await {
                if let Some(ViewResponse::HttpAddress(address)) = response {
                    addresses.extend(address.parse().map(|address| (host, address)));
                }
            }
        }
        addresses
    }
}
