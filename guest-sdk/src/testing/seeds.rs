//! One test, run with many orders of its calls, or with many faults too.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread;

use super::{Host, take_logs};

/// Runs a test once per seed, each time on a new [seeded host](Host::seeded) that interleaves concurrent calls and
/// messages according to the seed.
///
/// If the test fails, its seed is printed. `GRANARY_SEED=17 cargo test NAME` then runs only that seed.
///
/// ```
/// # use granary_sdk::prelude::*;
/// # #[derive(Default, Serialize, Deserialize)]
/// # pub struct Counter { value: i64 }
/// # #[grain]
/// # impl Counter {
/// #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
/// #     #[read] pub fn get(&self) -> i64 { self.value }
/// # }
/// granary_sdk::testing::seeds(0..20, |host| {
///     let host = host.with::<Counter>();
///     let add = |n| host.outside().prepare::<Counter>("alice").add(n);
///     let replies = host.outside().all([add(1), add(2), add(3)]);
///     assert!(replies.iter().all(Result::is_ok));
///     assert_eq!(host.grain::<Counter>("alice").get(), Ok(6));
/// });
/// ```
///
/// # Panics
/// If the test panics, or if `GRANARY_SEED` is not an unsigned integer.
pub fn seeds(seeds: impl IntoIterator<Item = u64>, test: impl Fn(Host)) {
    run_each(seeds, |seed| test(Host::seeded(seed)));
}

/// Like [`seeds`], but each seed also chooses faults that a real cluster has: hosts crash during and between turns,
/// replies get lost, messages arrive twice, and [`Host::respond`] gets a request twice.
///
/// The test's own calls get an idempotency key and are retried, as those of a client library are. So a correct grain
/// gives the same results as without faults. One that is not, such as one whose retry passes other arguments to its
/// callees, fails the test for some seed. That seed is printed, with the run's last turns and faults.
///
/// A request to a handler has no key, and is sent again if a crash has undone its turn. Each crash moves the clock by
/// a millisecond.
///
/// ```
/// # use granary_sdk::prelude::*;
/// # #[derive(Default, Serialize, Deserialize)]
/// # pub struct Counter { value: i64 }
/// # #[grain]
/// # impl Counter {
/// #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
/// # }
/// granary_sdk::testing::simulate(0..20, |host| {
///     let host = host.with::<Counter>();
///     host.outside().send::<Counter>("alice").add(1).unwrap();
///     host.settle();
///     assert_eq!(host.grain::<Counter>("alice").add(2), Ok(3));
/// });
/// ```
///
/// No host crashes during a task's step, because a native future cannot be rolled back, or with a `volatile` grain.
///
/// # Panics
/// As [`seeds`].
pub fn simulate(seeds: impl IntoIterator<Item = u64>, test: impl Fn(Host)) {
    run_each(seeds, |seed| test(Host::of(Some(seed), true)));
}

fn run_each(seeds: impl IntoIterator<Item = u64>, test: impl Fn(u64)) {
    let one = std::env::var("GRANARY_SEED").ok().map(|seed| {
        let number = seed.parse::<u64>();
        number.unwrap_or_else(|_| panic!("invalid GRANARY_SEED `{seed}`: expected an unsigned integer"))
    });
    let run = |seed| {
        // The run before may have left records.
        take_logs();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| test(seed))) {
            let name = thread::current().name().unwrap_or_default().to_owned();
            eprintln!("\nFailed with seed {seed}. To reproduce: GRANARY_SEED={seed} cargo test {name}");
            resume_unwind(panic);
        }
    };
    match one {
        Some(seed) => run(seed),
        None => seeds.into_iter().for_each(run),
    }
}
