//! A TCP connection that its attempt can abandon.
//!
//! hyper flushes a connection before it closes it, without a timeout. A server that has stopped reading would keep the
//! socket, the request's body and the body's permit for as long as it liked.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body_util::Full;
use hyper::Uri;
use hyper::http::Extensions;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{self, CaptureConnection, Connected, capture_connection};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower_service::Service;

use crate::limits::Share;

/// Abandons an attempt's connection when dropped, unless the body was written and the response was read.
pub(super) struct ConnectionGuard {
    connection: CaptureConnection,
    unwritten_body: Weak<Share>,
    pub(super) has_response: bool,
}

#[derive(Clone)]
pub(super) struct Connector<C>(pub(super) C);

pub(super) struct Connection {
    io: TokioIo<TcpStream>,
    writer: Writer,
}

/// Shared with the guards of the attempts that use a connection.
#[derive(Clone, Default)]
struct Writer(Arc<Mutex<WriterState>>);

#[derive(Default)]
struct WriterState {
    is_abandoned: bool,
    blocked: Option<Waker>,
}

/// A request's body with its permit, which hyper drops when it has written the last byte.
struct Body {
    bytes: Bytes,
    _permit: Arc<Share>,
}

/// A request with the body `bytes`, which keeps `permit` until it is written or abandoned.
pub(super) fn guarded_request(bytes: Bytes, permit: Share) -> (hyper::Request<Full<Bytes>>, ConnectionGuard) {
    let permit = Arc::new(permit);
    let unwritten_body = Arc::downgrade(&permit);
    let mut request = hyper::Request::new(Full::new(Bytes::from_owner(Body { bytes, _permit: permit })));
    let guard = ConnectionGuard {
        connection: capture_connection(&mut request),
        unwritten_body,
        has_response: false,
    };
    (request, guard)
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        if self.has_response && self.unwritten_body.strong_count() == 0 {
            return;
        }
        let mut extras = Extensions::new();
        if let Some(connected) = &*self.connection.connection_metadata() {
            connected.poison();
            connected.get_extras(&mut extras);
        }
        if let Some(writer) = extras.get::<Writer>() {
            let mut state = writer.lock();
            state.is_abandoned = true;
            state.blocked.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl Writer {
    /// Fails a write that would wait for the server of an abandoned connection.
    fn check(&self, cx: &Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if written.is_pending() {
            let mut state = self.lock();
            if state.is_abandoned {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
            state.blocked = Some(cx.waker().clone());
        }
        written
    }

    fn lock(&self) -> MutexGuard<'_, WriterState> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl AsRef<[u8]> for Body {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<C> Service<Uri> for Connector<C>
where
    C: Service<Uri, Response = TokioIo<TcpStream>>,
    C::Future: Send + 'static,
{
    type Response = Connection;
    type Error = C::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Connection, Self::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (connecting, writer) = (self.0.call(uri), Writer::default());
        Box::pin(async move { connecting.await.map(|io| Connection { io, writer }) })
    }
}

impl connect::Connection for Connection {
    fn connected(&self) -> Connected {
        Connected::new().extra(self.writer.clone())
    }
}

impl Read for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for Connection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.writer.check(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
