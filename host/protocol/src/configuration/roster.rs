//! Which hosts should be in the next configuration, judging by membership.
//!
//! A host joins when it has been there for some seconds, and goes at once when it says so. A host that is down is given
//! up after a minute, and only when more hosts than replicas are left. With three hosts a slot has nowhere else to go,
//! and the third is worth waiting for. Of two hosts the voter gives up the other after two seconds, for without it
//! nothing is committed. The other can't give up the voter, or both sides of a cut would go on.
//!
//! A member never heard of counts as down since this host knows of its membership. The member may have died before this
//! host began, with nobody left who saw it. Or another voter, which heard of it sooner, has just let it in.
//!
//! Members and live hosts are never forgotten, however many hosts have come and gone.
//!
//! **Not here:** who proposes a configuration and when ([`super::chain`]).

use std::collections::BTreeMap;

use granary_core::id::HostId;
use granary_core::time::Time;

use super::config::{Config, MEMBER_LIMIT, Member, REPLICAS};
use super::event::{Presence, Share};
use super::settings::Settings;
use crate::assignment;

/// Above this number of hosts, those that have gone are forgotten. Stops a cluster whose hosts are replaced every day
/// from filling the memory. Membership says how many may be there.
const HOSTS_MOST: usize = 2 * MEMBER_LIMIT;

/// Hosts as membership sees them, and since when.
#[derive(Clone, Debug, Default)]
pub(super) struct Roster {
    seen: BTreeMap<HostId, (Presence, Time)>,
    /// The configuration's members, and since when this host knows of them.
    members: BTreeMap<HostId, Time>,
    /// Whether the configuration has slots that span too few zones.
    needs_spreading: bool,
}

/// The next configuration's members, as the roster wishes them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wish {
    /// The next configuration's members, oldest first.
    pub(super) members: Vec<Member>,
    /// Whether a host joins, a member's share changes or slots must span more zones. This can wait for handovers.
    pub(super) joins: bool,
    /// Whether a member leaves.
    pub(super) leaves: bool,
    /// When the wish may change.
    pub(super) due: Option<Time>,
}

impl Roster {
    /// Takes in a configuration, from another host or from this one's disk.
    pub(super) fn configure(&mut self, now: Time, config: &Config) {
        let hosts = config.members.iter().map(|member| member.host);
        let since = |host| self.members.get(&host).copied().unwrap_or(now);
        self.members = hosts.map(|host| (host, since(host))).collect();
        self.needs_spreading = !assignment::spans_zones(config);
    }

    /// Takes in membership's view of a host. Returns whether the host is alive now and wasn't before.
    pub(super) fn see(&mut self, now: Time, host: HostId, presence: Presence) -> bool {
        let before = self.seen.get(&host);
        let same = |known: &Presence| std::mem::discriminant(known) == std::mem::discriminant(&presence);
        let since = before.filter(|(known, _)| same(known)).map_or(now, |(_, since)| *since);
        let comes = matches!(presence, Presence::Alive(_)) && !before.is_some_and(|(known, _)| same(known));
        self.seen.insert(host, (presence, since));
        if self.seen.len() > HOSTS_MOST {
            self.forget_one();
        }
        comes
    }

    /// Forgets the host that has been gone for longest, except members.
    fn forget_one(&mut self) {
        let gone = self.seen.iter().filter(|(host, (presence, _))| {
            let is_there = matches!(presence, Presence::Alive(_));
            !is_there && !self.members.contains_key(host)
        });
        let first = gone.min_by_key(|(_, (_, since))| *since);
        if let Some(host) = first.map(|(host, _)| *host) {
            self.seen.remove(&host);
        }
    }

    /// Whether a host is expected to respond: membership doesn't call it down.
    pub(super) fn is_responsive(&self, host: HostId) -> bool {
        !matches!(
            self.seen.get(&host),
            Some((Presence::Down | Presence::Evicted { .. }, _))
        )
    }

    /// Whether an operator has given up a host's vote.
    pub(super) fn is_lost(&self, host: HostId) -> bool {
        matches!(self.seen.get(&host), Some((Presence::Evicted { is_lost: true }, _)))
    }

    /// Whether a host has said that it goes, or an operator has.
    pub(super) fn leaves(&self, host: HostId) -> bool {
        matches!(
            self.seen.get(&host),
            Some((Presence::Leaving | Presence::Evicted { .. }, _))
        )
    }

    /// Whether a host is there.
    pub(super) fn is_alive(&self, host: HostId) -> bool {
        matches!(self.seen.get(&host), Some((Presence::Alive(_), _)))
    }

    /// Hosts that are there.
    pub(super) fn alive(&self) -> impl Iterator<Item = HostId> + '_ {
        let alive = self
            .seen
            .iter()
            .filter(|(_, (presence, _))| matches!(presence, Presence::Alive(_)));
        alive.map(|(host, _)| *host)
    }

    /// The members that the configuration after `config` should have.
    pub(super) fn wish(&self, now: Time, config: &Config, settings: &Settings) -> Wish {
        let mut wish = Wish {
            members: Vec::new(),
            joins: self.needs_spreading,
            leaves: false,
            due: None,
        };
        let mut left = config.members.iter().filter(|member| !self.leaves(member.host)).count();
        for member in &config.members {
            match self.seen.get(&member.host) {
                Some((Presence::Leaving | Presence::Evicted { .. }, _)) => wish.leaves = true,
                Some((Presence::Alive(Some(share)), _)) => {
                    let sized = sized(member.host, share);
                    wish.joins |= sized != *member;
                    wish.members.push(sized);
                }
                Some((Presence::Alive(None), _)) => wish.members.push(member.clone()),
                _ if member.host == settings.me => wish.members.push(member.clone()),
                missing => {
                    let down_timeout = down_timeout(config, settings, left);
                    let member_since = self.members.get(&member.host).copied().unwrap_or(now);
                    let until = match missing {
                        Some((_, since)) => down_timeout.map(|nanos| member_since.max(*since).plus_nanos(nanos)),
                        // The member may only be slow to begin, too: no hurry, even for one of two.
                        None => down_timeout.map(|nanos| member_since.plus_nanos(nanos.max(settings.times.down_nanos))),
                    };
                    if until.is_some_and(|until| is_due(now, until, &mut wish.due)) {
                        left -= 1;
                        wish.leaves = true;
                    } else {
                        wish.members.push(member.clone());
                    }
                }
            }
        }
        for (host, (presence, since)) in &self.seen {
            let Presence::Alive(Some(share)) = presence else {
                continue;
            };
            let full = wish.members.len() >= MEMBER_LIMIT;
            if full || config.member(*host).is_some() {
                continue;
            }
            if is_due(now, since.plus_nanos(settings.times.join_nanos), &mut wish.due) {
                wish.members.push(sized(*host, share));
                wish.joins = true;
            }
        }
        if wish.members.is_empty() {
            // The last host leaves: there's nobody to hand anything to.
            wish = Wish {
                members: config.members.clone(),
                leaves: false,
                joins: false,
                ..wish
            };
        }
        wish
    }
}

/// How long a member of `config` may be down when `left` members are left with it; `None` means for ever.
fn down_timeout(config: &Config, settings: &Settings, left: usize) -> Option<u64> {
    if config.members.len() == 2 && config.is_voter(settings.me) {
        Some(settings.times.pair_nanos)
    } else {
        (left > REPLICAS).then_some(settings.times.down_nanos)
    }
}

/// Whether `at` has come; else notes it in `due` if it's the earliest.
fn is_due(now: Time, at: Time, due: &mut Option<Time>) -> bool {
    if at > now {
        *due = Some(due.map_or(at, |due| due.min(at)));
    }
    at <= now
}

/// A member with a weight and zone that a configuration allows, whatever the host claims.
fn sized(host: HostId, share: &Share) -> Member {
    let end = share.zone.floor_char_boundary(super::config::ZONE_LIMIT);
    Member {
        host,
        weight: share.weight.clamp(1, super::config::WEIGHT_LIMIT),
        zone: share.zone[..end].to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::config::ClusterId;
    use super::super::settings::Times;
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const ME: HostId = HostId([0; 16]);

    fn host(n: usize) -> HostId {
        HostId((n as u128 + 1).to_be_bytes())
    }

    fn share() -> Share {
        Share {
            weight: 1,
            zone: String::new(),
        }
    }

    fn alive() -> Presence {
        Presence::Alive(Some(share()))
    }

    fn settings() -> Settings {
        Settings {
            me: ME,
            incarnation: 1,
            cluster: ClusterId([7; 16]),
            seed: 1,
            times: Times::default(),
        }
    }

    /// A configuration of this host and `others` more.
    fn config(others: usize) -> Config {
        let mut config = Config::first(ClusterId([7; 16]), sized(ME, &share()));
        config.members.extend((0..others).map(|n| sized(host(n), &share())));
        config
    }

    #[test]
    fn hosts_are_seen_however_many_have_come_and_gone() {
        let mut roster = Roster::default();
        roster.configure(Time(0), &config(4));
        roster.see(Time(0), host(0), Presence::Down);
        for n in 1..3 * HOSTS_MOST {
            let now = Time(n as u64 * SECOND);
            assert!(roster.see(now, host(n), alive()), "host {n} comes");
            if n >= 4 {
                roster.see(now, host(n), Presence::Down);
            }
        }
        assert_eq!(roster.seen.len(), HOSTS_MOST);
        assert!(!roster.is_responsive(host(0)), "a member that is down for longest");
        assert!((1..4).all(|n| roster.is_alive(host(n))));
        assert!(
            roster.seen.contains_key(&host(3 * HOSTS_MOST - 1)),
            "the last that went"
        );
    }

    #[test]
    fn slots_that_an_older_release_left_in_one_zone_are_spread() {
        let mut before = config(3);
        let unaware = assignment::assign(&before.members, None).into_iter();
        let first = before.slots[0].clone();
        before.slots = unaware.map(|replicas| first.then(before.n, replicas, true)).collect();
        (before.r, before.members[3].zone) = (3, "north".to_owned());
        let mut roster = Roster::default();
        roster.configure(Time(0), &before);
        let wish = roster.wish(Time(0), &before, &settings());
        assert!(wish.joins && wish.members == before.members);
        let after = super::super::successor::successor(&before, wish.members, &BTreeMap::new()).unwrap();
        assert!(after.slots.iter().all(|slot| slot.replicas.position(host(2)).is_some()));
        roster.configure(Time(0), &after);
        assert!(!roster.wish(Time(0), &after, &settings()).joins);
    }

    /// Else the voters would take turns in letting such a member in and taking it out.
    #[test]
    fn a_member_that_another_voter_has_let_in_has_its_time_to_be_heard_of() {
        let (mut roster, settings) = (Roster::default(), settings());
        roster.configure(Time(0), &config(4));
        for n in 0..4 {
            roster.see(Time(0), host(n), alive());
        }
        // Host 4 went an hour ago, as far as this host has heard.
        roster.see(Time(0), host(4), Presence::Down);
        let let_in = Time(3_600 * SECOND);
        let later = config(6);
        roster.configure(let_in, &later);
        let due = let_in.plus_nanos(settings.times.down_nanos);
        let wish = roster.wish(let_in, &later, &settings);
        assert!(!wish.leaves && wish.due == Some(due), "{wish:?}");
        assert_eq!(roster.wish(due, &later, &settings).members.len(), 5);
    }
}
