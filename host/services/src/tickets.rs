//! Single-use tickets, which stand in for a token where a browser can only send a URL.
//!
//! A ticket is a random number and the id of the host that issued it. That host keeps the token in memory, and any other
//! host asks it. So hosts need no shared key and no common clock, and a ticket in a log is worthless once it is used.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use granary_cluster::WireVersion;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{HostId, RequestId};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::Operations;
use crate::local_host::ask_all;
use crate::wire::{ViewRequest, ViewResponse};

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
pub(crate) struct Tickets {
    unused: Mutex<Unused>,
    redemptions: Semaphore,
}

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

impl Default for Tickets {
    fn default() -> Tickets {
        Tickets {
            unused: Mutex::default(),
            redemptions: Semaphore::new(REDEMPTIONS),
        }
    }
}

impl Tickets {
    fn insert(&self, number: Number, token: String, now: Instant) {
        let mut unused = self.unused.lock().expect("no panic under this lock");
        let is_old = unused.newer_since.is_none_or(|since| now - since > TICKET_LIFETIME);
        if is_old || unused.newer_bytes > GENERATION_BYTES {
            unused.generations[1] = std::mem::take(&mut unused.generations[0]);
            (unused.newer_bytes, unused.newer_since) = (0, Some(now));
        }
        unused.newer_bytes += ENTRY_BYTES + token.len();
        unused.generations[0].insert(number, (now, token));
    }

    /// Uses a ticket up and returns its token.
    pub(crate) fn take(&self, number: Number, now: Instant) -> Option<String> {
        let mut unused = self.unused.lock().expect("no panic under this lock");
        let (issued, token) = unused.generations.iter_mut().find_map(|all| all.remove(&number))?;
        (now - issued <= TICKET_LIFETIME).then_some(token)
    }
}

impl Operations {
    /// Returns a ticket that any host of the cluster exchanges for `token`, once.
    pub fn issue_ticket(&self, token: String) -> Result<String, CallFailure> {
        let mut number = Number::default();
        getrandom::fill(&mut number)
            .map_err(|_| CallFailure::before(Code::Internal, "cannot get random bytes from the operating system"))?;
        self.tickets.insert(number, token, Instant::now());
        let host = self.parts().storage.host();
        Ok(format!("{TICKET_PREFIX}{host}-{}", RequestId(number)))
    }

    /// Uses a ticket up and returns its token; `None` if it is invalid or its host does not respond.
    pub async fn redeem_ticket(&self, ticket: &str) -> Option<String> {
        let (host, number) = ticket.strip_prefix(TICKET_PREFIX)?.split_once('-')?;
        let (host, RequestId(number)): (HostId, RequestId) = (host.parse().ok()?, number.parse().ok()?);
        if host == self.parts().storage.host() {
            return self.tickets.take(number, Instant::now());
        }
        let cluster = self.cluster()?;
        cluster.config()?.member(host)?;
        if cluster
            .wire_version(host)
            .is_some_and(|version| version < WireVersion::V6)
        {
            return None;
        }
        let permit = tokio::time::timeout(TIMEOUT, self.tickets.redemptions.acquire());
        let _permit = permit.await.ok()?.ok()?;
        let mut asked = ask_all(
            cluster,
            std::iter::once(host),
            ViewRequest::RedeemTicket(number),
            TIMEOUT,
        );
        match asked.join_next().await?.ok()? {
            (_, Some(ViewResponse::Ticket(token))) => token,
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_works_once_and_only_while_it_is_new() {
        let (tickets, start) = (Tickets::default(), Instant::now());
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
        let (tickets, now) = (Tickets::default(), Instant::now());
        (0..100).for_each(|number| tickets.insert([number; 16], "t".repeat(1 << 20), now));
        let kept: Vec<u8> = (0..100).filter(|n| tickets.take([*n; 16], now).is_some()).collect();
        assert!((16..=34).contains(&kept.len()) && kept.last() == Some(&99), "{kept:?}");
    }
}
