//! A seeded model of failing deliveries: a sender, a receiver, a relay that it calls, and an account that both charge.
//!
//! Calls are refused, trap, return errors and lose their replies, in outages of seconds to hours. Some turns derive their
//! arguments from the clock. Stored replies expire, and an operator retries all dead letters days later.

mod world;

use self::world::{RECEIVER, SENDER, World};
use crate::api::Code;
use crate::system::rules::{BROKEN, Rule};
use crate::system::{CallState, Resolution, Resolved, SystemWork};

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
        world.system::<Resolved>(RECEIVER, SystemWork::ResolveSome(resolution));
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
    assert_eq!((details.retry_count, details.dead_calls.len()), (0, 1));

    world.refuses = None;
    world.run_for(72 * HOUR_MS);
    let retry = SystemWork::Resolve {
        id: None,
        retries: true,
    };
    assert_eq!(world.system::<u64>(RECEIVER, retry), 1);
    world.run_for(1000);
    assert_eq!((world.done.len(), world.check()), (1, Ok(())));
    assert_eq!(world.listing(RECEIVER), Default::default());
}

#[test]
fn a_bulk_retry_skips_what_is_partly_applied_unless_it_is_forced() {
    let mut world = World::quiet();
    (world.refuses, world.is_noisy) = (Some(1), true);
    world.send();
    world.run_for(1000);
    world.refuses = None;
    let mut retry = |is_forced, code: &str| {
        let resolution = Resolution {
            retries: true,
            is_forced,
            code: Some(code.into()),
            ..Resolution::default()
        };
        let Resolved { count, skipped } = world.system(RECEIVER, SystemWork::ResolveSome(resolution));
        world.run_for(1000);
        (count, skipped, world.done.len())
    };
    assert_eq!(retry(true, "trap"), (0, 0, 0));
    assert_eq!(retry(false, "partly_applied"), (0, 1, 0));
    assert_eq!(retry(true, "partly_applied"), (1, 0, 1));
}

#[test]
fn a_paused_grain_neither_sends_nor_runs_messages_until_it_is_resumed() {
    for grain in [SENDER, RECEIVER] {
        let mut world = World::quiet();
        assert!(!world.system::<bool>(grain, SystemWork::Pause(true)));
        world.send();
        world.run_for(HOUR_MS);
        assert!(world.done.is_empty() && world.listing(grain).1.paused_ms.is_some());
        assert!(world.system::<bool>(grain, SystemWork::Pause(false)));
        world.run_for(20_000);
        assert_eq!(world.done.len(), 1);
    }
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
    world.system::<u64>(
        RECEIVER,
        SystemWork::Resolve {
            id: None,
            retries: true,
        },
    );
    assert_eq!(world.system::<u64>(RECEIVER, SystemWork::DropMessages(None)), 1);
    world.run_for(HOUR_MS);
    assert!(world.done.is_empty());
    assert_eq!(world.listing(RECEIVER).0.dead_letter_count, 1);
}
