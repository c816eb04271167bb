//! Which life (one start) of each host this one is connected with, and what happens when others doubt this host.
//!
//! Both sides of a connection look at the other's certificate. A side that doubts the other closes the connection and
//! says why. So a process on a copied folder ends instead of trying for ever.
//!
//! **Not here:** the rules (`granary_protocol::membership::Lives`).

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use granary_core::id::{HostId, Lsn};
use granary_protocol::membership::{Doubt, Life, Lives};
use quinn::{Connection, ConnectionError, TransportErrorCode, VarInt};

use super::Quic;
use super::tls::life_of;

/// Close code: another process is the peer's host, and answers.
const RIVAL: VarInt = VarInt::from_u32(2);
/// Close code: the peer will never be believed to be its host.
const OVER: VarInt = VarInt::from_u32(3);
/// Close code: the peer's certificate names no life.
const NAMELESS: VarInt = VarInt::from_u32(4);
/// Close code: an operator has given the peer up.
const GIVEN_UP: VarInt = VarInt::from_u32(6);
/// The TLS alert for a certificate that has expired or is not valid yet.
const CERTIFICATE_EXPIRED: u8 = 45;
/// How long a refused connection counts as a sign that its host is running. Hosts that are down are dialled more often.
const REFUSAL_LASTS: Duration = Duration::from_secs(30);
/// How long a host that starts again somewhere else may look like a rival of its earlier process, whose connections
/// have to end first. After that it's a rival.
const RIVAL_PATIENCE: Duration = Duration::from_secs(10);

/// How long it may take to tell the others of a process that lacks commits that its host has acknowledged.
const TELLING: Duration = Duration::from_secs(1);

pub(super) const OTHER_DATABASE: &str =
    "one host has no heartbeat in the other's database: it is drained, cannot reach the database, or uses a copy of it";

/// This host's own life, and the lives of others.
pub(super) struct Known {
    /// The life of this process.
    pub(super) mine: Life,
    /// Returns up to where this host's log is durable.
    durable: Box<dyn Fn() -> Lsn + Send + Sync>,
    others: Mutex<Lives>,
    doubts: Mutex<Doubts>,
    refusals: Mutex<HashMap<HostId, (Estrangement, Instant)>>,
}

/// Why a host that is running cannot be connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Estrangement {
    /// One of the two has given the other up.
    GivenUp,
    /// Their clocks are so far apart that one rejects the other's certificate.
    Clock,
}

/// Hosts that take another process for this one, each with its first and last doubt.
#[derive(Default)]
struct Doubts(HashMap<HostId, (Instant, Instant)>);

/// A connection with a believed life. Dropped when it has ended.
pub(super) struct Met {
    known: Arc<Known>,
    host: HostId,
    pub(super) life: Life,
}

/// The reason that another host gave when it closed a connection to this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Another process is this host. The verdict can change: the other process may have died a moment ago.
    Rival(String),
    /// This process isn't its host any more.
    Over(String),
    /// The other host has gone on without this one. This one may have done the same, so it must not simply follow.
    GivenUp(String),
}

impl Known {
    pub(super) fn new(incarnation: u32, draw: u64, durable: Box<dyn Fn() -> Lsn + Send + Sync>) -> Known {
        Known {
            mine: Life {
                incarnation,
                draw,
                began: durable(),
            },
            durable,
            others: Mutex::default(),
            doubts: Mutex::default(),
            refusals: Mutex::default(),
        }
    }

    /// Returns up to where this host's log is durable now. Each frame carries it, so that the other side knows what it
    /// may count on.
    pub(super) fn durable(&self) -> Lsn {
        (self.durable)()
    }

    fn refusals(&self) -> MutexGuard<'_, HashMap<HostId, (Estrangement, Instant)>> {
        let mut refusals = self.refusals.lock().expect("no panic under this lock");
        refusals.retain(|_, (_, at)| at.elapsed() < REFUSAL_LASTS);
        refusals
    }

    pub(super) fn lives(&self) -> MutexGuard<'_, Lives> {
        self.others.lock().expect("no panic under this lock")
    }
}

impl Doubts {
    /// Notes that a host takes another process for this one. Returns whether it has for longer than a restart explains.
    fn hear(&mut self, now: Instant, by: HostId) -> bool {
        // A host that doesn't repeat its doubt has accepted this process since, or has gone. A later doubt is a new
        // one.
        self.0
            .retain(|_, (_, last)| now.saturating_duration_since(*last) < RIVAL_PATIENCE);
        let (since, last) = self.0.entry(by).or_insert((now, now));
        *last = now;
        now.saturating_duration_since(*since) >= RIVAL_PATIENCE
    }

    /// Forgets a host's doubts: a connection has ended in peace.
    fn clear(&mut self, by: HostId) {
        self.0.remove(&by);
    }
}

impl Quic {
    /// Checks that the host at the other end of a new connection is believed to be who it says. Otherwise the
    /// connection is closed. A relayed connection has no address.
    pub(super) fn meet(
        &self,
        host: HostId,
        address: Option<SocketAddr>,
        connection: &Connection,
    ) -> Result<Met, String> {
        let known = self.known();
        let Some(life) = life_of(connection, self.cluster()) else {
            let why = "the certificate has no incarnation number: the host runs an incompatible release";
            connection.close(NAMELESS, why.as_bytes());
            return Err(why.to_owned());
        };
        let met = known.lives().meet(host, life, address);
        if met.is_ok() {
            known
                .refusals()
                .retain(|of, (why, _)| *of != host || *why != Estrangement::Clock);
        }
        met.map(|()| Met {
            known: known.clone(),
            host,
            life,
        })
        .map_err(|doubt| self.reject((host, life), address, connection, doubt))
    }

    /// Closes a connection whose peer is not believed, and returns the reason.
    pub(super) fn reject(
        &self,
        (host, life): (HostId, Life),
        address: Option<SocketAddr>,
        connection: &Connection,
        doubt: Doubt,
    ) -> String {
        let why = doubt.to_string();
        let code = if doubt.is_final() { OVER } else { RIVAL };
        match doubt {
            // The others hear of the process first: when it has ended, the host itself may start at once.
            Doubt::Rewound(durable, _) => {
                let told = self.events().rewound(host, life, durable);
                let (connection, why) = (connection.clone(), why.clone());
                self.spawn(async move {
                    let _ = tokio::time::timeout(TELLING, told).await;
                    connection.close(code, why.as_bytes());
                });
            }
            Doubt::Rival(_) | Doubt::Superseded(_) => connection.close(code, why.as_bytes()),
            Doubt::GivenUp => {
                self.note_estranged(host, Some(Estrangement::GivenUp));
                connection.close(GIVEN_UP, why.as_bytes());
            }
        }
        let claim = format!("the peer claims to be host {host}: {why}");
        match address {
            Some(address) => self.refused(&address, &claim),
            None => self.refused(&"behind a relay", &claim),
        }
        why
    }

    /// Looks why a connection with another host has ended: that host may take another process for this one.
    pub(super) fn judged(&self, by: HostId, end: &ConnectionError) {
        self.note_clock_error(by, end);
        let mut doubts = self.known().doubts.lock().expect("no panic under this lock");
        match verdict_of(end) {
            None => doubts.clear(by),
            Some(Verdict::GivenUp(why)) => {
                if !self.estranged(Estrangement::GivenUp).contains(&by) {
                    tracing::error!(%by, why, "the cluster is split: stop one side");
                }
                self.note_estranged(by, Some(Estrangement::GivenUp));
            }
            Some(Verdict::Rival(why)) => {
                tracing::error!(%by, why, "a peer is connected to another process with this host's identity");
                if doubts.hear(Instant::now(), by) {
                    self.events().disowned(by, &why, false);
                }
            }
            Some(Verdict::Over(why)) => self.events().disowned(by, &why, true),
        }
    }
}

impl Quic {
    /// The hosts with which a connection has lately failed for this reason.
    pub(crate) fn estranged(&self, why: Estrangement) -> Vec<HostId> {
        let refusals = self.known().refusals();
        refusals
            .iter()
            .filter(|(_, (own, _))| *own == why)
            .map(|(host, _)| *host)
            .collect()
    }

    pub(crate) fn note_estranged(&self, host: HostId, why: Option<Estrangement>) {
        match why {
            Some(why) => self.known().refusals().insert(host, (why, Instant::now())),
            None => self.known().refusals().remove(&host),
        };
    }

    /// Looks whether a connection to `host` has failed for the dates of a certificate.
    pub(super) fn note_clock_error(&self, host: HostId, end: &ConnectionError) {
        let code = match end {
            ConnectionError::TransportError(error) => error.code,
            ConnectionError::ConnectionClosed(close) => close.error_code,
            _ => return,
        };
        if code == TransportErrorCode::crypto(CERTIFICATE_EXPIRED) {
            self.note_estranged(host, Some(Estrangement::Clock));
        }
    }

    /// Whether the process at the other end belongs to this cluster, beyond having its certificate.
    pub(super) async fn admits(&self, host: HostId, connection: &Connection) -> bool {
        match life_of(connection, self.cluster()) {
            Some(life) => self.events().admits(host, life.incarnation).await,
            // `meet` refuses it, with a better reason.
            None => true,
        }
    }

    /// Notes another host's warning: the process `rewound` lacks commits that `host` has acknowledged.
    pub(crate) fn warn(&self, host: HostId, rewound: Life, durable: Lsn) {
        self.known().lives().warn(host, rewound, durable);
    }
}

impl Met {
    /// Notes a message. Returns false when another life of the host is believed by now.
    pub(super) fn hear(&self, durable: Lsn) -> bool {
        self.known.lives().hear(self.host, self.life, durable)
    }
}

impl Drop for Met {
    fn drop(&mut self) {
        self.known.lives().part(self.host, self.life);
    }
}

/// Returns what the other side said when it closed a connection.
pub(super) fn verdict_of(end: &ConnectionError) -> Option<Verdict> {
    let ConnectionError::ApplicationClosed(close) = end else {
        return None;
    };
    let why = String::from_utf8_lossy(&close.reason).into_owned();
    match close.error_code {
        RIVAL => Some(Verdict::Rival(why)),
        OVER => Some(Verdict::Over(why)),
        GIVEN_UP => Some(Verdict::GivenUp(why)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_doubt_counts_for_as_long_as_it_is_repeated() {
        let (mut doubts, by) = (Doubts::default(), HostId([1; 16]));
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        assert!(!doubts.hear(at(0), by), "a restart");
        // Days later, after a connection that has lasted: another restart.
        let later = 3 * 24 * 3600;
        let said: Vec<bool> = (0..=12).step_by(2).map(|s| doubts.hear(at(later + s), by)).collect();
        assert_eq!(said, [false, false, false, false, false, true, true]);
        doubts.clear(by);
        assert!(!doubts.hear(at(later + 13), by));
        assert!(!doubts.hear(at(later + 99), HostId([2; 16])));
        assert_eq!(doubts.0.len(), 1, "hosts that say nothing more are forgotten");
    }
}
