//! A running host as its tasks see it, and requests from one host to another.

use std::sync::Arc;
use std::time::Duration;

use granary_core::time::Time;
use granary_grain::environment::{Clock, Pending};
use granary_grain::waiting::before;
use granary_rows::after;

use super::channel::channel;
use super::{Sim, World};

/// How long it takes to notice that a connection is broken.
const BROKEN_MS: u64 = 300;

/// One life of a host. Its tasks end with it.
#[derive(Clone)]
pub(super) struct LiveHost {
    pub(super) sim: Sim,
    pub(super) at: usize,
    pub(super) coordinator: Arc<granary_rows::State>,
}

/// Why a request has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lost {
    NotSent,
    Unknown,
}

impl World {
    pub(super) fn live_host(&self, at: usize) -> LiveHost {
        LiveHost {
            sim: self.sim(),
            at,
            coordinator: self.hosts[at].process.coordinator.clone(),
        }
    }

    /// Whether a connection carries a request or a response. A client, which is `None`, reaches every host.
    fn carries(&mut self, from: Option<usize>, to: Option<usize>) -> bool {
        from.zip(to)
            .is_none_or(|(from, to)| from == to || self.whole.passes(from, to))
    }
}

impl Sim {
    /// The result of `work`, unless `deadline` comes first.
    pub(super) async fn until<T>(&self, deadline: Time, work: impl Future<Output = T>) -> Option<T> {
        before(self.sleep_until(deadline), work).await
    }

    /// Runs `handle` on a host, for another one or for a client. It goes on if its caller stops waiting.
    pub(super) async fn request<T: Send + 'static>(
        &self,
        from: Option<usize>,
        to: usize,
        handle: impl FnOnce(LiveHost) -> Pending<'static, T> + Send + 'static,
    ) -> Result<T, Lost> {
        let is_local = from == Some(to);
        self.travel(is_local).await;
        let (sender, response) = channel();
        let is_sent = self.with(|world| {
            let is_sent = world.whole.cluster(to).is_some() && world.carries(from, Some(to));
            if is_sent {
                let host = world.live_host(to);
                world.spawn(Some(to), async move { sender.send(handle(host).await) });
            }
            is_sent
        });
        let response = response.await.filter(|_| self.lock().carries(Some(to), from));
        match response {
            Some(response) => {
                self.travel(is_local).await;
                Ok(response)
            }
            None => {
                self.sleep_up_to(BROKEN_MS).await;
                Err(if is_sent { Lost::Unknown } else { Lost::NotSent })
            }
        }
    }

    /// Mostly quick, and now and then so slow that other requests overtake.
    async fn travel(&self, is_local: bool) {
        if !is_local {
            self.sleep_up_to(if self.percent(4) { 40 } else { 1 }).await;
        }
    }
}

impl Clock for LiveHost {
    fn time(&self) -> Time {
        self.sim.now()
    }

    fn wall_ms(&self) -> u64 {
        self.sim.lock().wall_ms()
    }

    fn sleep(&self, duration: Duration) -> Pending<'static, ()> {
        self.sim.sleep_until(after(self.time(), duration))
    }
}
