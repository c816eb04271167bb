//! The configuration that a proposer proposes as the next one.
//!
//! **Not here:** whether it's time for one ([`super::chain`]), how slots are spread ([`crate::assignment`]).

use std::collections::BTreeMap;

use granary_core::id::HostId;

use super::config::{Config, Member, Replicas, SOURCE_LIMIT, SlotReplicas};
use crate::assignment;
use crate::slot::{Slot, SlotSet};

/// Slots that each member has reported to serve as the present configuration gives them.
pub(super) type Served = BTreeMap<HostId, SlotSet>;

/// Whether a quorum of a slot's replicas is known to serve it.
pub(super) fn is_served(slot: Slot, here: &SlotReplicas, served: &Served) -> bool {
    let serves = |host: &&HostId| served.get(host).is_some_and(|slots| slots.contains(slot));
    here.replicas.hosts().iter().filter(serves).count() >= here.replicas.quorum()
}

/// Whether a quorum of every slot's replicas is known to serve it, by agreement or by later reports.
pub(super) fn all_served(config: &Config, served: &Served) -> bool {
    Slot::all().all(|slot| {
        let here = config.slot(slot);
        here.is_settled() || is_served(slot, here, served)
    })
}

/// The successor of `config` with these members. `None` when a slot would have too many sources: hand-overs have to get
/// on first.
pub(super) fn successor(config: &Config, members: Vec<Member>, served: &Served) -> Option<Config> {
    let before: Vec<Replicas> = config.slots.iter().map(|slot| slot.replicas).collect();
    let same = members == config.members && assignment::spans_zones(config);
    let after = if same {
        before
    } else {
        assignment::assign(&members, Some(&before))
    };
    let n = config.n.next();
    let slots: Vec<SlotReplicas> = Slot::all()
        .zip(after)
        .map(|(slot, replicas)| {
            let here = config.slot(slot);
            here.then(n, replicas, is_served(slot, here, served))
        })
        .collect();
    let fits = slots.iter().all(|slot| slot.sources.len() <= SOURCE_LIMIT);
    fits.then(|| Config {
        n,
        cluster: config.cluster,
        prev_hash: config.hash(),
        voters: Config::voters_of(&members),
        r: Config::replicas_of(members.len()) as u8,
        members,
        slots: slots.into(),
    })
}
