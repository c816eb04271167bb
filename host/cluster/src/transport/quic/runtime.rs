//! The network thread, and the runtime on which quinn drives its connections there.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use granary_base::threads;
use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime};
use tokio::runtime::{Builder, Handle};
use tokio::sync::Notify;

use crate::wakeups::{Delay, Wakeups};

/// Starts the thread, which runs until it is notified. The current runtime counts as the workers.
pub(super) fn start_thread() -> io::Result<(Arc<Wakeups>, Arc<Notify>)> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let wakeups = Wakeups::new(Handle::current(), runtime.handle().clone());
    let stop = Arc::new(Notify::new());
    let stopped = stop.clone();
    threads::start("net", move || {
        Wakeups::mark_network_thread();
        runtime.block_on(stopped.notified());
    })?;
    Ok((wakeups, stop))
}

/// Lets what the workers write to a connection share datagrams.
#[derive(Debug)]
pub(super) struct BatchingRuntime(pub(super) Arc<Wakeups>);

impl quinn::Runtime for BatchingRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, mut driver: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let mut waker = self.0.waker(Delay::FromWorkers);
        tokio::spawn(poll_fn(move |cx| driver.as_mut().poll(&mut waker.context(cx))));
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
