//! The HTTP addresses of the cluster's hosts. Membership knows only their cluster addresses.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::api::CallFailure;
use granary_core::id::HostId;
use serde::{Deserialize, Serialize};

use super::ClusterService;
use crate::local_host::{alone, silent};

/// How long a peer has to respond.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Where a host serves HTTP. It is displayed as a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpAddress {
    pub socket: SocketAddr,
    pub is_tls: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GetHttpAddresses;
rpc!(GetHttpAddresses => HttpAddresses, Services(21, 22));

#[derive(Serialize, Deserialize)]
pub(crate) struct HttpAddresses {
    /// `None` until the host listens.
    listener: Option<HttpAddress>,
    /// The host's `--direct-url`.
    direct_url: Option<String>,
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.is_tls { "https" } else { "http" }, self.socket)
    }
}

impl ClusterService {
    /// Records where this host listens for HTTP.
    pub fn set_http_address(&self, address: HttpAddress) {
        self.http_address.get_or_init(|| address);
    }

    /// Returns the address of this host and of each peer that responds.
    #[boxed]
    pub async fn http_addresses(self: &Arc<Self>) -> BTreeMap<HostId, HttpAddress> {
        let (hosts, _) = self.host.gather(self, |_| GetHttpAddresses, TIMEOUT).await;
        hosts
            .into_iter()
            .filter_map(|(host, addresses)| Some((host, addresses.listener?)))
            .collect()
    }

    /// Publishes where backend clients may call this host.
    pub fn set_direct_url(&self, url: Option<String>) {
        self.direct_url.get_or_init(|| url);
    }

    /// Returns where backend clients may call a host, if its operator has published that.
    #[boxed]
    pub async fn direct_url(self: &Arc<Self>, host: HostId) -> Result<Option<String>, CallFailure> {
        if host != self.host.id && self.host.cluster().is_none() {
            return Err(alone());
        }
        let addresses = self.host.request(self, host, GetHttpAddresses, TIMEOUT).await;
        Ok(addresses.map_err(|_| silent(host))?.direct_url)
    }
}

impl Handler<GetHttpAddresses> for ClusterService {
    async fn handle(self: &Arc<Self>, _: HostId, _: GetHttpAddresses) -> RpcResult<GetHttpAddresses> {
        Ok(HttpAddresses {
            listener: self.http_address.get().copied(),
            direct_url: self.direct_url.get().cloned().flatten(),
        })
    }
}
