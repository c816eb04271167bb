//! A simulation of how the slots spread over large clusters. It runs the hosts' own assignment, without any host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use granary_core::id::HostId;
use granary_protocol::assignment::assign;
use granary_protocol::configuration::config::{Member, Replicas};

use crate::Outcome;

pub(crate) fn measure(is_quick: bool) -> Outcome<()> {
    println!(
        "| hosts | slots per host | fullest host against the mean | most peers that share a slot | \
         replicas moved by a join | ms to plan it |\n|---|---|---|---|---|---|"
    );
    for count in [3, 24, 100, 1000].into_iter().take(if is_quick { 2 } else { 4 }) {
        let members: Vec<Member> = (0..=count).map(member).collect();
        let before = assign(&members[..count], None);
        let began = Instant::now();
        let after = assign(&members, Some(&before));
        let ms = began.elapsed().as_millis();
        let arrived = |(before, after): (&Replicas, &Replicas)| {
            let hosts = after.hosts().iter();
            hosts.filter(|host| !before.hosts().contains(host)).count()
        };
        let moved: usize = before.iter().zip(&after).map(arrived).sum();
        let mut hosts: BTreeMap<HostId, (usize, BTreeSet<HostId>)> = BTreeMap::new();
        for replicas in &before {
            for host in replicas.hosts() {
                let (slots, peers) = hosts.entry(*host).or_default();
                *slots += 1;
                peers.extend(replicas.hosts().iter().filter(|peer| *peer != host));
            }
        }
        let slots = || hosts.values().map(|(slots, _)| *slots);
        let (least, most, all) = (
            slots().min().unwrap_or(0),
            slots().max().unwrap_or(0),
            slots().sum::<usize>(),
        );
        let peers = hosts.values().map(|(_, peers)| peers.len()).max().unwrap_or(0);
        let (fullest, moved) = ((most * count) as f64 / all as f64, moved as f64 / all as f64 * 100.0);
        println!("| {count} | {least} to {most} | {fullest:.2}x | {peers} | {moved:.2} % | {ms} |");
    }
    Ok(())
}

/// In one of three zones.
fn member(index: usize) -> Member {
    Member {
        host: HostId((index as u128 + 1).to_be_bytes()),
        weight: 1,
        zone: format!("zone-{}", index % 3),
    }
}
