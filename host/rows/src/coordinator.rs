//! The coordinator itself, with its ways to wait and to reach all members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use granary_core::api::CallFailure;
use granary_core::id::HostId;
use granary_core::time::Time;
use granary_grain::waiting::before;
use granary_protocol::rows::quorums::Topology;

use crate::host::{Response, RowHost, topology};

/// How long one round of requests may take.
pub(crate) const ROUND_TIMEOUT: Duration = Duration::from_secs(5);

/// One host's coordinator. Its state is in the host, so making one costs nothing.
#[derive(Clone)]
pub struct Coordinator {
    pub(crate) host: Arc<dyn RowHost>,
}

/// The point `duration` after `time`.
pub fn after(time: Time, duration: Duration) -> Time {
    time.plus_nanos(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
}

impl Coordinator {
    /// The coordinator of this host.
    pub fn new(host: Arc<dyn RowHost>) -> Coordinator {
        Coordinator { host }
    }

    pub(crate) fn now(&self) -> Time {
        self.host.time()
    }

    pub(crate) fn later(&self, duration: Duration) -> Time {
        after(self.now(), duration)
    }

    pub(crate) fn since(&self, time: Time) -> Duration {
        Duration::from_nanos(self.now().nanos_since(time))
    }

    /// The result of `work`, unless `deadline` comes first.
    pub(crate) async fn until<T>(&self, deadline: Time, work: impl Future<Output = T>) -> Option<T> {
        before(self.host.sleep(self.host.time_left(deadline)), work).await
    }

    pub(crate) fn topology(&self) -> Result<Arc<Topology>, CallFailure> {
        topology(&*self.host)
    }

    pub(crate) fn members(&self) -> BTreeSet<HostId> {
        let config = self.host.config();
        config.iter().flat_map(|it| &it.members).map(|it| it.host).collect()
    }

    /// The other members: those that appear alive, and those that do not.
    pub(crate) fn peers(&self) -> (BTreeSet<HostId>, BTreeSet<HostId>) {
        let (members, alive) = (self.members().into_iter(), self.host.alive());
        members
            .filter(|host| *host != self.host.id())
            .partition(|host| alive.contains(host))
    }

    /// Sends a request to every live member, this one included. Returns the responses in the order of their hosts, and the
    /// members without one.
    pub(crate) async fn gather<T>(&self, request: impl Fn(HostId) -> Response<T>) -> (Vec<(HostId, T)>, Vec<HostId>) {
        let (mut hosts, down) = self.peers();
        hosts.insert(self.host.id());
        let requests = Vec::from_iter(hosts.iter().copied().map(request));
        let (mut responses, mut silent) = (Vec::new(), Vec::from_iter(down));
        for (result, host) in join_all(requests).await.into_iter().zip(hosts) {
            match result {
                Ok(response) => responses.push((host, response)),
                Err(error) => {
                    tracing::debug!(%host, %error, "a request to a host has failed");
                    silent.push(host);
                }
            }
        }
        (responses, silent)
    }
}

impl std::fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Coordinator({})", self.host.id())
    }
}
