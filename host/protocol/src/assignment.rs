//! Which hosts each slot should have: evenly, by weight, over zones, and with as little moving as possible.
//!
//! The base is rendezvous hashing (Thaler, Ravishankar, *Using Name-Based Mappings to Increase Hit Rates*, 1998). Each
//! host has a price for each slot, `-log2(blake3(slot, host)) / weight`, and the cheapest get the slot. Two hosts'
//! order for a slot depends on those two alone. So a third that comes or goes moves only slots that it gets or had.
//! Pure rendezvous leaves hosts up to a fifth apart with this many slots, so no host may get more than 1.05 times its
//! fair share. The cap is from Mirrokni, Thorup, Zadimoghaddam, *Consistent Hashing with Bounded Loads*, 2018.
//!
//! An assignment begins from the one before. Remaining hosts keep their slots. Gaps go to the cheapest host with room,
//! in a new zone for the slot if there is one. Hosts far below their share pull slots from hosts above theirs. Hosts
//! above the cap push. The same is done for the primaries, since load follows them.
//!
//! **Zones.** Every slot's replicas span as many zones as exist, up to one zone for each replica. This takes precedence
//! over balance: a host's fair share is its share of its zone's part, so the hosts of a small zone may hold more.
//!
//! The result is proposed, agreed, and then read from the configuration: no two hosts need to compute the same.
//!
//! **Not here:** where data of a slot is taken from ([`crate::configuration`]), load by what grains really do
//! (placement).

mod primaries;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use granary_core::id::HostId;

use crate::configuration::config::{Config, Member, Replicas};
use crate::slot::{SLOTS, Slot};
use table::Table;

/// The replicas of every slot among `members`, with as few changes as possible against `before`.
///
/// # Panics
///
/// When there are no members.
pub fn assign(members: &[Member], before: Option<&[Replicas]>) -> Vec<Replicas> {
    assert!(!members.is_empty(), "somebody has to hold the slots");
    let hosts: Vec<HostId> = members.iter().map(|member| member.host).collect();
    let mut table = Table::new(members, Config::replicas_of(members.len()), prices(members));
    for (slot, replicas) in before.unwrap_or_default().iter().enumerate() {
        table.keep(
            slot,
            replicas
                .hosts()
                .iter()
                .filter_map(|host| hosts.iter().position(|other| other == host)),
        );
    }
    table.fill();
    table.spread();
    table.pull();
    table.push();
    let first = |slot: usize| before.map(|before| before[slot].hosts()[0]);
    let kept = |slot: usize| first(slot).and_then(|host| hosts.iter().position(|other| *other == host));
    let primaries = primaries::choose(&table, members, kept);
    let slots = primaries.into_iter().enumerate().map(|(slot, primary)| {
        let mut held = table.held(slot).to_vec();
        held.sort_by_key(|at| (*at != primary, table.price(slot, *at)));
        let held: Vec<HostId> = held.into_iter().map(|at| hosts[at]).collect();
        Replicas::new(&held).expect("a slot is given to each host once, and to no more than it has replicas")
    });
    slots.collect()
}

/// Whether every slot spans as many zones as [`assign`] would give it. Older releases did not ensure that with two zones.
pub fn spans_zones(config: &Config) -> bool {
    let members = config.members.iter();
    let zones: BTreeMap<HostId, &str> = members.map(|member| (member.host, member.zone.as_str())).collect();
    let possible = zones.values().collect::<BTreeSet<_>>().len().min(usize::from(config.r));
    let spanned = |slot: Slot| {
        let hosts = config.replicas(slot);
        let is_new = |at: &usize| {
            hosts[..*at]
                .iter()
                .all(|other| zones.get(other) != zones.get(&hosts[*at]))
        };
        (0..hosts.len()).filter(is_new).count()
    };
    possible <= 1 || Slot::all().all(|slot| spanned(slot) >= possible)
}

/// Every host's price for every slot: `hosts x SLOTS`, a host's in a row.
fn prices(members: &[Member]) -> Vec<u64> {
    let mut prices = Vec::with_capacity(members.len() * usize::from(SLOTS));
    for member in members {
        prices.extend(Slot::all().map(|slot| {
            let mut hash = blake3::Hasher::new();
            hash.update(&slot.number().to_le_bytes()).update(&member.host.0);
            let mut drawn = [0; 8];
            drawn.copy_from_slice(&hash.finalize().as_bytes()[..8]);
            (negative_log2(u64::from_le_bytes(drawn)) << 20) / u64::from(member.weight.max(1))
        }));
    }
    prices
}

/// `-log2(drawn / 2^64)` with 32 binary digits after the point. Whole numbers, so that each machine finds the same.
fn negative_log2(drawn: u64) -> u64 {
    let drawn = drawn | 1;
    let zeros = drawn.leading_zeros();
    // A number from 1 to 2, as 1.63 fixed point; each squaring gives one binary digit of its logarithm.
    let mut x = drawn << zeros;
    let mut fraction = 0u64;
    for _ in 0..32 {
        let square = u128::from(x) * u128::from(x);
        let carry = (square >> 127) as u32;
        fraction = fraction << 1 | u64::from(carry);
        x = (square >> (63 + carry)) as u64;
    }
    (u64::from(zeros + 1) << 32) - fraction
}

#[cfg(test)]
mod tests;
