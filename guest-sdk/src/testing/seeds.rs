//! One test, many orders of its calls.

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
    let one = std::env::var("GRANARY_SEED").ok().map(|seed| {
        let number = seed.parse::<u64>();
        number.unwrap_or_else(|_| panic!("invalid GRANARY_SEED `{seed}`: expected an unsigned integer"))
    });
    let run = |seed| {
        // The run before may have left records.
        take_logs();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| test(Host::seeded(seed)))) {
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
