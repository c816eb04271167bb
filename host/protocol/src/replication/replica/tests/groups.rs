//! A group's number has to say no more than the ballots that it stands for.

use granary_core::id::{GrainId, HostId};
use granary_core::rng::Rng;

use super::*;
use crate::replication::mutation::Mutation;

/// A group's number, and its ballots.
type Named = (u64, Vec<(GrainId, Ballot)>);
/// The last group of each host.
type Groups = [Named; 3];

fn confirm(stamp: u64, grains: &[(GrainId, Ballot)], group: Option<u64>) -> ReplicaRequest {
    ReplicaRequest::Confirm {
        slot: Slot::of(GRAIN),
        stamp,
        grains: grains.to_vec(),
        group,
    }
}

/// Asks, and returns the responses that leave at once.
fn ask(replica: &mut Replica, now: Time, from: HostId, ask: ReplicaRequest) -> Vec<ReplicaResponse> {
    let n = ConfigNumber(1);
    let message = Message::Ask { n, ask };
    let mut out = Vec::new();
    replica.handle(now, Input::Received { from, message }, &mut out);
    let responses = out.into_iter().filter_map(|output| match output {
        Output::Send {
            message: Message::Answer { answer, .. },
            ..
        } => Some(answer),
        _ => None,
    });
    responses.collect()
}

/// Whether each group that the replica still believes in would be confirmed ballot by ballot.
fn groups_are_right(replica: &Replica, now: Time, groups: &Groups) -> bool {
    let is_right = |(from, (group, ballots)): (u8, &Named)| {
        let (slot, group) = (Slot::of(GRAIN), *group);
        let renew = ReplicaRequest::Renew { slot, stamp: 1, group };
        let renewed = ask(&mut replica.clone(), now, host(from), renew);
        let is_good = matches!(renewed[..], [ReplicaResponse::Renewed { is_good: true, .. }]);
        let confirmed = ask(&mut replica.clone(), now, host(from), confirm(1, ballots, None));
        !is_good || matches!(&confirmed[..], [ReplicaResponse::Confirmed { refused, .. }] if refused.is_empty())
    };
    (1..).zip(groups).all(is_right)
}

/// Three hosts activate, commit, release and confirm four grains by chance. Returns how often a group was renewed, or
/// `None` when one was wrong.
fn run(seed: u64, rules: Rules) -> Option<u32> {
    let mut rng = Rng::new(seed);
    let mut world = World::serving();
    world.replica.rules = rules;
    let mut groups = Groups::default();
    let mut held = [const { Vec::<(GrainId, Ballot)>::new() }; 3];
    let mut renewed = 0;
    for step in 1..400 {
        world.now = world.now.plus_nanos(rng.below(300_000_000));
        let (from, grain) = (rng.below(3) as usize, GrainId([rng.below(4) as u8; 16]));
        let name = host(from as u8 + 1);
        let own = held[from].iter().copied().find(|(held, _)| *held == grain);
        let request = match (rng.below(8), own) {
            (0..2, _) => {
                let ballot = ballot_of(rng.below(60), from as u8 + 1);
                held[from].retain(|(held, _)| *held != grain);
                held[from].push((grain, ballot));
                ReplicaRequest::Prepare {
                    grain,
                    ballot,
                    have: None,
                    wants_state: false,
                    preempts: rng.below(2) == 0,
                }
            }
            (2, Some((grain, ballot))) => {
                held[from].retain(|(held, _)| *held != grain);
                groups[from].1.retain(|member| *member != (grain, ballot));
                let to = (rng.below(2) == 0).then_some(host(2));
                ReplicaRequest::Release { grain, ballot, to }
            }
            (3, Some((grain, ballot))) => ReplicaRequest::Accept {
                grain,
                ballot,
                proposal: Proposal {
                    payload: Payload::Full(Body::default()),
                    ..proposal(step, 0, 1)
                },
            },
            (4, _) => {
                groups[from] = (step, held[from].clone());
                confirm(step, &held[from], Some(step))
            }
            _ => {
                let (slot, group) = (Slot::of(GRAIN), groups[from].0);
                ReplicaRequest::Renew {
                    slot,
                    stamp: step,
                    group,
                }
            }
        };
        let responses = ask(&mut world.replica, world.now, name, request);
        let is_good = |answer: &ReplicaResponse| matches!(answer, ReplicaResponse::Renewed { is_good: true, .. });
        renewed += u32::from(responses.iter().any(is_good));
        if !groups_are_right(&world.replica, world.now, &groups) {
            return None;
        }
    }
    Some(renewed)
}

#[test]
fn a_number_is_believed_only_while_each_of_its_ballots_is_good() {
    let renewed: u32 = (0..200).map(|seed| run(seed, Rules::default()).unwrap()).sum();
    assert!(renewed > 2_000, "{renewed}");
    assert!((0..200).any(|seed| run(seed, Rules::but(Mutation::StaleGroup)).is_none()));
}

#[test]
fn renewing_a_group_keeps_its_grains_from_being_pre_empted() {
    let mut world = World::serving();
    world.accept(ballot(1), proposal(1, 0, 1), &[]);
    world.ask(1, 1, confirm(1, &[(GRAIN, ballot(1))], Some(7)), &["1 <- confirmed 1"]);
    let renew = |group| ReplicaRequest::Renew {
        slot: Slot::of(GRAIN),
        stamp: 2,
        group,
    };
    world.now = Time(2_000_000_000);
    world.ask(1, 1, renew(6), &["1 <- renewed false"]);
    world.ask(1, 1, renew(7), &["1 <- renewed true"]);
    world.now = Time(4_900_000_000);
    world.prepare(ballot_of(2, 2), &["2 <- busy 1 100ms"]);
    world.now = Time(5_000_000_000);
    world.prepare(ballot_of(2, 2), &[]);
    world.ask(1, 1, renew(7), &["1 <- renewed false"]);
}
