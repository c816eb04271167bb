//! A seeded model of message delivery and schedules: real activations, an unreliable network and failing hosts.
//!
//! Grains send, schedule, trap and delete themselves. Requests are lost, duplicated and delayed without limit.
//! Activations crash with commits that are not durable, or freeze and keep running after another one has taken over.
//! Only the due index wakes a grain. The [`Oracle`] sees nothing but what guests did in durable commits.

mod oracle;
mod world;

use self::oracle::Oracle;
use self::world::World;
use crate::system::rules::{BROKEN, Rule};

const STEPS: usize = 1500;

fn run(seed: u64, confirms_ownership: bool) -> Result<Oracle, String> {
    let mut world = World::new(seed, confirms_ownership);
    (0..STEPS).try_for_each(|_| world.step())?;
    world.heal()
}

#[test]
fn messages_take_effect_once_and_in_order_whatever_fails() {
    let (mut runs, mut dead_letters) = (0, 0);
    for seed in 0..150 {
        let oracle = run(seed, true).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        runs += oracle.runs;
        dead_letters += oracle.dead_letters;
    }
    assert!(
        runs > 3000 && dead_letters > 30,
        "{runs} runs, {dead_letters} dead letters"
    );
}

#[test]
fn the_model_finds_each_broken_rule() {
    let is_found = |confirms_ownership| (0..3000).any(|seed| run(seed, confirms_ownership).is_err());
    assert!(
        is_found(false),
        "a sender does not confirm its ownership before using a ticket"
    );
    for rule in [
        Rule::Gate,
        Rule::SkipDuplicates,
        Rule::DurableReplies,
        Rule::RequireTicket,
        Rule::ExpireTickets,
        Rule::CompareMark,
        Rule::NewGeneration,
        Rule::KeepOnDeletion,
    ] {
        BROKEN.set(Some(rule));
        assert!(is_found(true), "{rule:?}");
    }
}
