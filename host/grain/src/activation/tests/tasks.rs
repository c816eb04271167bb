//! A seeded model of tasks: real activations, an unreliable network, crashes, deploys and deletions.
//!
//! Tasks sleep, call grains, start other tasks and pass restart points. The model's guest keeps them in a memory that
//! commits as a real one does, and the oracle sees only what that guest did in durable commits.

mod guest;
mod world;

use self::guest::Oracle;
use self::world::World;
use crate::rules::{BROKEN, Rule};

const STEPS: usize = 2500;

fn run(seed: u64) -> Result<Oracle, String> {
    let mut world = World::new(seed);
    (0..STEPS).try_for_each(|_| world.step())?;
    world.heal()
}

#[test]
fn every_task_ends_once_and_its_calls_take_effect_once() {
    let (mut ended, mut replies, mut restarts, mut releases) = (0, 0, 0, 0);
    for seed in 0..100 {
        let oracle = run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        releases += oracle.releases;
        (ended, replies, restarts) = (
            ended + oracle.ended,
            replies + oracle.replies,
            restarts + oracle.restarts,
        );
    }
    assert!(
        ended > 1000 && replies > 1000 && restarts > 20 && releases > 200,
        "{ended} ended, {replies} replies, {restarts} restarts, {releases} releases"
    );
}

macro_rules! mutations {
    ($($name:ident: $rule:ident;)*) => {$(
        #[test]
        fn $name() {
            BROKEN.set(Some(Rule::$rule));
            assert!((0..1000).any(|seed| run(seed).is_err()));
        }
    )*};
}

mutations! {
    keeping_a_result_after_its_step_is_found: ConsumeResults;
    a_step_before_the_previous_one_is_durable_is_found: DurableSteps;
    a_failed_call_without_a_reply_is_found: ReplyToFailures;
    upgrading_under_a_waiting_task_is_found: Pin;
    reusing_a_wait_s_id_after_a_restart_is_found: FreshWaitIds;
    a_task_that_outlives_its_memory_is_found: EndWithMemory;
    deleting_a_type_without_replying_is_found: ReplyBeforeDeletion;
    calling_before_the_step_is_durable_is_found: Gate;
    running_a_call_twice_is_found: SkipDuplicates;
    releasing_a_mark_too_early_is_found: DurableRelease;
    acknowledging_a_reply_before_it_is_durable_is_found: DurableReplies;
}
