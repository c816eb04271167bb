//! A seeded model of lookups, the change feed and unique values, with the real records, quorums, pages and claims.
//!
//! Replicas accept, miss and copy the commits of competing activations, while slots change hands, hosts come and go, and
//! deploys add indexes. An oracle that knows which commits are chosen checks every page and every unique value.
//! [`cases`] has the interleavings that are too rare for that.
//!
//! `GRANARY_SEED` runs a single seed, and `GRANARY_SOAK` a hundred times as many as usual.

mod activations;
mod cases;
mod history;
mod hosts;
mod lookups;
mod plans;
mod rounds;
mod store;
mod turns;
mod world;

use self::history::{Version, unique_values};
use self::lookups::Consumer;
use self::plans::{GRAINS, plan};
use self::world::{Event, World};
use super::rules::{BROKEN, Rule};

/// The seeds within which a broken rule has to be found.
const SEARCH: u64 = 5000;

/// What a run spends its steps on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Focus {
    Lookups,
    Feed,
    Claims,
}

fn weights(focus: Focus) -> Vec<(Event, usize)> {
    // In the order of `Focus`.
    let table = [
        (Event::Replicate, [30, 40, 50]),
        (Event::ContinueTurn, [10, 4, 100]),
        (Event::Learn, [6, 12, 4]),
        (Event::Install, [30, 60, 16]),
        (Event::Sweep, [1, 2, 1]),
        (Event::Write, [8, 3, 1]),
        (Event::Claim, [1, 1, 20]),
        (Event::Activate, [2, 2, 3]),
        (Event::Delete, [2, 2, 1]),
        (Event::FailTurn, [1, 1, 1]),
        (Event::Evict, [1, 1, 1]),
        (Event::Repair, [1, 1, 1]),
        (Event::Forget, [2, 4, 1]),
        (Event::Purge, [1, 1, 1]),
        (Event::Outage, [1, 1, 1]),
        (Event::Lag, [2, 2, 1]),
        (Event::Reconfigure, [1, 3, 1]),
        (Event::Deploy, [2, 1, 0]),
    ];
    table.map(|(event, weights)| (event, weights[focus as usize])).into()
}

/// Returns how much was checked, or the violations.
fn run(seed: u64, focus: Focus) -> Result<usize, Vec<String>> {
    let (mut world, mut consumer) = (World::new(seed, plan(seed), &weights(focus)), Consumer::default());
    world.run(100);
    // A consumer that is away for long finds hosts gone and deletions purged.
    let away = *world.rng.choose(&[10, 100, 1000]).unwrap();
    for _ in 0..40 {
        match focus {
            Focus::Lookups if world.chance(4) => _ = world.settle(),
            Focus::Lookups => world.look_up(),
            Focus::Feed if world.chance(8) => world.run(away),
            Focus::Feed => _ = consumer.poll(&mut world),
            Focus::Claims => world.run(60),
        }
    }
    world.calm_down();
    if focus == Focus::Feed {
        consumer.catch_up(&mut world);
    }
    // A read decides the commits that are still in doubt.
    if !(0..GRAINS).all(|grain| (0..50).any(|_| world.read(grain).is_some())) {
        world.history.violations.push("stuck: a grain cannot be read".into());
    }
    let chosen = |id: &usize| world.history.is_chosen(*id) && !world.history.versions[*id].unique_values().is_empty();
    let count = match focus {
        Focus::Lookups => world.history.due,
        Focus::Feed => consumer.table.len(),
        Focus::Claims => (0..world.history.versions.len()).filter(chosen).count(),
    };
    let violations = world.history.violations;
    if violations.is_empty() {
        Ok(count)
    } else {
        Err(violations)
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "only a test reads the environment, to choose its seeds"
)]
fn seeds(count: u64) -> std::ops::Range<u64> {
    match (std::env::var("GRANARY_SEED"), std::env::var("GRANARY_SOAK")) {
        (Ok(seed), _) => seed
            .parse()
            .map(|seed| seed..seed + 1)
            .expect("GRANARY_SEED is a whole number"),
        (_, Ok(_)) => 0..100 * count,
        _ => 0..count,
    }
}

/// `least` is how much a run has to check on average, so that a model in which nothing happens does not pass.
fn check(focus: Focus, count: u64, least: usize) {
    let run = |seed| run(seed, focus).unwrap_or_else(|found| panic!("GRANARY_SEED={seed}: {found:#?}"));
    let counts = Vec::from_iter(seeds(count).map(run));
    let checked: usize = counts.iter().sum();
    assert!(
        counts.len() == 1 || checked >= least * counts.len(),
        "only {checked} checks"
    );
}

#[test]
fn a_complete_page_has_every_acknowledged_row_and_only_chosen_ones() {
    check(Focus::Lookups, 1500, 5);
}

#[test]
fn a_consumer_of_the_feed_ends_with_the_chosen_rows() {
    check(Focus::Feed, 800, 1);
}

#[test]
fn no_two_grains_ever_have_the_same_unique_value() {
    check(Focus::Claims, 1200, 4);
}

#[test]
fn a_turn_loses_a_free_value_only_to_a_rival_that_gets_it() {
    let json = |values: &str| format!(r#"{{"x":0,"y":0,"u":{values}}}"#);
    for seed in seeds(200) {
        let mut world = World::new(seed, plan(seed), &[(Event::Replicate, 1), (Event::ContinueTurn, 2)]);
        let rows = [(); GRAINS].map(|()| json(world.rng.choose(&["[0]", "[0,1]", "[1,2]", "[0,2]"]).unwrap()));
        for (grain, json) in rows.iter().enumerate() {
            world.activate(grain);
            world.begin_turn(world.last_ballot, 1, json, false);
            world.pause();
        }
        let has_ended = (0..500).any(|_| {
            world.run(20);
            world.activations.values().all(|it| it.is_idle() && it.is_durable())
        });
        assert!(has_ended, "GRANARY_SEED={seed}: turns wait for each other");
        assert_eq!(world.history.violations, [""; 0], "GRANARY_SEED={seed}");
        let chosen = (0..GRAINS).filter_map(|grain| world.history.last_chosen(grain));
        let taken = Vec::from_iter(chosen.flat_map(Version::unique_values));
        for json in rows {
            let is_taken = unique_values(&json).iter().any(|value| taken.contains(value));
            assert!(is_taken, "GRANARY_SEED={seed}: nobody has got a value of {json}");
        }
    }
}

fn assert_found(focus: Focus, rule: Rule, expected: &str) {
    BROKEN.set(Some(rule));
    let finds = |seed: &u64| run(*seed, focus).is_err_and(|all| all.iter().any(|it| it.starts_with(expected)));
    let seed = (0..SEARCH).find(finds).expect("the model has not noticed");
    BROKEN.set(None);
    assert_eq!(run(seed, focus).err(), None, "GRANARY_SEED={seed} fails anyway");
}

macro_rules! mutations {
    ($($name:ident: $rule:ident, $focus:ident, $expected:literal;)*) => {$(
        #[test]
        fn $name() {
            assert_found(Focus::$focus, Rule::$rule, $expected);
        }
    )*};
}

mutations! {
    taking_the_newest_head_of_a_quorum_is_found: Quorum, Lookups, "phantom";
    ignoring_ballots_is_found: SameBallot, Lookups, "phantom";
    keeping_no_candidates_is_found: Candidates, Lookups, "missed";
    continuing_from_the_last_row_is_found: Bound, Lookups, "missed";
    counting_a_replica_during_its_takeover_is_found: Serving, Lookups, "phantom";
    counting_an_outranked_copy_as_a_vote_is_found: Provisional, Lookups, "lost";
    counting_a_provisional_replica_is_found: ReportProvisional, Lookups, "phantom";
    passing_after_having_yielded_is_found: Rounds, Claims, "duplicate";
    ignoring_a_running_turn_is_found: RunningTurn, Claims, "duplicate";
    looking_before_the_announcement_is_durable_is_found: DurableAnnouncement, Claims, "duplicate";
}
