//! Single-use tickets, which stand in for a token where a browser can only send a URL.
//!
//! A ticket is a random number and the id of the host that issued it. That host keeps the token in memory, and any other
//! host asks it. So hosts need no shared key and no common clock, and a ticket in a log is worthless once it is used.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handler, Router, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{HostId, RequestId};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::local_host::LocalHost;

/// How long a ticket is valid.
pub const TICKET_LIFETIME: Duration = Duration::from_secs(30);
/// What every ticket begins with.
pub const TICKET_PREFIX: &str = "ticket-";
/// The bytes of one generation of unused tickets.
const GENERATION_BYTES: usize = 16 << 20;
/// What a ticket costs besides its token.
const ENTRY_BYTES: usize = 128;
/// Concurrent RPCs for tickets. Anybody can make up tickets, and must not use up the RPCs that calls need.
const REDEMPTIONS: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(2);

type Number = [u8; 16];

/// The tickets that this host has issued.
#[derive(Debug)]
pub struct Tickets {
    host: Arc<LocalHost>,
    unused: Mutex<Unused>,
    redemptions: Semaphore,
}

/// Uses up a ticket that the receiver has issued. The response is its token, if it was valid.
#[derive(Serialize, Deserialize)]
pub(crate) struct RedeemTicket(Number);
rpc!(RedeemTicket => Option<String>, Services(24, 25));

/// Two generations: the older is dropped as a whole when the newer is full or old enough.
#[derive(Default)]
struct Unused {
    generations: [BTreeMap<Number, (Instant, String)>; 2],
    newer_bytes: usize,
    newer_since: Option<Instant>,
}

impl std::fmt::Debug for Unused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unused").finish_non_exhaustive()
    }
}

impl Unused {
    fn insert(&mut self, number: Number, token: String, now: Instant) {
        let is_old = self.newer_since.is_none_or(|since| now - since > TICKET_LIFETIME);
        if is_old || self.newer_bytes > GENERATION_BYTES {
            self.generations[1] = std::mem::take(&mut self.generations[0]);
            (self.newer_bytes, self.newer_since) = (0, Some(now));
        }
        self.newer_bytes += ENTRY_BYTES + token.len();
        self.generations[0].insert(number, (now, token));
    }

    /// Uses a ticket up and returns its token.
    fn take(&mut self, number: Number, now: Instant) -> Option<String> {
        let (issued, token) = self.generations.iter_mut().find_map(|all| all.remove(&number))?;
        (now - issued <= TICKET_LIFETIME).then_some(token)
    }
}

impl Tickets {
    pub(crate) fn new(host: &Arc<LocalHost>) -> Arc<Tickets> {
        Arc::new(Tickets {
            host: host.clone(),
            unused: Mutex::default(),
            redemptions: Semaphore::new(REDEMPTIONS),
        })
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<RedeemTicket>(self);
    }

    /// Returns a ticket that any host of the cluster exchanges for `token`, once.
    pub fn issue(&self, token: String) -> Result<String, CallFailure> {
        let mut number = Number::default();
        getrandom::fill(&mut number)
            .map_err(|_| CallFailure::before(Code::Internal, "cannot get random bytes from the operating system"))?;
        self.unused().insert(number, token, Instant::now());
        let host = self.host.id;
        Ok(format!("{TICKET_PREFIX}{host}-{}", RequestId(number)))
    }

    /// Uses a ticket up and returns its token; `None` if it is invalid or its host does not respond.
    #[boxed]
    pub async fn redeem(&self, ticket: &str) -> Option<String> {
        let (host, number) = ticket.strip_prefix(TICKET_PREFIX)?.split_once('-')?;
        let (host, RequestId(number)): (HostId, RequestId) = (host.parse().ok()?, number.parse().ok()?);
        if host == self.host.id {
            return self.unused().take(number, Instant::now());
        }
        let cluster = self.host.cluster()?;
        cluster.config()?.member(host)?;
        let permit = tokio::time::timeout(TIMEOUT, self.redemptions.acquire());
        let _permit = permit.await.ok()?.ok()?;
        cluster.request(host, &RedeemTicket(number), TIMEOUT).await.ok()?
    }

    fn unused(&self) -> MutexGuard<'_, Unused> {
        self.unused.lock().expect("no panic under this lock")
    }
}

impl Handler<RedeemTicket> for Tickets {
    async fn handle(self: &Arc<Self>, _: HostId, RedeemTicket(number): RedeemTicket) -> RpcResult<RedeemTicket> {
        Ok(self.unused().take(number, Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_works_once_and_only_while_it_is_new() {
        let (mut tickets, start) = (Unused::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (number, seconds) in [(1, 0), (2, 0), (3, 29), (4, 31)] {
            tickets.insert([number; 16], number.to_string(), at(seconds));
        }
        assert_eq!(tickets.take([1; 16], at(31)), None);
        assert_eq!(tickets.take([3; 16], at(59)).as_deref(), Some("3"));
        assert_eq!(tickets.take([3; 16], at(59)), None);
        assert_eq!(tickets.take([9; 16], at(59)), None);
    }

    #[test]
    fn a_flood_displaces_the_oldest_tickets() {
        let (mut tickets, now) = (Unused::default(), Instant::now());
        (0..100).for_each(|number| tickets.insert([number; 16], "t".repeat(1 << 20), now));
        let kept: Vec<u8> = (0..100).filter(|n| tickets.take([*n; 16], now).is_some()).collect();
        assert!((16..=34).contains(&kept.len()) && kept.last() == Some(&99), "{kept:?}");
    }
}
