//! Shares: each host's weight and zone as a member. A host repeats its share until the configuration has it, so a
//! forgotten share isn't lost.
//!
//! **Not here:** who becomes a member (`configuration`).

use std::collections::BTreeMap;

use granary_core::id::HostId;

use crate::configuration::config::MEMBER_LIMIT;
use crate::configuration::event::Share;

/// Above so many, shares of hosts that have gone are forgotten. Stops a cluster whose hosts are replaced every day from
/// filling the memory.
const SHARES_MOST: usize = 2 * MEMBER_LIMIT;

/// This host's share, and the shares that others have told.
#[derive(Debug)]
pub(super) struct Shares(BTreeMap<HostId, Share>);

impl Shares {
    /// Only this host's own share.
    pub(super) fn new(me: HostId, share: Share) -> Shares {
        Shares(BTreeMap::from([(me, share)]))
    }

    /// Takes in a host's share. `is_there`: this host itself, and hosts that membership sees.
    pub(super) fn hear(&mut self, host: HostId, share: Share, is_there: impl Fn(HostId) -> bool) {
        if self.0.len() >= SHARES_MOST {
            self.0.retain(|host, _| is_there(*host));
        }
        self.0.insert(host, share);
    }

    /// A host's last share.
    pub(super) fn of(&self, host: HostId) -> Option<&Share> {
        self.0.get(&host)
    }

    /// Forgets a host's share. Returns whether there was one.
    pub(super) fn forget(&mut self, host: HostId) -> bool {
        self.0.remove(&host).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(n: usize) -> HostId {
        HostId((n as u128).to_be_bytes())
    }

    #[test]
    fn a_new_host_is_heard_however_many_have_gone() {
        let share = |weight| Share {
            weight,
            zone: String::new(),
        };
        let (me, stays) = (host(0), host(1));
        let mut shares = Shares::new(me, share(7));
        shares.hear(stays, share(8), |_| true);
        for n in 2..3 * SHARES_MOST {
            shares.hear(host(n), share(9), |host| host == me || host == stays);
            assert_eq!(shares.of(host(n)), Some(&share(9)), "host {n}");
        }
        assert!(shares.0.len() <= SHARES_MOST);
        assert_eq!((shares.of(me), shares.of(stays)), (Some(&share(7)), Some(&share(8))));
    }
}
