//! A seeded model of failing deliveries: a sender, a receiver, a relay that it calls, and an account that both charge.
//!
//! Calls are refused, trap, return errors and lose their replies, in outages of seconds to hours. Some turns derive their
//! arguments from the clock, and some refund their first charge after a failure. Stored replies expire, and an operator
//! retries all dead letters days later.

mod world;

use granary_core::api::Code;
use granary_core::system::{ARGUMENT_LIMIT, Awake, CallState, Holdup, Receipt, Resolution, Resolved, SystemWork};

use self::world::{RECEIVER, SENDER, World};
use crate::rules::{BROKEN, Rule};

const HOUR_MS: u64 = 3_600_000;

/// Returns how many messages took effect, how many dead letters remain, and how many of those are partly applied.
fn run(seed: u64) -> Result<[usize; 3], String> {
    let mut world = World::new(seed);
    for round in 0..4 {
        (0..5).for_each(|_| world.send());
        world.run_for(6 * HOUR_MS);
        world.check()?;
        world.run_for(48 * HOUR_MS);
        world.has_faults = round < 3;
        let resolution = Resolution {
            retries: true,
            repeats_failed: round % 2 == 1,
            ..Resolution::default()
        };
        world.system::<Resolved>(RECEIVER, SystemWork::Resolve(resolution));
    }
    world.run_for(48 * HOUR_MS);
    world.check()?;
    let dead = world.listing(RECEIVER).0.dead_letters;
    let stopped = dead.iter().filter(|(_, dead)| &*dead.code == "partly_applied").count();
    match world.done.len() + dead.len() == world.accepted.len() {
        true => Ok([world.done.len(), dead.len(), stopped]),
        false => Err("a message is neither done nor a dead letter".to_owned()),
    }
}

#[test]
fn a_message_has_all_its_effects_once_or_is_a_dead_letter_that_names_its_calls() {
    let mut sums = [0; 3];
    for seed in 0..60 {
        let counts = run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        sums = [0, 1, 2].map(|index| sums[index] + counts[index]);
    }
    let [done, dead, stopped] = sums;
    assert!(done > 4 * dead && stopped > 10, "{sums:?}");
}

#[test]
fn each_broken_rule_is_found() {
    for rule in [
        Rule::UndoOnFailedCall,
        Rule::FollowRecord,
        Rule::MatchRecord,
        Rule::ExpireDoubts,
        Rule::StopCompensation,
    ] {
        BROKEN.set(Some(rule));
        assert!((0..200).any(|seed| run(seed).is_err()), "{rule:?}");
    }
}

#[test]
fn a_transient_failure_is_retried_for_an_hour_at_a_falling_rate() {
    let mut world = World::quiet();
    world.refuses = Some(1);
    world.send();
    world.run_for(HOUR_MS - 1000);
    let (listing, details) = world.listing(RECEIVER);
    let attempted = &details.retries[0].attempted;
    assert!(listing.dead_letters.is_empty() && (20..80).contains(&attempted.count));
    assert_eq!(attempted.record.calls[0].state, CallState::Returned(None));

    world.run_for(HOUR_MS / 10);
    let (listing, details) = world.listing(RECEIVER);
    assert_eq!(&*listing.dead_letters[0].1.code, Code::MailboxFull.as_str());
    assert!(listing.dead_letters[0].1.detail.starts_with("gave up after"));
    assert_eq!((details.retry_count, details.dead_calls.len()), (0, 1));

    world.refuses = None;
    world.run_for(72 * HOUR_MS);
    assert_eq!(retry_all(&mut world), 1);
    world.run_for(1000);
    assert_eq!((world.done.len(), world.check()), (1, Ok(())));
    assert_eq!(world.listing(RECEIVER), Default::default());
}

#[test]
fn a_bulk_retry_skips_what_is_partly_applied_unless_it_is_selected_or_forced() {
    let mut world = World::quiet();
    (world.refuses, world.is_noisy) = (Some(1), true);
    world.send();
    world.run_for(1000);
    world.refuses = None;
    let mut retry = |is_forced, code: Option<&str>| {
        let resolution = Resolution {
            retries: true,
            is_forced,
            code: code.map(Into::into),
            ..Resolution::default()
        };
        let Resolved { count, skipped } = world.system(RECEIVER, SystemWork::Resolve(resolution));
        world.run_for(1000);
        (count, skipped, world.done.len())
    };
    assert_eq!(retry(true, Some("trap")), (0, 0, 0));
    assert_eq!(retry(false, None), (0, 1, 0));
    assert_eq!(retry(false, Some("partly_applied")), (1, 0, 0), "it stops again");
    assert_eq!(retry(true, None), (1, 0, 1));
}

#[test]
fn a_paused_grain_neither_sends_nor_runs_messages_until_it_is_resumed() {
    for grain in [SENDER, RECEIVER] {
        let mut world = World::quiet();
        assert!(!world.system::<bool>(grain, SystemWork::Pause(true)));
        world.send();
        world.run_for(HOUR_MS);
        assert!(world.done.is_empty() && world.listing(grain).1.paused_ms.is_some());
        assert!(world.sweep(grain).is_some(), "its host is reminded of it");
        assert_eq!(world.holdup(grain), Some((Holdup::Paused, 1)));
        assert!(world.system::<bool>(grain, SystemWork::Pause(false)));
        world.run_for(20_000);
        assert_eq!((world.done.len(), world.holdup(grain)), (1, None));
    }
}

#[test]
fn a_pause_does_not_use_up_the_time_for_retries() {
    let mut world = World::quiet();
    world.refuses = Some(1);
    world.send();
    for is_paused in [true, false] {
        world.run_for(if is_paused { 1000 } else { 5 * HOUR_MS });
        world.system::<bool>(RECEIVER, SystemWork::Pause(is_paused));
    }
    world.run_for(HOUR_MS / 2);
    assert_eq!(world.listing(RECEIVER).0.dead_letter_count, 0);
    world.run_for(HOUR_MS);
    assert_eq!(world.listing(RECEIVER).0.dead_letter_count, 1);
}

#[test]
fn a_dropped_message_whose_attempts_have_made_calls_becomes_a_dead_letter() {
    let mut world = World::quiet();
    world.refuses = Some(1);
    world.send();
    world.run_for(1000);
    let drop = |method: &str| SystemWork::DropMessages(Some(method.into()));
    assert_eq!(world.system::<u64>(SENDER, drop("other")), 0);
    assert_eq!(world.system::<u64>(SENDER, drop("pay")), 1);
    world.refuses = None;
    world.run_for(20_000);
    world.send();
    world.run_for(20_000);
    assert_eq!((world.done.len(), world.check()), (1, Ok(())));
    assert_eq!(&*world.listing(RECEIVER).0.dead_letters[0].1.code, "partly_applied");
}

#[test]
fn a_dropped_message_to_oneself_does_not_run_even_if_it_has_left() {
    let mut world = World::quiet();
    world.refuses = Some(1);
    world.send();
    world.run_for(2 * HOUR_MS);
    world.refuses = None;
    assert_eq!(retry_all(&mut world), 1);
    assert_eq!(world.system::<u64>(RECEIVER, SystemWork::DropMessages(None)), 1);
    world.run_for(HOUR_MS);
    assert!(world.done.is_empty());
    assert_eq!(world.listing(RECEIVER).0.dead_letter_count, 1);
}

#[test]
fn a_sweep_finds_that_a_sender_has_dropped_a_message_and_sends_no_other() {
    let mut world = World::quiet();
    world.refuses = Some(1);
    world.send();
    world.run_for(70_000);
    world.sweep(RECEIVER);
    assert_eq!(world.listing(RECEIVER).1.retry_count, 1, "the message is still pending");
    let late = world.next_batch();
    assert_eq!(world.system::<u64>(SENDER, SystemWork::DropMessages(None)), 1);
    world.refuses = None;
    world.run_for(70_000);
    world.sweep(RECEIVER);
    let by_code = Resolution {
        retries: true,
        code: Some("partly_applied".into()),
        ..Resolution::default()
    };
    let Resolved { count, skipped } = world.system(RECEIVER, SystemWork::Resolve(by_code));
    assert_eq!((count, skipped), (0, 1), "it was dropped on purpose");
    let (listing, details) = world.listing(RECEIVER);
    assert_eq!(&*listing.dead_letters[0].1.code, "partly_applied");
    assert_eq!((details.retry_count, details.dead_calls.len()), (0, 1));
    world.system::<Receipt>(RECEIVER, SystemWork::Deliver(late));
    assert_eq!((world.done.len(), world.check()), (0, Ok(())));
    world.run_for(70_000);
    assert_eq!(world.sweep(RECEIVER), None, "nothing is left to look for");
}

#[test]
fn traps_after_a_long_outage_are_counted_across_sweeps() {
    let mut world = World::quiet();
    world.refuses = Some(1);
    world.send();
    world.run_for(HOUR_MS / 2);
    (world.refuses, world.traps) = (None, true);
    for _ in 0..30 {
        world.run_for(60_000);
        world.sweep(RECEIVER);
    }
    assert_eq!(&*world.listing(RECEIVER).0.dead_letters[0].1.code, "trap");
}

#[test]
fn sweeps_probe_a_changing_sample_of_many_retries_once_a_minute() {
    let mut world = World::quiet();
    world.refuses = Some(0);
    (0..2100).for_each(|sender| world.deliver_large(sender, 0));
    let mut sweep = || {
        world.run_for(60_000);
        let Awake { marks, wait_ms, .. } = world.system(RECEIVER, SystemWork::Wake);
        assert_eq!((marks.len(), wait_ms), (256, Some(60_000)));
        marks
    };
    assert_ne!(sweep(), sweep());
}

#[test]
fn messages_stay_with_their_senders_while_the_retries_are_at_their_limit() {
    let mut world = World::quiet();
    world.refuses = Some(0);
    (0..40).for_each(|sender| world.deliver_large(sender, ARGUMENT_LIMIT));
    assert_eq!(world.listing(RECEIVER).1.retry_count, 32);
    world.refuses = None;
    (0..40).for_each(|sender| world.deliver_large(sender, ARGUMENT_LIMIT));
    assert_eq!((world.done.len(), world.check()), (40, Ok(())));
}

#[test]
fn a_dead_letter_as_large_as_a_response_can_be_retried() {
    let mut world = World::quiet();
    world.refuses = Some(0);
    for _ in 0..70 {
        world.deliver_large(0, 2 * ARGUMENT_LIMIT);
        world.run_for(60_000);
    }
    world.refuses = None;
    assert_eq!(retry_all(&mut world), 1);
    world.run_for(1000);
    assert_eq!(world.done.len(), 1);
}

/// Retries the receiver's dead letters, and returns how many.
fn retry_all(world: &mut World) -> u64 {
    let resolution = Resolution {
        retries: true,
        ..Resolution::default()
    };
    world
        .system::<Resolved>(RECEIVER, SystemWork::Resolve(resolution))
        .count
}
