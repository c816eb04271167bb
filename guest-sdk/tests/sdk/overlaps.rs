//! Calls that overlap in the test host: orders by seed, mailboxes, deadlocks.

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use granary_sdk::log::Level;
use granary_sdk::prelude::*;
use granary_sdk::testing::{Host, seeds, take_logs};

/// A number of pieces, and two ways to move some elsewhere.
#[derive(Default, Serialize, Deserialize)]
pub struct Stock {
    pieces: i64,
}

#[grain]
impl Stock {
    #[non_atomic]
    pub fn visit(&mut self, ctx: &Context, other: String) -> Result<(), CallError> {
        ctx.grain::<Stock>(other).stay()
    }

    #[non_atomic]
    pub fn stay(&mut self) {}

    pub fn put(&mut self, pieces: i64) -> i64 {
        self.pieces += pieces;
        self.pieces
    }

    #[read]
    pub fn pieces(&self) -> i64 {
        self.pieces
    }

    pub fn set(&mut self, pieces: i64) {
        self.pieces = pieces;
    }

    /// Reads what the other one has, and writes it back with more: another call may have come between.
    #[non_atomic]
    pub fn move_carelessly(&mut self, ctx: &Context, to: String, pieces: i64) -> Result<(), CallError> {
        let there = ctx.grain::<Stock>(&to);
        let has = there.pieces()?;
        there.set(has + pieces)?;
        self.pieces -= pieces;
        Ok(())
    }

    pub fn move_to(&mut self, ctx: &Context, to: String, pieces: i64) -> Result<(), CallError> {
        ctx.grain::<Stock>(&to).put(pieces)?;
        self.pieces -= pieces;
        Ok(())
    }

    /// Moves a piece to each.
    pub fn spread(&mut self, ctx: &Context, to: Vec<String>) -> Result<(), CallError> {
        for reply in ctx.all(
            to.iter()
                .map(|key| ctx.prepare::<Stock>(key).put(1))
                .collect::<Vec<_>>(),
        ) {
            self.pieces -= 1;
            reply?;
        }
        Ok(())
    }

    /// Non-atomic, so that no conflict runs it again.
    #[non_atomic]
    pub fn log(&mut self, ctx: &Context) -> Result<(), CallError> {
        log::info!("{} begins", ctx.key());
        ctx.grain::<Stock>("shared").put(1)?;
        log::info!("{} ends", ctx.key());
        Ok(())
    }

    pub fn fall(&mut self, ctx: &Context) -> Result<(), CallError> {
        ctx.grain::<Stock>("shared").put(1)?;
        self.pieces = 99;
        panic!("the shelf of {} fell", ctx.key());
    }
}

type Moves = fn(<Stock as Grain>::Calls, String) -> Call<()>;

/// What two shops and a store have after two moves at the same time.
fn pieces_after(host: Host, moves: Moves) -> i64 {
    let host = host.with::<Stock>();
    let ctx = host.outside();
    let replies = ctx.all(["a", "b"].map(|shop| moves(ctx.prepare::<Stock>(shop), "store".into())));
    assert_eq!(replies, [Ok(()), Ok(())]);
    ["a", "b", "store"]
        .map(|key| host.state(key, |stock: &Stock| stock.pieces).unwrap_or(0))
        .iter()
        .sum()
}

#[test]
fn a_seed_finds_a_lost_update() {
    let careless: Moves = |shop, to| shop.move_carelessly(to, 5);
    assert_eq!(pieces_after(Host::new(), careless), 0, "in order nobody notices");
    let sums: BTreeSet<i64> = (0..50).map(|seed| pieces_after(Host::seeded(seed), careless)).collect();
    assert_eq!(sums, BTreeSet::from([-5, 0]));
    seeds(0..200, |host| {
        assert_eq!(pieces_after(host, |shop, to| shop.move_to(to, 5)), 0);
    });
}

/// The records of three calls that overlap.
fn run(seed: u64) -> Vec<(Level, String)> {
    let host = Host::seeded(seed).with::<Stock>();
    let ctx = host.outside();
    let replies = ctx.all(["a", "b", "c"].map(|key| ctx.prepare::<Stock>(key).log()));
    assert!(replies.iter().all(Result::is_ok));
    take_logs()
}

#[test]
fn the_same_seed_is_the_same_run() {
    let runs: BTreeSet<_> = (0..100).map(|seed| (seed, run(seed))).collect();
    for (seed, records) in &runs {
        assert_eq!(&run(*seed), records);
    }
    let orders: BTreeSet<_> = runs.into_iter().map(|(_, records)| records).collect();
    // Three chains of two steps each have 6! / (2! 2! 2!) orders.
    assert!(orders.len() > 50, "{} orders", orders.len());
    assert!(orders.len() <= 90, "{} orders", orders.len());
}

#[test]
fn two_non_atomic_calls_that_wait_for_each_other_end_with_a_deadlock_for_one() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..50 {
        let host = Host::seeded(seed).with::<Stock>();
        let ctx = host.outside();
        let [there, back] = ctx.all([("a", "b"), ("b", "a")].map(|(from, to)| {
            let shop = ctx.prepare::<Stock>(from);
            shop.visit(to.to_owned())
        }));
        let code = |reply: Result<(), CallError>| reply.err().map(|failure| failure.code().to_owned());
        outcomes.insert((code(there), code(back)));
    }
    let deadlock = Some("deadlock".to_owned());
    let all = [(None, None), (None, deadlock.clone()), (deadlock, None)];
    assert_eq!(outcomes, BTreeSet::from(all));
}

#[test]
fn a_grain_that_waits_for_calls_at_the_same_time_is_called_by_none_of_them() {
    for host in [Host::new(), Host::seeded(1)] {
        let host = host.with::<Stock>();
        let to = ["b", "a", "c"].map(str::to_owned).to_vec();
        assert_eq!(host.grain::<Stock>("a").spread(to).unwrap_err().code(), "deadlock");
        assert_eq!(host.grain::<Stock>("b").pieces(), Ok(0));
        assert_eq!(host.grain::<Stock>("c").pieces(), Ok(0));
    }
}

#[test]
fn a_panic_among_calls_that_overlap_leaves_no_trace() {
    seeds(0..20, |host| {
        let host = host.with::<Stock>();
        let ctx = host.outside();
        let on = |key: &str| ctx.prepare::<Stock>(key);
        let [fell, put, _] = ctx.all([
            on("a").fall().untyped(),
            on("a").put(1).untyped(),
            on("b").fall().untyped(),
        ]);
        assert_eq!(fell.unwrap_err().to_string(), "trap: the shelf of a fell");
        assert_eq!(put.unwrap(), 1);
        assert_eq!(host.state("a", |stock: &Stock| stock.pieces), Some(1));
        assert_eq!(host.grain::<Stock>("shared").pieces(), Ok(0));
    });
}

#[test]
fn thousands_of_grains_are_called_at_the_same_time() {
    let host = Host::seeded(1).with::<Stock>();
    let ctx = host.outside();
    let calls: Vec<_> = (0..5000)
        .map(|n| ctx.prepare::<Stock>(format!("k{n}")).put(n))
        .collect();
    let replies: Vec<i64> = ctx.all(calls).into_iter().map(Result::unwrap).collect();
    assert!(replies.into_iter().eq(0..5000));
    // All of these wait for one grain, each with a turn of its own.
    let calls: Vec<_> = (0..300)
        .map(|n| ctx.prepare::<Stock>(format!("k{n}")).move_to("store".into(), 1))
        .collect();
    assert!(ctx.all(calls).iter().all(Result::is_ok));
    assert_eq!(host.grain::<Stock>("store").pieces(), Ok(300));
}

#[test]
fn a_failed_seed_fails_the_test() {
    let failed = catch_unwind(|| seeds(0..10, |host| assert!(host.choose(1) > 0, "a zero")));
    assert_eq!(*failed.unwrap_err().downcast::<&str>().unwrap(), "a zero");
}
