//! Which of the processes that show one host's identity is that host: a data directory may be copied, or come back from
//! a backup.
//!
//! A host is its disk: commits that it has acknowledged are there, and quorums count on them. So each process says by
//! its certificate which *life* of the host it is. Each other host believes one life at a time:
//!
//! - While the known life responds, another one is a **rival**. A rival has to wait until the known life's connections
//!   are over, a moment after its death. At the same address a new life needn't wait: two processes can't have one
//!   address, so the earlier one is dead.
//! - A life that isn't later than the known one, by number of start, is **superseded** for good. Of two with the same
//!   number the second to come is: both can't come from one data directory.
//! - A life is **rewound** if its log begins before a place that the host has called durable: a backup, a copy, a
//!   repaired log. Quorums count on acknowledged commits that this life hasn't got. The host that finds a rewound life
//!   tells the others. Otherwise a host that missed the last acknowledgement would take this life for the host, and
//!   refuse the host itself from then on.
//! - No life of a host counts once an operator has **given up** its disk. The cluster has gone on without its commits, so
//!   its numbers and versions belong to another history.
//!
//! A machine that is resumed from a snapshot with its memory keeps its life. It is rewound if a new connection calls its
//! log durable up to an earlier place than an older connection did.
//!
//! Hence all acknowledgements that one host counts for another come from one disk (**invariant 7** of
//! [`crate::replication`]).
//!
//! **Not here:** connections and certificates, and the file that keeps the known lives across a restart.
//! docs/reference/cluster.md says what remains undetectable.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use granary_core::id::{HostId, Lsn};
use serde::{Deserialize, Serialize};

/// Addresses of one life that are kept: where it's dialled, and where it dials from.
const ADDRESSES_MOST: usize = 4;

/// Hosts that are known at most; above, those without a connection are forgotten. Stops a peer's made-up hosts from
/// eating memory.
const HOSTS_MOST: usize = 4_096;

/// One process on a host's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Life {
    /// The host's n-th start; kept on its disk.
    pub incarnation: u32,
    /// Drawn at the start: processes on copies of one data directory may have the same incarnation.
    pub draw: u64,
    /// The log was durable up to here at the start.
    pub began: Lsn,
}

/// Why a process isn't believed to be the host that it says it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// Another process is the host, and responds at this address or through a relay. The doubt may end later.
    Rival(Option<SocketAddr>),
    /// A start with this number is known already; the doubt is final.
    Superseded(u32),
    /// The host's log was durable up to the first place, and this process' begins at the second; the doubt is final.
    Rewound(Lsn, Lsn),
    /// An operator has given up the host's disk; the doubt is final.
    GivenUp,
}

impl Doubt {
    /// Whether the process will never be believed.
    pub fn is_final(&self) -> bool {
        !matches!(self, Doubt::Rival(_))
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Doubt::Rival(address) => write!(
                f,
                "a host with the same identity is running {}, so one of the two uses a copied data directory: stop \
                 that host, or wipe its directory and join with a token",
                address.map_or("behind a relay".to_owned(), |address| format!("at {address}"))
            ),
            Doubt::GivenUp => {
                f.write_str("`granary recover` has given this host up, and the cluster has gone on without it")
            }
            Doubt::Superseded(start) => write!(
                f,
                "another process already used incarnation {start} of this host, so the data directory was \
                 copied or restored from a backup: use the newest directory, or wipe this one and join \
                 with a token"
            ),
            Doubt::Rewound(known, begun) => write!(
                f,
                "the data directory is older than what this host has acknowledged (log position {}, but \
                 the directory ends at {}): use the newest directory, or wipe this one and join with a \
                 token",
                known.0, begun.0
            ),
        }
    }
}

#[derive(Debug)]
struct Known {
    life: Life,
    /// This life's open connections.
    connections: usize,
    addresses: Vec<SocketAddr>,
    /// The host has called its log durable up to here.
    durable: Lsn,
}

/// The lives of other hosts that this one knows: which process stands for a host now.
#[derive(Debug, Default)]
pub struct Lives {
    hosts: BTreeMap<HostId, Known>,
    given_up: BTreeSet<HostId>,
}

impl Lives {
    /// Notes a connection with a process that shows the host's identity. Unless the process is doubted, call
    /// [`Lives::part`] when the connection ends. A relayed connection has no address, and so never proves that an
    /// earlier process is dead.
    pub fn meet(&mut self, host: HostId, life: Life, address: Option<SocketAddr>) -> Result<(), Doubt> {
        if self.given_up.contains(&host) {
            return Err(Doubt::GivenUp);
        }
        let Some(known) = self.hosts.get_mut(&host) else {
            if self.hosts.len() >= HOSTS_MOST {
                self.hosts.retain(|_, known| known.connections > 0);
            }
            self.hosts.insert(host, Known::new(life, address, life.began));
            return Ok(());
        };
        let is_known_address = address.is_some_and(|address| known.addresses.contains(&address));
        if known.life == life {
            known.connections += 1;
            if !is_known_address && known.addresses.len() < ADDRESSES_MOST {
                known.addresses.extend(address);
            }
            return Ok(());
        }
        if life.incarnation <= known.life.incarnation {
            return Err(Doubt::Superseded(known.life.incarnation));
        }
        if known.connections > 0 && !is_known_address {
            return Err(Doubt::Rival(known.addresses.first().copied()));
        }
        if life.began < known.durable {
            return Err(Doubt::Rewound(known.durable, life.began));
        }
        *known = Known::new(life, address, known.durable.max(life.began));
        Ok(())
    }

    /// Refuses these hosts from now on. Only members can be given up, each by an operator, so they stay few.
    pub fn give_up(&mut self, hosts: impl IntoIterator<Item = HostId>) {
        self.given_up.extend(hosts);
    }

    /// The hosts that were passed to [`Lives::give_up`].
    pub fn given_up(&self) -> &BTreeSet<HostId> {
        &self.given_up
    }

    /// Each host's life, and up to where it has called its log durable.
    pub fn remembered(&self) -> Vec<(HostId, Life, Lsn)> {
        self.hosts
            .iter()
            .map(|(host, known)| (*host, known.life, known.durable))
            .collect()
    }

    /// Takes in what [`Lives::remembered`] returned in an earlier process.
    pub fn recall(&mut self, remembered: Vec<(HostId, Life, Lsn)>) {
        for (host, life, durable) in remembered.into_iter().take(HOSTS_MOST) {
            let connections = 0;
            self.hosts.insert(
                host,
                Known {
                    connections,
                    ..Known::new(life, None, durable)
                },
            );
        }
    }

    /// A connection with a life has ended.
    pub fn part(&mut self, host: HostId, life: Life) {
        if let Some(known) = self.hosts.get_mut(&host).filter(|known| known.life == life) {
            known.connections = known.connections.saturating_sub(1);
        }
    }

    /// Another host warns of a life that lacks acknowledged commits: its host was durable up to `durable`. The life
    /// isn't believed any more.
    pub fn warn(&mut self, host: HostId, rewound: Life, durable: Lsn) {
        let Some(known) = self.hosts.get_mut(&host) else { return };
        known.durable = known.durable.max(durable);
        if known.life == rewound {
            // The host itself may have the same number, which it has counted in its own data directory.
            let before = rewound.incarnation.saturating_sub(1);
            known.life = Life {
                incarnation: before,
                ..rewound
            };
            (known.connections, known.addresses) = (0, Vec::new());
        }
    }

    /// Notes a life's message, whose log is durable up to `durable`. Returns `false` when the life is over: the message
    /// doesn't count.
    pub fn hear(&mut self, host: HostId, life: Life, durable: Lsn) -> bool {
        let counts = |known: &&mut Known| known.life == life && !self.given_up.contains(&host);
        let known = self.hosts.get_mut(&host).filter(counts);
        known.is_some_and(|known| {
            known.durable = known.durable.max(durable);
            true
        })
    }
}

impl Known {
    fn new(life: Life, address: Option<SocketAddr>, durable: Lsn) -> Known {
        Known {
            life,
            connections: 1,
            addresses: Vec::from_iter(address),
            durable,
        }
    }
}

/// `INCARNATION-DRAW-PLACE`: fits a label of a domain's name.
impl fmt::Display for Life {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}-{}", self.incarnation, self.draw, self.began.0)
    }
}

/// The text is no [`Life`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoLife;

impl FromStr for Life {
    type Err = NoLife;
    fn from_str(text: &str) -> Result<Life, NoLife> {
        let mut parts = text.splitn(3, '-');
        let mut part = || parts.next().ok_or(NoLife);
        Ok(Life {
            incarnation: part()?.parse().map_err(|_| NoLife)?,
            draw: u64::from_str_radix(part()?, 16).map_err(|_| NoLife)?,
            began: Lsn(part()?.parse().map_err(|_| NoLife)?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: HostId = HostId([7; 16]);

    fn life(incarnation: u32, draw: u64, began: u64) -> Life {
        Life {
            incarnation,
            draw,
            began: Lsn(began),
        }
    }

    fn at(n: u8) -> Option<SocketAddr> {
        Some(SocketAddr::from(([10, 0, 0, n], 7778)))
    }

    /// Knows a life at address 1 that has said that place 50 is durable.
    fn known() -> (Lives, Life) {
        let (mut lives, first) = (Lives::default(), life(3, 1, 40));
        lives.meet(HOST, first, at(1)).unwrap();
        assert!(lives.hear(HOST, first, Lsn(50)));
        (lives, first)
    }

    #[test]
    fn a_copy_is_a_rival_whichever_of_the_two_is_behind_a_relay() {
        for (original, copy) in [(at(1), None), (None, at(1)), (None, None)] {
            let mut lives = Lives::default();
            lives.meet(HOST, life(3, 1, 40), original).unwrap();
            assert_eq!(lives.meet(HOST, life(4, 2, 60), copy), Err(Doubt::Rival(original)));
        }
    }

    #[test]
    fn a_copy_waits_while_the_other_responds_and_the_other_goes_on() {
        let (mut lives, first) = known();
        let copy = life(4, 2, 60);
        assert_eq!(lives.meet(HOST, copy, at(2)), Err(Doubt::Rival(at(1))));
        assert!(!lives.hear(HOST, copy, Lsn(60)), "nothing that it says counts");
        assert_eq!(
            lives.meet(HOST, first, at(3)),
            Ok(()),
            "a second connection of the same life"
        );
        lives.part(HOST, first);
        assert_eq!(lives.meet(HOST, copy, at(2)), Err(Doubt::Rival(at(1))));
        lives.part(HOST, first);
        assert_eq!(lives.meet(HOST, copy, at(2)), Ok(()), "all of its connections are over");
    }

    #[test]
    fn a_restart_is_taken_at_once_at_its_address_and_elsewhere_when_the_earlier_process_is_silent() {
        for (is_silent, address) in [(false, at(1)), (true, at(1)), (true, at(2))] {
            let (mut lives, first) = known();
            if is_silent {
                lives.part(HOST, first);
            }
            let next = life(4, 2, 50);
            assert_eq!(lives.meet(HOST, next, address), Ok(()));
            assert!(
                !lives.hear(HOST, first, Lsn(70)),
                "what was on its way from the earlier one is late"
            );
            assert!(lives.hear(HOST, next, Lsn(51)));
            // The earlier life's connections end only now, and are none of the next one's.
            lives.part(HOST, first);
            lives.part(HOST, first);
            assert_eq!(lives.meet(HOST, life(5, 3, 51), at(3)), Err(Doubt::Rival(address)));
        }
    }

    #[test]
    fn an_earlier_life_never_comes_back() {
        let (mut lives, first) = known();
        lives.part(HOST, first);
        let next = life(4, 2, 50);
        lives.meet(HOST, next, at(2)).unwrap();
        lives.part(HOST, next);
        let doubt = lives.meet(HOST, first, at(1)).unwrap_err();
        assert_eq!(doubt, Doubt::Superseded(4));
        assert!(doubt.is_final() && !Doubt::Rival(at(1)).is_final());
    }

    #[test]
    fn of_two_lives_with_one_number_the_second_is_never_taken() {
        let (mut lives, first) = known();
        let twin = life(3, 2, 50);
        assert_eq!(lives.meet(HOST, twin, at(1)), Err(Doubt::Superseded(3)));
        lives.part(HOST, first);
        assert_eq!(lives.meet(HOST, twin, at(2)), Err(Doubt::Superseded(3)));
    }

    #[test]
    fn a_data_directory_older_than_what_was_acknowledged_is_never_taken() {
        let (mut lives, first) = known();
        lives.part(HOST, first);
        let old = life(4, 2, 49);
        assert_eq!(lives.meet(HOST, old, at(1)), Err(Doubt::Rewound(Lsn(50), Lsn(49))));
        // A life with more in between changes nothing.
        let newest = life(5, 3, 90);
        lives.meet(HOST, newest, at(1)).unwrap();
        lives.part(HOST, newest);
        assert_eq!(
            lives.meet(HOST, life(6, 4, 89), at(1)),
            Err(Doubt::Rewound(Lsn(90), Lsn(89)))
        );
    }

    /// A host that missed the last acknowledgement takes an old copy for the host, until another host warns it.
    #[test]
    fn a_rewound_life_that_was_taken_makes_way_for_the_host_itself() {
        let (mut lives, first) = known();
        lives.part(HOST, first);
        let (copy, itself) = (life(4, 2, 50), life(4, 3, 60));
        lives.meet(HOST, copy, at(2)).unwrap();
        assert_eq!(lives.meet(HOST, itself, at(1)), Err(Doubt::Superseded(4)));
        lives.warn(HOST, copy, Lsn(60));
        assert!(!lives.hear(HOST, copy, Lsn(50)), "nothing that it says counts any more");
        lives.part(HOST, copy);
        assert_eq!(lives.meet(HOST, copy, at(2)), Err(Doubt::Rewound(Lsn(60), Lsn(50))));
        assert_eq!(lives.meet(HOST, itself, at(1)), Ok(()));
        // A warning of an unknown life changes only the known durable place.
        lives.warn(HOST, copy, Lsn(70));
        assert!(lives.hear(HOST, itself, Lsn(61)));
        lives.warn(HostId([8; 16]), copy, Lsn(70));
    }

    #[test]
    fn hosts_have_nothing_to_do_with_one_another() {
        let (mut lives, _) = known();
        assert_eq!(lives.meet(HostId([8; 16]), life(1, 9, 0), at(1)), Ok(()));
    }

    #[test]
    fn a_life_is_read_back_from_a_label_and_nothing_else_is_one() {
        let life = life(u32::MAX, u64::MAX, u64::MAX);
        assert!(life.to_string().len() <= 63, "{life}");
        assert_eq!(life.to_string().parse(), Ok(life));
        for text in ["", "1", "1-2", "1-x-3", "-1-2-3", "1-2-3-4"] {
            assert_eq!(text.parse::<Life>(), Err(NoLife), "{text}");
        }
    }
}
