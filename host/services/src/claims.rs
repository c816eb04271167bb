//! The claims that this host holds on HTTP requests and on its users' presence, and whether other hosts still hold
//! theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_cluster::{Handle, Handler, Router, RpcResult, rpc};
use granary_core::id::HostId;
use granary_core::system::Claim;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::local_host::LocalHost;

const POLL: Duration = Duration::from_secs(1);
const RPC_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a holder must have seemed down. A host that has just started sees no other host yet.
const DOWN_POLLS: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// The nonces of this host's claims.
    own: Mutex<BTreeSet<u64>>,
    /// Each host's latest response, which all watchers of its claims share.
    responses: Mutex<BTreeMap<HostId, Arc<tokio::sync::Mutex<Option<Response>>>>>,
}

#[derive(Debug)]
struct Response {
    asked_at: Instant,
    /// `None` if the host did not respond.
    nonces: Option<BTreeSet<u64>>,
}

/// Asks for the nonces of the claims that a host holds.
#[derive(Serialize, Deserialize)]
struct ListClaims;
rpc!(ListClaims => BTreeSet<u64>, Claims);

/// A claim that this host reports as held until it is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) claim: Claim,
    claims: Arc<Claims>,
}

impl Claims {
    pub(crate) fn hold(self: &Arc<Self>, host: HostId) -> Held {
        let nonce = getrandom::u64().expect("the kernel's random numbers are there once the system has started");
        self.own().insert(nonce);
        Held {
            claim: Claim { host, nonce },
            claims: self.clone(),
        }
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<ListClaims>(self);
    }

    pub(crate) fn is_own(&self, claim: Claim) -> bool {
        self.own().contains(&claim.nonce)
    }

    /// Waits until the holder of `claim` has finished, restarted or gone down.
    pub(crate) async fn until_released(&self, host: &LocalHost, claim: Claim) {
        // No caller waits for a claim that this host still holds, so one in its own name has ended.
        let Some(cluster) = host.cluster().filter(|_| claim.host != host.id) else {
            return;
        };
        let mut down_polls = 0;
        while down_polls < DOWN_POLLS {
            let since = Instant::now();
            tokio::time::sleep(POLL).await;
            match Box::pin(self.is_held(cluster, claim, since)).await {
                Some(false) => return,
                None if !cluster.others().contains(&claim.host) => down_polls += 1,
                Some(true) | None => down_polls = 0,
            }
        }
    }

    /// A response counts only if it was asked for after `since`, because an older one may predate the claim.
    async fn is_held(&self, cluster: &Handle, claim: Claim, since: Instant) -> Option<bool> {
        let shared = self
            .responses
            .lock()
            .expect("no panic under this lock")
            .entry(claim.host)
            .or_default()
            .clone();
        let mut response = shared.lock().await;
        if response.as_ref().is_none_or(|response| response.asked_at <= since) {
            let asked_at = Instant::now();
            let nonces = cluster.request(claim.host, &ListClaims, RPC_TIMEOUT).await.ok();
            *response = Some(Response { asked_at, nonces });
        }
        Some(response.as_ref()?.nonces.as_ref()?.contains(&claim.nonce))
    }

    fn own(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.own.lock().expect("no panic under this lock")
    }
}

impl Handler<ListClaims> for Claims {
    async fn handle(self: &Arc<Self>, _: HostId, _: ListClaims) -> RpcResult<ListClaims> {
        Ok(self.own().clone())
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.claims.own().remove(&self.claim.nonce);
    }
}
