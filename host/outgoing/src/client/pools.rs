//! Connections: name resolution with the address check, TLS, and pooling.
//!
//! The resolver returns only allowed addresses and the connector uses no others, so a name cannot change its address
//! between the check and the connection.

use std::error::Error;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use granary_base::fair_permits::FairPermits;
use http_body_util::Full;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::sync::OnceCell;

use super::connection::Connector;
use crate::address;
use crate::failure::{Failure, FailureCode};

/// Divided among a name's addresses, so that one that drops packets does not use up the request's timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_PER_ORIGIN: usize = 32;
/// Bounds a response's headers.
const BUFFER_LIMIT: usize = 64 << 10;

pub(super) type Pool = Client<HttpsConnector<Connector<HttpConnector<Resolver>>>, Full<Bytes>>;

/// Separate pools by permission, so that no request reuses a connection that it could not have opened.
pub(super) struct Pools {
    extra_roots: RootCertStore,
    /// Built by the first request, because reading the system's roots would slow down every start.
    pools: OnceCell<[[Pool; 2]; 2]>,
}

impl Pools {
    pub(super) fn new(ca_file: Option<&Path>) -> Result<Pools, String> {
        let read = |path: &Path| {
            read_roots(path).map_err(|why| format!("invalid --outgoing-ca-file {}: {why}", path.display()))
        };
        Ok(Pools {
            extra_roots: ca_file.map_or(Ok(RootCertStore::empty()), read)?,
            pools: OnceCell::new(),
        })
    }

    /// With `fresh`, connections are not reused. A server may close an idle one just as a request is written, which
    /// would leave the outcome of an at-most-once request unknown for no good reason.
    pub(super) async fn get(&self, private: bool, fresh: bool) -> &Pool {
        let build = || async {
            let system = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await;
            let system = system.unwrap_or_default();
            for error in &system.errors {
                tracing::warn!(%error, "cannot read some of the system's root certificates");
            }
            let mut roots = self.extra_roots.clone();
            roots.add_parsable_certificates(system.certs);
            let tls = rustls::ClientConfig::builder_with_provider(Arc::new(granary_base::tls::provider()))
                .with_safe_default_protocol_versions()
                .expect("ring supports TLS 1.2 and 1.3")
                .with_root_certificates(roots)
                .with_no_client_auth();
            let tls = Arc::new(tls);
            [false, true].map(|private| [false, true].map(|fresh| pool(&tls, private, fresh)))
        };
        &self.pools.get_or_init(build).await[usize::from(private)][usize::from(fresh)]
    }
}

fn pool(tls: &Arc<rustls::ClientConfig>, private: bool, fresh: bool) -> Pool {
    let mut tcp = HttpConnector::new_with_resolver(Resolver { private });
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(if fresh { 0 } else { IDLE_PER_ORIGIN })
        .http1_max_buf_size(BUFFER_LIMIT)
        // Otherwise hyper may copy a body into its write buffer, where no limit accounts for it.
        .http1_writev(true)
        .build(HttpsConnector::from((Connector(tcp), tls.clone())))
}

fn read_roots(path: &Path) -> Result<RootCertStore, Box<dyn Error>> {
    let bytes = std::fs::read(path)?;
    let mut roots = RootCertStore::empty();
    // Without the byte order mark of some Windows editors, which would hide the first certificate.
    for certificate in CertificateDer::pem_slice_iter(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes)) {
        roots.add(certificate?)?;
    }
    if roots.is_empty() {
        return Err("found no `-----BEGIN CERTIFICATE-----` line; the file must be PEM in ASCII or UTF-8".into());
    }
    Ok(roots)
}

/// The failure of a request whose host has no allowed address. It does not tell the guest what a name resolves to.
pub(super) fn not_allowed(host: &str) -> Failure {
    FailureCode::AddressNotAllowed.because(format!(
        "{host} has no allowed address; a private or loopback address needs `granary origin allow --private`"
    ))
}

/// Resolves names to the addresses that a pool may connect to.
#[derive(Clone)]
pub(super) struct Resolver {
    private: bool,
}

impl tower_service::Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let private = self.private;
        Box::pin(async move {
            let mut addresses: Vec<SocketAddr> = match name.as_str() {
                // RFC 6761: this name is never sent to a DNS server.
                "localhost" => vec![(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()],
                name => look_up(name.to_owned()).await?,
            };
            addresses.retain(|address| address::is_allowed(address.ip(), private));
            if addresses.is_empty() {
                return Err(not_allowed(name.as_str()).into());
            }
            Ok(addresses.into_iter())
        })
    }
}

/// Asks the system's resolver, which blocks a thread of the pool that storage reads use too.
async fn look_up(name: String) -> std::io::Result<Vec<SocketAddr>> {
    // Shared by name, because a name whose DNS servers are down blocks each of its lookups for many seconds.
    static LOOKUPS: LazyLock<FairPermits<String>> = LazyLock::new(|| FairPermits::new(32));
    let permit = LOOKUPS.acquire(&name, &(), 1).await;
    // The thread keeps the permit, because a lookup goes on after its request has timed out.
    let lookup = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        Ok((name, 0).to_socket_addrs()?.collect())
    });
    lookup.await?
}
