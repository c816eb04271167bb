//! Where a grain's calls can go without being forwarded: the hosts of grains, and the addresses that those publish.
//!
//! **Not here:** what becomes of a call that has failed there ([`exchange`](crate::exchange)).

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::header::HeaderValue;
use hyper::{Method, Uri};
use serde::Deserialize;
use tokio::time::Instant;

use crate::Client;
use crate::error::Problem;
use crate::exchange::Exchange;
use crate::request::decode;
use crate::token::Token;
use crate::transport::Transport;

/// For each of the two generations. Bounds the memory of a client that calls ever new grains.
const MAX_ROUTES: usize = 100_000;
/// Bounds what the hosts that have left the cluster leave behind.
const MAX_HOSTS: usize = 1024;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Keeps a client that cannot use an address from asking for it after every call.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(60);
/// The configured URL may come to lead to another cluster, and the old one must then stop getting calls.
const ADDRESS_LIFETIME: Duration = Duration::from_secs(10);

pub(crate) struct Direct {
    /// The PEM files that the client trusts.
    roots: Vec<Vec<u8>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The hosts of grains. With two generations, old routes are forgotten without a list in the order of their use.
    routes: HashMap<String, Arc<str>>,
    older_routes: HashMap<String, Arc<str>>,
    hosts: HashMap<Arc<str>, Host>,
}

struct Host {
    address: Option<Arc<Address>>,
    /// An expired address is kept for its connections, in case the next lookup confirms it.
    expires: Instant,
    /// Set when a lookup begins, so that one which ends with its runtime needs no cleanup.
    next_lookup: Instant,
    has_warned: bool,
}

/// An address at which the expected host has answered.
pub(crate) struct Address {
    host: Arc<str>,
    pub(crate) expected_host: HeaderValue,
    /// Its own, because it may need TLS where the configured URLs do not, and so that its connections end with it.
    pub(crate) transport: Transport,
    /// The start of the first call that was cancelled since the last response.
    silent_since: Mutex<Option<Instant>>,
}

impl Direct {
    pub(crate) fn new(roots: Vec<Vec<u8>>) -> Self {
        let state = Mutex::default();
        Self { roots, state }
    }

    pub(crate) fn address_of(&self, grain: &str) -> Option<Arc<Address>> {
        let mut state = lock(&self.state);
        if let Some((grain, host)) = state.older_routes.remove_entry(grain) {
            state.remember(grain, host);
        }
        let host = state.hosts.get(state.routes.get(grain)?)?;
        host.address.clone().filter(|_| Instant::now() < host.expires)
    }

    /// Takes the host that a forwarded call's reply has named, and looks up its address in the background.
    pub(crate) fn learn(&self, client: &Client, grain: &str, host: &str) {
        let host = Arc::<str>::from(host);
        let mut state = lock(&self.state);
        state.remember(grain.to_owned(), Arc::clone(&host));
        let is_due = state.begin_lookup(&host, Instant::now());
        drop(state);
        if is_due {
            // Its timeouts end it.
            tokio::spawn(look_up(client.clone(), host));
        }
    }

    /// The grain's host may be cut off from its cluster, although this client reaches it.
    pub(crate) fn forget(&self, grain: &str) {
        let mut state = lock(&self.state);
        state.routes.remove(grain);
        state.older_routes.remove(grain);
    }

    /// Stops using an address, unless another call has already done so.
    pub(crate) fn give_up(&self, address: &Arc<Address>, cause: &str) {
        let is_current = |host: &Host| host.address.as_ref().is_some_and(|it| Arc::ptr_eq(it, address));
        if lock(&self.state).hosts.get(&address.host).is_some_and(is_current) {
            self.record(&address.host, Err(cause));
        }
    }

    /// Awaits a response from an address. Callers whose timeouts are shorter than ours must not stay on a frozen host
    /// forever, so the address is given up once it has had only cancelled calls for `limit`.
    pub(crate) async fn wait<T>(
        &self,
        address: &Arc<Address>,
        limit: Duration,
        response: impl Future<Output = T>,
    ) -> T {
        let guard = CancelGuard {
            direct: self,
            address,
            limit,
            began: Instant::now(),
        };
        let outcome = response.await;
        std::mem::forget(guard);
        *lock(&address.silent_since) = None;
        outcome
    }

    fn record(&self, id: &str, outcome: Result<Arc<Address>, &str>) {
        let mut state = lock(&self.state);
        let Some(host) = state.hosts.get_mut(id) else { return };
        let has_warned = std::mem::replace(&mut host.has_warned, outcome.is_err());
        host.address = outcome.clone().ok();
        host.expires = Instant::now() + ADDRESS_LIFETIME;
        host.next_lookup = if outcome.is_ok() {
            host.expires
        } else {
            Instant::now() + LOOKUP_INTERVAL
        };
        drop(state);
        match outcome {
            Err(cause) if has_warned => tracing::debug!(host = id, cause, "no direct calls to a host"),
            Err(cause) => tracing::warn!(host = id, cause, "no direct calls to a host"),
            Ok(address) => tracing::debug!(host = id, url = address.url(), "calling a host directly"),
        }
    }

    /// No token goes to an address before the expected host has answered there.
    async fn verify(&self, host: &Arc<str>, url: String, needs_tls: bool) -> Result<Arc<Address>, String> {
        if !url.parse::<Uri>().is_ok_and(|uri| uri.path() == "/") {
            return Err(format!("its address `{url}` is not an origin"));
        }
        if needs_tls && !url.starts_with("https:") {
            return Err(format!("its address {url} is not https, unlike the client's URL"));
        }
        let known = lock(&self.state).hosts.get(host).and_then(|it| it.address.clone());
        let address = match known.filter(|known| known.url() == url.trim_end_matches('/')) {
            Some(known) => known,
            None => self.new_address(host, url).await?,
        };
        match address.transport.host_id(address.url(), LOOKUP_TIMEOUT).await? {
            id if id == **host => Ok(address),
            id => Err(format!("its address {} leads to the host {id}", address.url())),
        }
    }

    async fn new_address(&self, host: &Arc<str>, url: String) -> Result<Arc<Address>, String> {
        let roots = self.roots.clone();
        // Reading the system's certificates would hold up the runtime's calls.
        let transport = tokio::task::spawn_blocking(move || Transport::new(&[url], Token::default(), &roots));
        let transport = transport.await.map_err(|error| error.to_string())?;
        Ok(Arc::new(Address {
            host: Arc::clone(host),
            expected_host: HeaderValue::from_str(host).map_err(|error| error.to_string())?,
            transport: transport.map_err(|problem| problem.detail)?,
            silent_since: Mutex::default(),
        }))
    }
}

/// The routes would fill a log.
impl std::fmt::Debug for Direct {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Direct").finish_non_exhaustive()
    }
}

impl Address {
    pub(crate) fn url(&self) -> &str {
        &self.transport.urls[0]
    }
}

impl State {
    fn remember(&mut self, grain: String, host: Arc<str>) {
        if self.routes.len() >= MAX_ROUTES {
            self.older_routes = std::mem::take(&mut self.routes);
        }
        self.older_routes.remove(&grain);
        self.routes.insert(grain, host);
    }

    /// Returns whether the host's address is to be looked up now.
    fn begin_lookup(&mut self, id: &Arc<str>, now: Instant) -> bool {
        if self.hosts.len() >= MAX_HOSTS && !self.hosts.contains_key(id) {
            self.hosts.retain(|_, host| now < host.next_lookup);
            if self.hosts.len() >= MAX_HOSTS {
                return false;
            }
        }
        let host = self.hosts.entry(Arc::clone(id)).or_insert(Host {
            address: None,
            expires: now,
            next_lookup: now,
            has_warned: false,
        });
        let is_due = now >= host.next_lookup;
        if is_due {
            host.next_lookup = now + LOOKUP_INTERVAL;
        }
        is_due
    }
}

struct CancelGuard<'a> {
    direct: &'a Direct,
    address: &'a Arc<Address>,
    limit: Duration,
    began: Instant,
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        let since = *lock(&self.address.silent_since).get_or_insert(self.began);
        if since.elapsed() >= self.limit {
            let cause = format!("no response from {}", self.address.url());
            self.direct.give_up(self.address, &cause);
        }
    }
}

async fn look_up(client: Client, host: Arc<str>) {
    let Some(direct) = &client.0.direct else { return };
    match published_url(&client, &host).await {
        Ok(Some(url)) => {
            let needs_tls = client.0.transport.urls.iter().any(|url| url.starts_with("https:"));
            match direct.verify(&host, url, needs_tls).await {
                Ok(address) => direct.record(&host, Ok(address)),
                Err(cause) => direct.record(&host, Err(&cause)),
            }
        }
        Ok(None) => {}
        // End users and the clients of older hosts get an error every time.
        Err(Problem { code, detail, .. }) => tracing::debug!(host = &*host, code, detail, "no address for a host"),
    }
}

/// Makes one attempt, whose failure is no reason for other requests to leave their host.
async fn published_url(client: &Client, host: &str) -> Result<Option<String>, Problem> {
    #[derive(Deserialize)]
    struct Published {
        url: Option<String>,
    }
    let (transport, deadline) = (&client.0.transport, Instant::now() + LOOKUP_TIMEOUT);
    let url = &transport.urls[client.0.failover.rotation().host()];
    let request =
        Exchange::new(client, Method::GET, &["cluster", "hosts", host, "url"]).request(url, LOOKUP_TIMEOUT)?;
    let token = transport.token.header(deadline).await?;
    let reply = transport.attempt(url, request, token, false, deadline).await?;
    Ok(decode::<Published>(&reply.body)?.url)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
