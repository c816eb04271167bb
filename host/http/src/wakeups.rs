//! Drops a wake-up that an HTTP/1.1 connection would give itself for each request with a body.
//!
//! hyper passes a body through a channel, whose receiver wakes the connection for the next piece even if it has taken the
//! last one. The connection would go through the run queue, often to another worker, and find nothing to do.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use hyper::body::{Body, Frame};

thread_local! {
    /// The address of the [`Relay`] whose connection is taking a piece of a body on this thread, and whether it has woken
    /// itself meanwhile. Wake-ups from other threads are never held back.
    static HELD: Cell<(usize, bool)> = const { Cell::new((0, false)) };
}

/// Polls a connection with a waker that [`next_frame`] can hold back.
#[derive(Default)]
pub(crate) struct WakeFilter(Option<(Arc<Relay>, Waker)>);

/// Stands in for a task's waker.
struct Relay(Waker);

/// Stops holding wake-ups back when dropped, even by a panic.
struct Holding;

impl Drop for Holding {
    fn drop(&mut self) {
        HELD.take();
    }
}

impl WakeFilter {
    pub(crate) fn poll<F: Future + Unpin>(&mut self, connection: &mut F, cx: &Context<'_>) -> Poll<F::Output> {
        self.0.take_if(|(relay, _)| !relay.0.will_wake(cx.waker()));
        let (_, waker) = self.0.get_or_insert_with(|| {
            let relay = Arc::new(Relay(cx.waker().clone()));
            (relay.clone(), relay.into())
        });
        Pin::new(connection).poll(&mut Context::from_waker(waker))
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        match HELD.get() {
            (held, _) if held == Arc::as_ptr(self).addr() => HELD.set((held, true)),
            _ => self.0.wake_by_ref(),
        }
    }
}

/// Takes the next piece of a body, and wakes its connection only if there may be more to read.
pub(crate) fn next_frame<B: Body + Unpin>(
    body: &mut B,
) -> impl Future<Output = Option<Result<Frame<B::Data>, B::Error>>> {
    poll_fn(move |cx| {
        HELD.set((cx.waker().data().addr(), false));
        let holding = Holding;
        let polled = Pin::new(&mut *body).poll_frame(cx);
        let (_, is_woken) = HELD.get();
        drop(holding);
        let is_last = matches!(polled, Poll::Ready(Some(Ok(_)))) && body.is_end_stream();
        if is_woken && !is_last {
            cx.waker().wake_by_ref();
        }
        polled
    })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use hyper::body::Incoming;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How often a connection wakes itself when its handler takes the first piece of a body of `length` bytes.
    async fn wakeups(length: usize) -> usize {
        let (mut client, server) = tokio::io::duplex(1024);
        let request = format!("POST / HTTP/1.1\r\ncontent-length: {length}\r\n\r\n[1]");
        client.write_all(request.as_bytes()).await.unwrap();
        let pieces = &AtomicUsize::new(0);
        let service = service_fn(|mut request: hyper::Request<Incoming>| async move {
            next_frame(request.body_mut()).await.unwrap().unwrap();
            pieces.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<Result<hyper::Response<String>, Infallible>>().await
        });
        let mut connection = http1::Builder::new().serve_connection(TokioIo::new(server), service);
        let count = Arc::new(Count::default());
        let waker = Waker::from(count.clone());
        let polled = WakeFilter::default().poll(&mut connection, &Context::from_waker(&waker));
        assert!(polled.is_pending());
        assert_eq!(pieces.load(Ordering::Relaxed), 1);
        count.0.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn a_connection_is_woken_only_for_the_rest_of_a_body() {
        assert_eq!((wakeups(3).await, wakeups(4).await), (0, 1));
    }
}
