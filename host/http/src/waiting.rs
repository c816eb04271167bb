//! Answers HTTP while a new host waits for its cluster, so that supervisors and operators can see why it does not serve.
//!
//! `/healthz` succeeds, because restarting the host would not help. Everything else gets 503 with the reason. Requests
//! are not authenticated, so the reason must contain nothing confidential.
//!
//! **Not here:** the API of a host that serves (`server`), which takes over the address afterwards.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, Request, StatusCode, header};
use granary_base::boxed;
use granary_core::api::Code;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::access::{OwnerSocket, request_id};
use crate::connection::tls::{Handshake, Offer, Tls, TlsFiles};
use crate::error::HttpError;
use crate::{Response, full};

/// Open connections; more wait in the listen backlog. Stops idle clients from taking all descriptors.
const CONNECTIONS_LIMIT: usize = 256;
/// How long a connection may take for its one request.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The largest request head.
const HEAD_LIMIT: usize = 64 << 10;
/// The pause after a failed `accept`, which would otherwise spin while the process is out of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The listeners of a host that waits.
#[derive(Debug)]
pub struct WaitingServer {
    port: TcpListener,
    owner: UnixListener,
    tls: Option<Arc<Tls>>,
}

impl WaitingServer {
    /// Listens at the host's HTTP address and on the owner's socket.
    #[boxed]
    pub async fn bind(listen: SocketAddr, owner: &OwnerSocket, tls: Option<&TlsFiles>) -> io::Result<WaitingServer> {
        let tls = tls.map(Tls::open).transpose().map_err(io::Error::other)?.map(Arc::new);
        let owner = UnixListener::from_std(owner.as_fd().try_clone_to_owned()?.into())?;
        let port = TcpListener::bind(listen).await?;
        let address = port.local_addr()?;
        tracing::info!(%address, "answering health checks while waiting for the cluster");
        Ok(WaitingServer { port, owner, tls })
    }

    /// Serves until there is no reason to wait. The port is closed before `reason` is dropped, so the sender can tell
    /// when the address is free.
    #[boxed]
    pub async fn serve(self, mut reason: watch::Receiver<Option<String>>) {
        let mut connections = JoinSet::new();
        loop {
            let Some(why) = reason.borrow_and_update().clone() else {
                break;
            };
            let has_room = connections.len() < CONNECTIONS_LIMIT;
            let accepted = tokio::select! {
                accepted = self.port.accept(), if has_room => {
                    accepted.map(|(stream, _)| connections.spawn(answer_on_port(stream, self.tls.clone(), why)))
                }
                accepted = self.owner.accept(), if has_room => {
                    accepted.map(|(stream, _)| connections.spawn(answer(stream, why)))
                }
                Some(_) = connections.join_next() => continue,
                changed = reason.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => break,
                },
            };
            if accepted.is_err() {
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
        drop(self);
        drop(reason);
        connections.join_all().await;
    }
}

async fn answer_on_port(stream: TcpStream, tls: Option<Arc<Tls>>, why: String) {
    let Some(tls) = tls else {
        return answer(stream, why).await;
    };
    if let Ok(Ok(Handshake::Http1(stream))) = tokio::time::timeout(TIMEOUT, tls.accept(stream, Offer::Http1)).await {
        answer(stream, why).await;
    }
}

async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin, why: String) {
    let service = service_fn(move |request| std::future::ready(Ok::<_, Infallible>(respond(request, &why))));
    let mut protocol = http1::Builder::new();
    protocol
        .keep_alive(false)
        .half_close(true)
        .header_read_timeout(None)
        .max_buf_size(HEAD_LIMIT);
    // A client that fails or is too slow affects only itself.
    let _ = tokio::time::timeout(TIMEOUT, protocol.serve_connection(TokioIo::new(stream), service)).await;
}

fn respond<B>(request: Request<B>, why: &str) -> Response {
    let (request, _) = request.into_parts();
    let (status, text) = match request.uri.path() {
        "/healthz" => (StatusCode::OK, "ok\n".to_owned()),
        "/readyz" => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
        _ => {
            let error = HttpError::new(Code::NoQuorum, why).for_request(&request);
            return error.into_response(request_id::of(None));
        }
    };
    let mut response = Response::new(full(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    if status != StatusCode::OK {
        headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}
