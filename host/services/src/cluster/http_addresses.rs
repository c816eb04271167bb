//! The HTTP addresses of the cluster's hosts. Membership knows only their cluster addresses.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handler, RpcError, RpcResult, rpc};
use granary_core::api::CallFailure;
use granary_core::id::HostId;
use serde::{Deserialize, Serialize};

use super::ClusterService;
use crate::local_host::{alone, silent};

/// How long a peer has to respond.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Where a host serves HTTP. It is displayed as a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpAddress {
    pub socket: SocketAddr,
    pub is_tls: bool,
}

/// The response is a URL.
#[derive(Serialize, Deserialize)]
pub(crate) struct GetHttpAddress;
rpc!(GetHttpAddress => String, Services(21, 22));

/// The response is the host's `--direct-url`.
#[derive(Serialize, Deserialize)]
pub(crate) struct GetDirectUrl;
rpc!(GetDirectUrl => Option<String>, Services(43, 44));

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

impl ClusterService {
    /// Records where this host listens for HTTP.
    pub fn set_http_address(&self, address: HttpAddress) {
        self.http_address.get_or_init(|| address);
    }

    /// Returns the address of this host and of each peer that responds.
    #[boxed]
    pub async fn http_addresses(self: &Arc<Self>) -> BTreeMap<HostId, HttpAddress> {
        let (urls, _) = self.host.gather(self, |_| GetHttpAddress, TIMEOUT).await;
        let parse = |(host, url): (HostId, String)| Some((host, HttpAddress::parse(&url)?));
        urls.into_iter().filter_map(parse).collect()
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
        let url = self.host.request(self, host, GetDirectUrl, TIMEOUT).await;
        url.map_err(|_| silent(host))
    }
}

impl Handler<GetDirectUrl> for ClusterService {
    async fn handle(self: &Arc<Self>, _: HostId, _: GetDirectUrl) -> RpcResult<GetDirectUrl> {
        Ok(self.direct_url.get().cloned().flatten())
    }
}

impl Handler<GetHttpAddress> for ClusterService {
    async fn handle(self: &Arc<Self>, _: HostId, _: GetHttpAddress) -> RpcResult<GetHttpAddress> {
        Ok(self.http_address.get().ok_or(RpcError::Unsupported)?.to_string())
    }
}
