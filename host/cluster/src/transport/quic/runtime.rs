//! The threads of the network and the cluster task, and the runtime on which quinn drives its connections.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use granary_base::threads;
use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, oneshot};

use crate::wakeups::{Delay, Wakeups};

/// Starts the threads, which run until they are notified. The current runtime counts as the workers.
///
/// The cluster task shares a single thread with the network, which saves wake-ups. It is sequential, though, so with more
/// threads it gets one to itself, and the others drive the connections and decode frames.
pub(super) fn start_threads(count: usize) -> io::Result<(Arc<Wakeups>, Arc<Notify>)> {
    let stop = Arc::new(Notify::new());
    let (stopped, (running, ended)) = (stop.clone(), oneshot::channel::<()>());
    let builder = match count {
        0..=2 => Builder::new_current_thread(),
        _ => {
            let mut builder = Builder::new_multi_thread();
            builder.worker_threads(count - 1).thread_name("net");
            builder.on_thread_start(Wakeups::mark_network_thread);
            builder
        }
    };
    let net = start("net", builder, async move {
        stopped.notified().await;
        drop(running);
    })?;
    let cluster = match count {
        0..=1 => net.clone(),
        _ => start("cluster-task", Builder::new_current_thread(), async { _ = ended.await })
            .inspect_err(|_| stop.notify_one())?,
    };
    Ok((Wakeups::new(Handle::current(), net, cluster), stop))
}

fn start(
    name: &'static str,
    mut builder: Builder,
    until: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Handle> {
    let runtime = builder.enable_all().build()?;
    let handle = runtime.handle().clone();
    threads::start(name, move || {
        Wakeups::mark_network_thread();
        runtime.block_on(until);
    })?;
    Ok(handle)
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
