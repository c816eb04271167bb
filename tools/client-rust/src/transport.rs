//! One attempt at a request, on one host.
//!
//! **Not here:** whether and where it is repeated ([`exchange`](crate::exchange)).

use std::collections::VecDeque;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use granary_sdk::Committed;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::{AUTHORIZATION, HeaderValue, RETRY_AFTER};
use hyper::{StatusCode, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::{HttpConnector, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::runtime;
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::Problem;
use crate::failover::parse_retry_after;
use crate::token::Token;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Below the idle timeouts of a host and of common proxies, so that a request rarely meets a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(50);
/// Far above a host's limit on replies. It stops a server that is not a host.
const MAX_BODY_BYTES: usize = 256 << 20;
/// Bounds the pools that ended runtimes leave behind, which hold no sockets. A live one that loses its pool reconnects.
const MAX_POOLS: usize = 512;

type Pool = hyper_util::client::legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

#[derive(Debug)]
pub(crate) struct Transport {
    /// The hosts' URLs, without a trailing slash.
    pub(crate) urls: Vec<String>,
    pub(crate) token: Token,
    connector: HttpsConnector<HttpConnector>,
    /// One for each runtime, newest first.
    pools: Mutex<VecDeque<(runtime::Id, Arc<Pool>)>>,
}

/// A successful response.
#[derive(Debug)]
pub(crate) struct Reply {
    /// The index of its host, which the exchange sets.
    pub(crate) host: usize,
    pub(crate) status: StatusCode,
    /// The task that the request has started or is about.
    pub(crate) task: Option<String>,
    /// The ID of the host that a call was forwarded to.
    pub(crate) grain_host: Option<String>,
    /// Empty for a stream.
    pub(crate) body: Bytes,
    pub(crate) events: Option<Incoming>,
}

impl Transport {
    /// `roots` are PEM files to trust besides the system's certificates.
    pub(crate) fn new(urls: &[String], token: Token, roots: &[Vec<u8>]) -> Result<Self, Problem> {
        let urls = urls.iter().map(|url| base_url(url)).collect::<Result<Vec<_>, _>>()?;
        if urls.is_empty() {
            return Err(Problem::bad_arguments("give the URL of at least one host"));
        }
        let has_tls = urls.iter().any(|url| url.starts_with("https:"));
        // An application that has chosen a provider, such as one with post-quantum key exchange, gets it here too.
        #[allow(deprecated, reason = "ring is the provider that builds without further tools")]
        let ring = || Arc::new(rustls::crypto::ring::default_provider());
        let tls =
            rustls::ClientConfig::builder_with_provider(CryptoProvider::get_default().map_or_else(ring, Arc::clone))
                .with_safe_default_protocol_versions()
                .map_err(|error| Problem::bad_arguments(format!("the process's TLS provider is unusable: {error}")))?
                .with_root_certificates(root_store(has_tls, roots)?)
                .with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        Ok(Self {
            urls,
            token,
            connector: connector.enable_http1().wrap_connector(tcp),
            pools: Mutex::default(),
        })
    }

    /// The current runtime's pool. A connection is driven by the runtime that opened it, and another one may be idle.
    fn pool(&self) -> Arc<Pool> {
        let current = runtime::Handle::current().id();
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, pool)) = pools.iter().find(|(id, _)| *id == current) {
            return Arc::clone(pool);
        }
        let pool = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(self.connector.clone());
        let pool = Arc::new(pool);
        pools.push_front((current, Arc::clone(&pool)));
        pools.truncate(MAX_POOLS);
        pool
    }

    /// For a request that cannot be repeated, and so must not meet an idle connection that is just closing.
    pub(crate) fn unpooled<B>(&self) -> hyper_util::client::legacy::Client<HttpsConnector<HttpConnector>, B>
    where
        B: Body<Data = Bytes> + Send,
    {
        hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .build(self.connector.clone())
    }

    /// Asks, without a token, which host answers at `url`.
    pub(crate) async fn host_id(&self, url: &str, limit: Duration) -> Result<String, String> {
        let failed = |error: &dyn Error| format!("no response from {url}: {}", causes(error));
        let request = hyper::Request::get(format!("{url}/healthz")).body(Full::default());
        let response = self.pool().request(request.map_err(|error| failed(&error))?);
        let response = timeout(limit, response).await.map_err(|error| failed(&error))?;
        let response = response.map_err(|error| failed(&error))?;
        let id = response.headers().get("granary-host").and_then(|id| id.to_str().ok());
        let id = id.filter(|_| response.status().is_success()).map(str::to_owned);
        id.ok_or_else(|| {
            format!(
                "{url}/healthz has answered {}, not as a healthy host",
                response.status()
            )
        })
    }

    /// Sends a request to the host `url`. A problem's `committed` is about this attempt alone.
    pub(crate) async fn attempt(
        &self,
        url: &str,
        mut request: hyper::Request<Full<Bytes>>,
        token: Option<HeaderValue>,
        is_stream: bool,
        deadline: Instant,
    ) -> Result<Reply, Problem> {
        // The process may have been paused, and a retry that is sent after its window could run a second time.
        if Instant::now() >= deadline {
            return Err(Problem::transient("deadline", "no time was left for an attempt"));
        }
        request
            .headers_mut()
            .extend(token.clone().map(|token| (AUTHORIZATION, token)));
        let connection = capture_connection(&mut request);
        let failed = |cause: String, was_sent: bool| {
            let committed = if was_sent { Committed::Unknown } else { Committed::No };
            Problem::transient("disconnected", format!("no response from {url}: {cause}")).committed(committed)
        };
        let exchange = async {
            let response = self.pool().request(request).await;
            let response = response.map_err(|error| failed(causes(&error), !error.is_connect()))?;
            read(url, response, is_stream).await
        };
        let outcome = timeout_at(deadline, exchange).await;
        let outcome = outcome.unwrap_or_else(|_| {
            Err(failed(
                "timed out".to_owned(),
                connection.connection_metadata().is_some(),
            ))
        });
        if let (Err(problem), Some(token)) = (&outcome, &token)
            && &*problem.code == "unauthenticated"
        {
            self.token.discard(token);
        }
        outcome
    }
}

pub(crate) async fn read(url: &str, response: hyper::Response<Incoming>, is_stream: bool) -> Result<Reply, Problem> {
    let (head, body) = response.into_parts();
    let text = |name: &str| Some(head.headers.get(name)?.to_str().ok()?.to_owned());
    let mut reply = Reply {
        host: 0,
        status: head.status,
        task: text("granary-task"),
        grain_host: text("granary-grain-host"),
        body: Bytes::new(),
        events: None,
    };
    let is_from_host = head.headers.contains_key("granary-request-id");
    if head.status.is_success() && !is_from_host {
        let detail = format!(
            "{url} has answered {} without the headers of a Granary host",
            head.status
        );
        return Err(Problem::bad_reply(detail).committed(Committed::Unknown));
    }
    if head.status.is_success() && is_stream {
        reply.events = Some(body);
        return Ok(reply);
    }
    let cut_off = |error: Box<dyn Error + Send + Sync>| {
        let detail = format!("the response of {url} is incomplete: {}", causes(&*error));
        Problem::transient("disconnected", detail).committed(Committed::Unknown)
    };
    reply.body = Limited::new(body, MAX_BODY_BYTES)
        .collect()
        .await
        .map_err(cut_off)?
        .to_bytes();
    if head.status.is_success() {
        return Ok(reply);
    }
    let problem = serde_json::from_slice::<Problem>(&reply.body).ok();
    let by_status = proxy_error(url, head.status);
    // A gateway's JSON may have a `code` too, which does not make its 503 final.
    let is_outage = by_status.retryable && !is_from_host;
    let problem = problem.filter(|problem| problem.retryable || !is_outage);
    let mut problem = problem.unwrap_or(by_status);
    problem.task = reply.task;
    if let (429 | 503, Some(value)) = (head.status.as_u16(), head.headers.get(RETRY_AFTER)) {
        problem.retry_after = value.to_str().ok().and_then(parse_retry_after).unwrap_or(0);
    }
    // A host says `unknown` of any keyed request that it refuses, since that may be a repeat. This attempt has not run.
    let is_refusal = matches!(&*problem.code, "unauthenticated" | "forbidden" | "wrong_host");
    if is_refusal && problem.committed == Committed::Unknown {
        problem.committed = Committed::No;
    }
    Err(problem)
}

/// A proxy may have passed the request on before it has failed, but not before it has refused it.
fn proxy_error(url: &str, status: StatusCode) -> Problem {
    let detail = format!("{url} has answered {status} without a problem document");
    match status.as_u16() {
        500.. | 408 => Problem::transient("disconnected", detail).committed(Committed::Unknown),
        429 => Problem::transient("disconnected", detail),
        _ => Problem::new("disconnected", detail),
    }
}

/// hyper's errors name their cause only in their sources.
pub(crate) fn causes(error: &dyn Error) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

fn base_url(url: &str) -> Result<String, Problem> {
    let invalid = |why: &str| Problem::bad_arguments(format!("invalid URL `{url}`: {why}"));
    let parsed: Uri = url.parse().map_err(|error| invalid(&causes(&error)))?;
    let (Some(scheme @ ("http" | "https")), Some(authority)) = (parsed.scheme_str(), parsed.authority()) else {
        return Err(invalid("expected http:// or https://"));
    };
    if authority.as_str().contains('@') {
        return Err(Problem::bad_arguments("a URL has credentials: pass a token instead"));
    }
    if parsed.query().is_some() {
        return Err(invalid("it has a query"));
    }
    Ok(format!("{scheme}://{authority}{}", parsed.path().trim_end_matches('/')))
}

fn root_store(has_tls: bool, files: &[Vec<u8>]) -> Result<RootCertStore, Problem> {
    let mut store = RootCertStore::empty();
    if has_tls {
        let system = rustls_native_certs::load_native_certs();
        for error in system.errors {
            tracing::warn!(%error, "cannot read some of the system's root certificates");
        }
        store.add_parsable_certificates(system.certs);
    }
    for pem in files {
        let invalid = |why: &dyn std::fmt::Display| Problem::bad_arguments(format!("invalid root certificate: {why}"));
        let before = store.len();
        for certificate in CertificateDer::pem_slice_iter(pem) {
            let certificate = certificate.map_err(|error| invalid(&error))?;
            store.add(certificate).map_err(|error| invalid(&error))?;
        }
        if store.len() == before {
            return Err(invalid(&"expected the contents of a PEM file"));
        }
    }
    Ok(store)
}
