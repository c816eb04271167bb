//! Grains that share instances: none sees another, and each keeps its own state.

use std::sync::Arc;

use super::guest::{Guest, add, call, engine, trackings};
use crate::pool::model;
use crate::{Module, Parked, Pool, Undo};

/// With the argument `?`, returns how many bytes 0xa7 the whole memory has, its length in pages and a global. Otherwise
/// leaves such bytes in its dead stack, its data, its heap and the global, after growing by the argument.
const SCANNER: &str = "
    (if (i32.ne (i32.load8_u (local.get $ap)) (i32.const 63)) (then
      (drop (memory.grow (i32.load8_u (local.get $ap))))
      (memory.fill (i32.const 100) (i32.const 0xa7) (i32.const 65000))
      (i32.store8 (i32.const 66100) (i32.const 0xa7))
      (i32.store8 (i32.sub (i32.mul (memory.size) (i32.const 65536)) (i32.const 1)) (i32.const 0xa7))
      (global.set $mark (i32.const 0xa7))
      (return (call $ok (i32.const 0) (i32.const 0)))))
    (i32.store (i32.const 66020) (memory.size))
    (drop (memory.grow (i32.const 4)))
    (loop $bytes
      (local.set $n (i32.add (local.get $n) (i32.eq (i32.load8_u (local.get $i)) (i32.const 0xa7))))
      (local.set $i (i32.add (local.get $i) (i32.const 1)))
      (br_if $bytes (i32.lt_u (local.get $i) (i32.mul (memory.size) (i32.const 65536)))))
    (i32.store (i32.const 66016) (local.get $n))
    (i32.store (i32.const 66024) (global.get $mark))
    (call $ok (i32.const 66016) (i32.const 12))";

/// Runs one committed turn of a new grain, and parks it.
fn parked_after(pool: &Pool, module: &Arc<Module>, args: &[u8]) -> Parked {
    let (mut instance, mut occupant) = pool.start(module, &[]).unwrap();
    call(&mut instance, args).unwrap();
    occupant.take_delta(&mut instance).unwrap();
    let parked = occupant.park(&mut instance).unwrap().expect("a small grain");
    pool.release(instance, occupant);
    parked
}

#[test]
fn random_turns_of_grains_that_share_instances_match_plain_arrays() {
    let first = std::env::var("GRANARY_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut reused, mut undone) = (0, 0);
    for seed in first..first + 24_u64 {
        eprintln!("seed {seed}");
        let mut bytes = [0; 8 * 120];
        let mut hasher = blake3::Hasher::new();
        hasher.update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
        let coverage = model::run(&bytes);
        reused += coverage.reused;
        undone += coverage.undone;
    }
    assert!(reused > 1_000, "only {reused} turns had a used instance");
    assert!(undone > 500, "only {undone} turns were undone in place");
}

#[test]
fn a_trap_is_undone_in_place_but_growth_and_other_failures_are_not() {
    // Counts its calls in the memory and in a global, and then fails as its argument says.
    let failing = "
        (i32.store8 (i32.const 66016) (i32.add (i32.load8_u (i32.const 66016)) (i32.const 1)))
        (global.set $calls (i32.add (global.get $calls) (i32.const 1)))
        (i32.store8 (i32.const 66017) (global.get $calls))
        (local.set $n (i32.load8_u (local.get $ap)))
        (if (i32.eq (local.get $n) (i32.const 1)) (then unreachable))
        (if (i32.eq (local.get $n) (i32.const 2)) (then (i32.store (i32.const -8) (i32.const 1))))
        (if (i32.eq (local.get $n) (i32.const 3)) (then (drop (memory.grow (i32.const 1))) unreachable))
        (if (i32.eq (local.get $n) (i32.const 4)) (then (call $recurse)))
        (if (i32.eq (local.get $n) (i32.const 5)) (then (return (i32.const -8))))
        (call $ok (i32.const 66016) (i32.const 2))";
    let engine = engine();
    let guest = Guest {
        extra: "(global $calls (mut i32) (i32.const 0)) (func $recurse (call $recurse))",
        ..Guest::calling(failing)
    };
    let module = guest.compile(&engine);
    for tracking in trackings(&engine) {
        let pool = Pool::new(&engine, &tracking);
        for last in 3..=5 {
            let (mut instance, mut occupant) = pool.unpark(&module, parked_after(&pool, &module, &[0])).unwrap();
            for trap in [1, 2].repeat(50) {
                call(&mut instance, &[trap]).unwrap_err();
                assert_eq!(occupant.undo(&mut instance).unwrap(), Undo::Restored);
                assert_eq!(call(&mut instance, &[0]).unwrap(), [2, 2]);
            }
            call(&mut instance, &[last]).unwrap_err();
            assert_eq!(occupant.undo(&mut instance).unwrap(), Undo::NeedsNewInstance, "{last}");
        }
    }
}

#[test]
fn a_guest_that_scans_its_whole_memory_finds_nothing_of_the_grain_before() {
    let engine = engine();
    let guest = Guest {
        extra: "(global $mark (mut i32) (i32.const 5)) (data (i32.const 66100) \"{}\")",
        ..Guest::calling(SCANNER)
    };
    let module = guest.compile(&engine);
    let scan = |instance: &mut _| -> Vec<u32> {
        let words = call(instance, b"?").unwrap();
        words
            .as_chunks()
            .0
            .iter()
            .map(|word| u32::from_le_bytes(*word))
            .collect()
    };
    for tracking in trackings(&engine) {
        // Four instances of other lengths make the pool resize one.
        for growths in [&[0][..], &[1, 2, 3, 4]] {
            let pool = Pool::new(&engine, &tracking);
            let mut parked: Vec<_> = growths
                .iter()
                .map(|pages| parked_after(&pool, &module, &[*pages]))
                .collect();
            let (mut next, _) = pool.start(&module, &[]).unwrap();
            assert_eq!(engine.slab().taken(), growths.len(), "it has a used instance's slot");
            assert_eq!(scan(&mut next), [0, 2, 5]);
            let (mut owner, _) = pool.unpark(&module, parked.remove(0)).unwrap();
            assert_eq!(scan(&mut owner), [2, 2 + u32::from(growths[0]), 0xa7]);
        }
    }
}

#[test]
fn many_grains_take_one_slot_and_unused_instances_are_dropped() {
    let engine = engine();
    let module = Guest::default().compile(&engine);
    for tracking in trackings(&engine) {
        let pool = Pool::new(&engine, &tracking);
        let parked: Vec<_> = (40..240).map(|n| parked_after(&pool, &module, &[n])).collect();
        assert_eq!(engine.slab().taken(), 1);
        assert!(parked[0].heap_bytes() < 300, "{} bytes", parked[0].heap_bytes());
        let running: Vec<_> = parked
            .into_iter()
            .take(10)
            .map(|one| pool.unpark(&module, one).unwrap())
            .collect();
        for (n, (mut instance, mut occupant)) in (40..).zip(running) {
            assert_eq!(add(&mut instance, 1), n + 1);
            occupant.park(&mut instance).unwrap().unwrap();
            pool.release(instance, occupant);
        }
        assert_eq!((pool.vacant(), engine.slab().taken()), (10, 10));
        (0..4).for_each(|_| pool.age());
        assert_eq!((pool.vacant(), engine.slab().taken()), (1, 1));
        (0..300).for_each(|_| pool.age());
        assert_eq!((pool.vacant(), engine.slab().taken()), (0, 0));
    }
}

#[test]
fn a_large_grain_keeps_its_instance_and_is_parked_at_rest_only_if_that_saves_memory() {
    // Writes `args[0]` bytes into each of 100 pages.
    let scatter = "
        (drop (memory.grow (i32.const 7)))
        (loop $pages
          (memory.fill (i32.add (i32.const 131072) (i32.mul (local.get $i) (i32.const 4096))) (i32.const 1)
            (i32.mul (i32.load8_u (local.get $ap)) (i32.const 16)))
          (local.set $i (i32.add (local.get $i) (i32.const 1)))
          (br_if $pages (i32.lt_u (local.get $i) (i32.const 100))))
        (call $ok (i32.const 0) (i32.const 0))";
    let engine = engine();
    let module = Guest::calling(scatter).compile(&engine);
    for tracking in trackings(&engine) {
        let pool = Pool::new(&engine, &tracking);
        for (density, is_parked) in [(1, true), (255, false)] {
            let (mut instance, mut occupant) = pool.start(&module, &[]).unwrap();
            call(&mut instance, &[density]).unwrap();
            occupant.take_delta(&mut instance).unwrap();
            assert!(occupant.park(&mut instance).unwrap().is_none());
            assert_eq!(occupant.rest(&mut instance).unwrap().is_some(), is_parked);
            pool.release(instance, occupant);
            assert_eq!(pool.vacant(), 0, "an instance that has rested is never shared");
        }
    }
}
