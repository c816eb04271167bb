//! Dials every address of a seed, so that a name that lists the whole cluster finds all of its missing hosts.
//!
//! **Not here:** when seeds are dialled (`granary_protocol::membership`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use granary_protocol::founding::HOSTS_LIMIT;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::addresses::resolve;
use crate::transport::Transport;

/// Resolves seeds away from the membership thread, which must never wait for DNS.
pub(super) struct Seeds {
    transport: Arc<dyn Transport>,
    runtime: Handle,
    /// The last lookup of each seed. One at a time, so that lookups do not pile up during a DNS outage.
    lookups: BTreeMap<String, JoinHandle<()>>,
}

impl Seeds {
    pub(super) fn new(transport: Arc<dyn Transport>, runtime: Handle) -> Seeds {
        Seeds {
            transport,
            runtime,
            lookups: BTreeMap::new(),
        }
    }

    /// Dials the seed's addresses except the `known` ones, which belong to this host and to peers that are alive.
    pub(super) fn dial(&mut self, seed: String, known: BTreeSet<SocketAddr>) {
        if self.lookups.get(&seed).is_some_and(|lookup| !lookup.is_finished()) {
            return;
        }
        let (transport, name) = (self.transport.clone(), seed.clone());
        let lookup = self.runtime.spawn(async move {
            match resolve(&name).await {
                Ok(addresses) => dial_unknown(&*transport, addresses, &known),
                Err(error) => tracing::info!(seed = name, %error, "cannot resolve a seed"),
            }
        });
        self.lookups.insert(seed, lookup);
    }
}

impl Drop for Seeds {
    fn drop(&mut self) {
        self.lookups.values().for_each(JoinHandle::abort);
    }
}

fn dial_unknown(transport: &dyn Transport, addresses: Vec<SocketAddr>, known: &BTreeSet<SocketAddr>) {
    let unknown = addresses.into_iter().filter(|address| !known.contains(address));
    for address in unknown.take(HOSTS_LIMIT) {
        transport.dial(address);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::time::Duration;

    use bytes::Bytes;
    use granary_core::id::HostId;

    use super::*;
    use crate::transport::{CallError, RpcFuture};

    #[derive(Default)]
    struct Dialled(Mutex<Vec<SocketAddr>>);

    impl Transport for Dialled {
        fn send(&self, _: HostId, _: Bytes) {}

        fn send_bulk(&self, _: HostId, _: Bytes) {}

        fn datagram(&self, _: HostId, _: Bytes) {}

        fn learn(&self, _: HostId, _: SocketAddr) {}

        fn dial(&self, seed: SocketAddr) {
            self.0.lock().unwrap().push(seed);
        }

        fn call(&self, _: HostId, _: Bytes, _: Duration) -> RpcFuture {
            Box::pin(async { Err(CallError::NotSent("no calls here".to_owned())) })
        }
    }

    #[test]
    fn all_addresses_of_a_name_are_dialled_except_those_of_this_host_and_live_peers() {
        let address = |n| SocketAddr::from(([10, 0, 0, n], 7778));
        let dialled = Dialled::default();
        dial_unknown(&dialled, (1..=4).map(address).collect(), &[1, 3].map(address).into());
        assert_eq!(*dialled.0.lock().unwrap(), [2, 4].map(address));
    }
}
