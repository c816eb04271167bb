//! The hosts' lists of grains, merged in the order of their keys.
//!
//! A grain is complete once every host has either listed beyond the grain's key or has come to its end: nobody can name
//! the grain any more. Hosts list a page at a time, each a little ahead of the others, so that the merged part stays
//! small.

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::{GrainKey, HostId};
use granary_core::time::Time;

use super::plan::Presence;
use super::{Listed, PAGE};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The host can be asked for more.
    Ready,
    /// The host was asked for more at this time.
    Asked(Time),
    /// The host has failed to respond, and is asked again at this time.
    Paused(Time),
    /// The host has listed all.
    Through,
    /// The host doesn't respond.
    Silent,
}

#[derive(Debug)]
struct HostList {
    state: State,
    /// The last key that the host has listed.
    upto: Option<GrainKey>,
    /// Grains of the host that aren't merged yet.
    ahead: usize,
}

/// All hosts' lists.
#[derive(Debug)]
pub(super) struct Listing {
    hosts: BTreeMap<HostId, HostList>,
    /// Grains that another host may still name, each with those that have named it, and what they have of it.
    grains: BTreeMap<GrainKey, Vec<(HostId, Presence)>>,
}

impl Listing {
    pub(super) fn new(hosts: BTreeSet<HostId>) -> Listing {
        let list = |host| {
            let list = HostList {
                state: State::Ready,
                upto: None,
                ahead: 0,
            };
            (host, list)
        };
        Listing {
            hosts: hosts.into_iter().map(list).collect(),
            grains: BTreeMap::new(),
        }
    }

    /// Takes a host's next grains. What doesn't follow the earlier ones is left out, or grains could count twice.
    pub(super) fn take(&mut self, host: HostId, grains: Vec<Listed>, more: bool) {
        let Some(list) = self.hosts.get_mut(&host) else { return };
        if !matches!(list.state, State::Asked(_)) {
            return;
        }
        list.state = if more && !grains.is_empty() {
            State::Ready
        } else {
            State::Through
        };
        for Listed { key, presence } in grains {
            if list.upto.as_ref().is_none_or(|upto| key > *upto) {
                list.upto = Some(key.clone());
                list.ahead += 1;
                self.grains.entry(key).or_default().push((host, presence));
            }
        }
    }

    /// Goes on without a host. Grains that it has named stay.
    pub(super) fn silence(&mut self, host: HostId) {
        if let Some(list) = self.hosts.get_mut(&host).filter(|list| list.state != State::Through) {
            list.state = State::Silent;
        }
    }

    /// Asks a host again later.
    pub(super) fn pause(&mut self, host: HostId, until: Time) {
        if let Some(list) = self.hosts.get_mut(&host).filter(|list| list.is_open()) {
            list.state = State::Paused(until);
        }
    }

    /// Returns grains that no other host can name any more, in order.
    pub(super) fn merge(&mut self) -> BTreeMap<GrainKey, Vec<(HostId, Presence)>> {
        let open = self.hosts.values().filter(|list| list.is_open());
        let complete = match open.map(|list| list.upto.as_ref()).min() {
            None => std::mem::take(&mut self.grains),
            Some(None) => return BTreeMap::new(),
            Some(Some(upto)) => {
                let mut rest = self.grains.split_off(upto);
                // `upto` itself has been named by the host that has come least far, and by all others if they have it.
                let last = rest.remove_entry(upto);
                let mut complete = std::mem::replace(&mut self.grains, rest);
                complete.extend(last);
                complete
            }
        };
        for (host, _) in complete.values().flatten() {
            if let Some(list) = self.hosts.get_mut(host) {
                list.ahead -= 1;
            }
        }
        complete
    }

    /// Returns hosts to ask for more, each with the key behind which its next page begins.
    pub(super) fn ask(&mut self, now: Time) -> Vec<(HostId, Option<GrainKey>)> {
        let ready = self.hosts.iter_mut();
        let ready = ready.filter(|(_, list)| match list.state {
            State::Ready => list.ahead < PAGE,
            State::Paused(until) => until <= now,
            _ => false,
        });
        let ask = |(host, list): (&HostId, &mut HostList)| {
            list.state = State::Asked(now);
            (*host, list.upto.clone())
        };
        ready.map(ask).collect()
    }

    /// Whether nothing more will be listed or merged.
    pub(super) fn is_through(&self) -> bool {
        self.grains.is_empty() && !self.hosts.values().any(HostList::is_open)
    }

    /// Hosts that haven't been given up. Each has listed what it has of every merged grain.
    pub(super) fn responding(&self) -> BTreeSet<HostId> {
        let responding = self.hosts.iter().filter(|(_, list)| list.state != State::Silent);
        responding.map(|(host, _)| *host).collect()
    }

    /// Hosts that will be asked again, and when.
    pub(super) fn paused(&self) -> impl Iterator<Item = (HostId, Time)> {
        self.hosts.iter().filter_map(|(host, list)| match list.state {
            State::Paused(until) => Some((*host, until)),
            _ => None,
        })
    }

    /// Hosts with an open request, and since when.
    pub(super) fn requests(&self) -> impl Iterator<Item = (HostId, Time)> {
        self.hosts.iter().filter_map(|(host, list)| match list.state {
            State::Asked(asked) => Some((*host, asked)),
            _ => None,
        })
    }
}

impl HostList {
    /// Whether the host may name further grains.
    fn is_open(&self) -> bool {
        matches!(self.state, State::Ready | State::Asked(_) | State::Paused(_))
    }
}
