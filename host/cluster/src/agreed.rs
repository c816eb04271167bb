//! A table that the hosts agree on. The host that edits it pushes the new version to its peers, and every host polls
//! them in turn for versions that it has missed.
//!
//! Replicas store a table as opaque bytes, so a host keeps tables that its release does not know.
//!
//! **Not here:** a table's contents, and its messages.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use granary_core::backoff::Backoff;
use granary_core::id::{GrainId, HostId};
use granary_core::rng::Rng;
use tokio::time::{Instant, timeout_at};

use super::commands::Edited;
use super::handle::Handle;
use super::rpc::{Rpc, RpcError, RpcResult};

/// Upper limit of the random pause between tries when others edit, too; doubles each time. Hosts that paused alike
/// would take the table from each other for as long as they try.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(40), Duration::from_secs(2));

/// One replicated table. It is kept like a grain that nobody can call.
#[derive(Debug)]
pub struct AgreedTable {
    cluster: Handle,
    me: HostId,
    id: GrainId,
    polls: AtomicUsize,
    /// Seed of the pauses between tries: another one on each host.
    seed: AtomicU64,
    /// Held during an edit. A second one of this host would only fail, and pause as if another host were at it.
    editing: tokio::sync::Mutex<()>,
}

impl AgreedTable {
    /// `name` determines the table's id, and so must never change.
    pub fn new(cluster: Handle, me: HostId, name: &str) -> AgreedTable {
        AgreedTable {
            cluster,
            me,
            id: table_id(name),
            polls: AtomicUsize::new(0),
            seed: AtomicU64::new(me.0[..8].try_into().map(u64::from_le_bytes).unwrap_or_default()),
            editing: tokio::sync::Mutex::default(),
        }
    }

    /// Changes the table and returns the agreed version and bytes, or `None` if no quorum answered in time.
    ///
    /// `change` gets no bytes before the first version, and returns `None` to only read. It may be called again after
    /// its result was agreed on, so it must be idempotent.
    pub async fn edit(
        &self,
        timeout: Duration,
        change: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) -> Option<(u64, Vec<u8>)> {
        let (limit, change) = (Instant::now() + timeout, Arc::new(change));
        let _one = timeout_at(limit, self.editing.lock()).await.ok()?;
        let agree = async {
            let mut backoff = BACKOFF;
            let mut rng = Rng::new(self.seed.fetch_add(1, Ordering::Relaxed));
            loop {
                let change = change.clone();
                let edit = move |bytes: Option<&[u8]>| change(bytes.unwrap_or_default());
                if let Edited::Done(version, bytes) = self.cluster.edit(self.id, Box::new(edit)).await {
                    return (version, bytes.unwrap_or_default());
                }
                tokio::time::sleep(Duration::from_nanos(rng.below(backoff.advance().as_nanos() as u64))).await;
            }
        };
        let agreed = timeout_at(limit, agree).await;
        agreed.inspect_err(|_| self.cluster.close(self.id, None)).ok()
    }

    /// Sends `request` to all of `hosts` but this one, and returns the responses. A host that misses it polls later.
    pub async fn push<R: Rpc>(
        &self,
        hosts: &BTreeSet<HostId>,
        request: R,
        timeout: Duration,
    ) -> Vec<(HostId, R::Response)> {
        let peers = hosts.iter().copied().filter(|host| *host != self.me);
        let responses = self.cluster.request_all(peers, request, timeout).join_all().await;
        responses
            .into_iter()
            .filter_map(|(host, response)| Some((host, logged::<R>(host, response)?)))
            .collect()
    }

    /// Sends `request` to the next of `hosts` in rotation, leaving out this one.
    pub async fn poll<R: Rpc>(&self, hosts: &BTreeSet<HostId>, request: &R, timeout: Duration) -> Option<R::Response> {
        let peers: Vec<_> = hosts.iter().filter(|host| **host != self.me).collect();
        let peer = peers[self.polls.fetch_add(1, Ordering::Relaxed).checked_rem(peers.len())?];
        logged::<R>(*peer, self.cluster.request(*peer, request, timeout).await)
    }
}

/// A failure needs no handling, because the next poll makes up for it.
fn logged<R: Rpc>(host: HostId, response: RpcResult<R>) -> Option<R::Response> {
    let rpc = std::any::type_name::<R>();
    let log = |error: &RpcError| tracing::debug!(%host, rpc, ?error, "cannot exchange a replicated table");
    response.inspect_err(log).ok()
}

/// The ID under which the table of this name is stored.
pub fn table_id(name: &str) -> GrainId {
    let mut id = [0; 16];
    id.copy_from_slice(&blake3::hash(name.as_bytes()).as_bytes()[..16]);
    GrainId(id)
}
