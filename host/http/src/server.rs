//! The listener: connections with limits on their number, headers and time; a stop that lets open requests end.

use std::io;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use axum::http::HeaderValue;
use granary_core::api::Code;
use percent_encoding::NON_ALPHANUMERIC;
use tokio::io::AsyncWrite;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::access::request_id;
use super::access::{OwnerSocket, Security, SecurityError};
use super::api::Api;
use super::backend::{Backend, HostBackend};
use super::config::HttpConfig;
use super::connection::arrival::Entrance;
use super::connection::descriptors;
use super::connection::listener::{Connection, Entrances, Listener};
use super::connection::per_ip::PerIpLimit;
use super::connection::{AtRest, Ending};
use super::error::HttpError;
use super::memory::Memory;
use super::metrics::Metrics;
use super::reload::Reloads;
use super::routes::{self, logs, queries};
use super::{HttpParts, connection};

/// The most connections beyond the limit that are told so at a time; further ones may not hear it.
const TURNED_AWAY_LIMIT: usize = 128;
/// Connections of the data folder's owner beyond the limit.
const OWNERS: usize = 16;
/// How long open requests may go on when the host restarts: all others wait for them.
const RESTART_DRAIN: Duration = Duration::from_secs(5);
/// How long the listener rests when the system has no room for a connection.
const NO_ROOM_PAUSE: Duration = Duration::from_millis(50);
/// How often the log hears of connections without room: a flood of them mustn't become a flood of lines.
const NO_ROOM_SAID_EVERY: Duration = Duration::from_secs(10);

/// Why the HTTP side doesn't start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The listener would let anybody in, or its settings are wrong.
    #[error(transparent)]
    Security(SecurityError),
    /// The registry has metrics of the same names: two HTTP sides can't share one.
    #[error("cannot register metrics: {0}")]
    Metrics(prometheus::Error),
}

/// The sockets of a host: its port, the owner's socket, and connections at rest with bytes that were read and not used.
/// Another process of this host can go on with them.
#[derive(Debug)]
pub struct Sockets {
    /// Where HTTP listens.
    pub port: TcpListener,
    /// The socket by which the data folder's owner comes in.
    pub owner: OwnerSocket,
    /// Connections by the port.
    pub connections: Vec<(TcpStream, Vec<u8>)>,
}

/// The HTTP side of a host. All that it needs is read when it's made: what is wrong is said before the host is called
/// started.
pub struct Server {
    api: Arc<Api<HostBackend>>,
    reloads: Reloads,
}

impl Server {
    /// Gets ready to answer requests to `address`, and those of the data folder's owner.
    pub fn new(address: SocketAddr, owner: &OwnerSocket, parts: HttpParts) -> Result<Server, ServeError> {
        let admission_control = parts.calls.admission_control.clone();
        let call_times = parts.calls.call_times.clone();
        let spans = parts.calls.catalog.parts.spans.clone();
        let backend = HostBackend {
            calls: parts.calls,
            operations: parts.operations,
            modules: parts.modules,
        };
        let mut config = parts.config;
        bound_connections(&mut config);
        let metrics = Metrics::new(parts.metrics).map_err(ServeError::Metrics)?;
        let api = Api {
            backend,
            host: HeaderValue::try_from(parts.facts.host.to_string()).expect("hex digits are a header value"),
            facts: parts.facts,
            security: Security::open(&config, address).map_err(ServeError::Security)?,
            audit: parts.audit,
            owner: owner_header(owner),
            body_memory: memory(&config, &metrics),
            calls: AtomicUsize::new(0),
            admission_control,
            call_times,
            spans,
            followers: logs::followers(),
            queries: queries::places(),
            metrics,
            config,
            stopping: AtomicBool::new(false),
        };
        api.security.warn(address);
        Ok(Server {
            api: Arc::new(api),
            reloads: parts.reloads,
        })
    }

    /// Answers requests until `end` is ready, then lets the open ones end, for `drain_timeout` at most. Returns the
    /// sockets if the host restarts.
    pub async fn serve(self, sockets: Sockets, end: impl Future<Output = Ending> + Send) -> Option<Sockets> {
        let entrances = Entrances {
            port: sockets.port,
            owner: sockets.owner,
            left: sockets.connections,
        };
        let (entrances, at_rest) = tokio::select! {
            left = serve_api(entrances, self.api.clone(), end) => left?,
            () = self.reloads.run(self.api) => unreachable!("it never ends"),
        };
        let by_port = |(connection, unread)| match connection {
            Connection::Port(stream) => Some((stream, unread)),
            // The command line has got its answer, and comes again if it has more to ask.
            Connection::Owner(_) => None,
        };
        Some(Sockets {
            port: entrances.port,
            owner: entrances.owner,
            connections: at_rest.into_iter().filter_map(by_port).chain(entrances.left).collect(),
        })
    }
}

/// The path of the owner's socket, as refusals say it.
fn owner_header(socket: &OwnerSocket) -> Option<HeaderValue> {
    let path = socket.path().as_os_str().as_bytes();
    let path = percent_encoding::percent_encode(path, NON_ALPHANUMERIC).to_string();
    HeaderValue::try_from(path).ok()
}

/// Lowers the limit on connections until storage has its descriptors.
fn bound_connections(config: &mut HttpConfig) {
    let descriptors = descriptors::raise_limit();
    let limit = descriptors::connections(config.connection_limit, descriptors);
    if limit < config.connection_limit {
        let wanted = config.connection_limit;
        tracing::warn!(
            limit,
            wanted,
            descriptors,
            "the connection limit is lower than configured: raise the limit on open files"
        );
        config.connection_limit = limit;
    }
}

/// The memory for large bodies and replies.
pub(super) fn memory(config: &HttpConfig, metrics: &Metrics) -> Memory {
    let (bytes, refused) = (metrics.memory_bytes.clone(), metrics.memory_refused.clone());
    Memory::new(config.body_memory_limit, config.body_memory_wait, bytes, refused)
}

/// [`Server::serve`], for any listener and any host behind it. Returns the listener and the connections at rest if the
/// host restarts.
pub(super) async fn serve_api<H: Backend, L: Listener>(
    mut listener: L,
    api: Arc<Api<H>>,
    end: impl Future<Output = Ending> + Send,
) -> Option<(L, Vec<AtRest<L::Stream>>)> {
    let rest = routes::table(api.clone());
    let (told, hears) = watch::channel(None);
    let mut connections = JoinSet::new();
    let mut turned_away = JoinSet::new();
    let per_ip = PerIpLimit::new(api.config.peer_connection_limit);
    let mut no_room = NoRoom::default();
    let mut end = std::pin::pin!(end);
    let ending = loop {
        let accepted = tokio::select! {
            biased;
            ending = &mut end => break ending,
            Some(_) = connections.join_next() => {
                api.metrics.connections.set(connections.len() as i64);
                continue;
            }
            Some(_) = turned_away.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        let accepted = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                no_room.pause_after(&error, &api.metrics).await;
                continue;
            }
        };
        // The owner administers the host, and gets in also when others have taken all connections.
        let extra = if accepted.ends.entrance == Entrance::OwnerSocket {
            OWNERS
        } else {
            0
        };
        let room = connections.len() < api.config.connection_limit + extra;
        let seat = if room {
            per_ip.seat(accepted.ends.peer.ip())
        } else {
            None
        };
        if let Some(seat) = seat {
            let answered = connection::run(api.clone(), rest.clone(), accepted, hears.clone());
            connections.spawn(async move {
                let at_rest = answered.await;
                drop(seat);
                at_rest
            });
            api.metrics.connections.set(connections.len() as i64);
        } else {
            api.metrics.connections_refused.inc();
            let refusal = too_many(&api.config, room);
            if turned_away.len() < TURNED_AWAY_LIMIT {
                let host = api.host.clone();
                turned_away.spawn(async move { connection::last_words(accepted.stream, refusal, &host).await });
            } else {
                write_at_once(accepted.stream, &refusal.into_bytes(request_id::fresh(), &api.host)).await;
            }
        }
    };
    // The next process listens on the same port: who connects meanwhile waits for it.
    let listener = (ending == Ending::Restart).then_some(listener);
    api.stopping.store(ending == Ending::Stop, Ordering::Relaxed);
    told.send_replace(Some(ending));
    let limit = match ending {
        Ending::Stop => api.config.drain_timeout,
        Ending::Restart => api.config.drain_timeout.min(RESTART_DRAIN),
    };
    let at_rest = drain(connections, limit).await;
    turned_away.shutdown().await;
    Some((listener?, at_rest))
}

/// Waits until connections have ended, for `limit` at most. Returns those that are at rest.
async fn drain<S: 'static>(mut connections: JoinSet<Option<AtRest<S>>>, limit: Duration) -> Vec<AtRest<S>> {
    let mut at_rest = Vec::new();
    let drained = async {
        while let Some(ended) = connections.join_next().await {
            at_rest.extend(ended.ok().flatten());
        }
    };
    if tokio::time::timeout(limit, drained).await.is_err() {
        tracing::warn!(
            open = connections.len(),
            "requests were still in flight when the shutdown timeout expired"
        );
        connections.shutdown().await;
    }
    at_rest
}

/// Writes as much as the connection takes without waiting.
async fn write_at_once(mut stream: impl AsyncWrite + Unpin, bytes: &[u8]) {
    std::future::poll_fn(|cx| {
        let _ = Pin::new(&mut stream).poll_write(cx, bytes);
        Poll::Ready(())
    })
    .await;
}

/// Rests when the system has no room for a connection, and says so now and then.
#[derive(Debug, Default)]
struct NoRoom {
    said: Option<Instant>,
}

impl NoRoom {
    /// Rests after a lack of file descriptors, or the loop would spin until some are free. A connection that broke
    /// before it was accepted is no reason to rest.
    async fn pause_after(&mut self, error: &io::Error, metrics: &Metrics) {
        use io::ErrorKind::{ConnectionAborted, ConnectionReset, InvalidInput, NotConnected};
        if matches!(
            error.kind(),
            ConnectionAborted | ConnectionReset | InvalidInput | NotConnected
        ) {
            return;
        }
        metrics.accept_errors.inc();
        if self.said.is_none_or(|said| said.elapsed() >= NO_ROOM_SAID_EVERY) {
            tracing::warn!(%error, "cannot accept connections");
            self.said = Some(Instant::now());
        }
        tokio::time::sleep(NO_ROOM_PAUSE).await;
    }
}

fn too_many(config: &HttpConfig, room: bool) -> HttpError {
    let detail = if room {
        let limit = config.peer_connection_limit;
        format!("your address has reached its limit of {limit} connections; retry later")
    } else {
        let limit = config.connection_limit;
        format!("the host has reached its limit of {limit} connections; retry later")
    };
    HttpError::new(Code::Overloaded, detail)
}
