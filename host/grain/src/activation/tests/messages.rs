//! A seeded model of message delivery and schedules: real activations, an unreliable network and failing hosts.
//!
//! Grains send, schedule, trap and delete themselves. Requests are lost, duplicated and delayed without limit.
//! Activations crash with commits that are not durable, or freeze and keep running after another one has taken over.
//! Only the due index wakes a grain. The [`Oracle`] sees nothing but what guests did in durable commits.
#![allow(clippy::print_stdout, reason = "shows how soon each broken rule is found")]

mod oracle;
mod world;

use self::oracle::Oracle;
use self::world::World;
use crate::rules::{BROKEN, Rule};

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

/// Breaks a rule of the activation, or with `None` the driver's rule that a ticket needs confirmed ownership.
fn assert_found(rule: Option<Rule>) {
    BROKEN.set(rule);
    let seed = (0..3000).find(|seed| run(*seed, rule.is_some()).is_err());
    println!("found with seed {seed:?}");
    assert!(seed.is_some());
}

macro_rules! mutations {
    ($($name:ident: $rule:expr;)*) => {$(
        #[test]
        fn $name() {
            assert_found($rule);
        }
    )*};
}

mutations! {
    sending_before_the_commit_is_durable_is_found: Some(Rule::Gate);
    running_a_duplicate_is_found: Some(Rule::SkipDuplicates);
    replying_before_the_commit_is_durable_is_found: Some(Rule::DurableReplies);
    running_without_a_mark_or_a_ticket_is_found: Some(Rule::RequireTicket);
    a_ticket_that_outlives_a_mark_is_found: Some(Rule::ExpireTickets);
    a_ticket_used_by_a_frozen_sender_is_found: None;
    dropping_a_changed_mark_is_found: Some(Rule::CompareMark);
    reusing_a_generation_is_found: Some(Rule::NewGeneration);
    deleting_pending_messages_is_found: Some(Rule::KeepOnDeletion);
}
