//! Walks that seek past empty ranges: their results against a plain scan, and their cost in virtual time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use fjall::Slice;
use granary_core::rng::Rng;

use crate::rows::empty_ranges::{EmptyRanges, Epoch};
use crate::rows::tree::{Tree, TreeError, View};
use crate::rows::walk::Snapshot;

/// Odd values stand for records that are no entries.
fn decode(value: &[u8]) -> Result<Option<u8>, TreeError> {
    Ok(Some(value[0]).filter(|value| value % 2 == 0))
}

fn page(snapshot: &impl Snapshot, range: Range<Vec<u8>>, is_descending: bool, limit: usize) -> Vec<(Vec<u8>, u8)> {
    let mut found = Vec::new();
    let is_all = snapshot.walk(range, is_descending, decode, |key, value| {
        found.push((key.to_vec(), value));
        Ok(found.len() < limit)
    });
    assert_eq!(is_all.unwrap(), found.len() < limit);
    found
}

/// A real snapshot with a clock that makes random steps slow, and that may commit a batch in the middle of a walk.
struct Erratic<'a> {
    view: View,
    tree: &'a Tree,
    rng: &'a RefCell<Rng>,
    now: Cell<Instant>,
    seeks: &'a Cell<u32>,
}

/// Few and short, so that many are neighbours, and the ends of ranges are often keys.
fn random_key(rng: &mut Rng) -> Vec<u8> {
    let length = rng.draw() % 4;
    Vec::from_iter([9].into_iter().chain((0..length).map(|_| (rng.draw() % 4) as u8)))
}

fn write_some(tree: &Tree, rng: &mut Rng, removed_percent: u64) {
    let changes = BTreeMap::from_iter((0..rng.draw() % 6).map(|_| (random_key(rng), rng.draw())));
    let mut batch = tree.batch();
    for (key, draw) in changes {
        match draw % 100 < removed_percent {
            true => batch.remove(key),
            false => batch.put(key, &((draw >> 32) as u8)).unwrap(),
        }
    }
    batch.commit().unwrap();
}

impl Snapshot for Erratic<'_> {
    fn value(&self, key: &[u8]) -> Result<Option<Slice>, TreeError> {
        self.seeks.set(self.seeks.get() + 1);
        self.view.value(key)
    }

    fn step_through(
        &self,
        range: Range<Vec<u8>>,
        is_descending: bool,
        visit: impl FnMut(&[u8], &[u8]) -> Result<bool, TreeError>,
    ) -> Result<bool, TreeError> {
        self.view.step_through(range, is_descending, visit)
    }

    fn empty_ranges(&self) -> (&EmptyRanges, &Epoch) {
        self.view.empty_ranges()
    }

    fn now(&self) -> Instant {
        let rng = &mut *self.rng.borrow_mut();
        if rng.draw().is_multiple_of(40) {
            write_some(self.tree, rng, 50);
        }
        let micros = [0, 0, 0, 0, 0, 15, 40, 60_000][rng.draw() as usize % 8];
        self.now.set(self.now.get() + Duration::from_micros(micros));
        self.now.get()
    }
}

#[test]
fn a_walk_finds_what_a_plain_scan_of_its_snapshot_finds() {
    let first = std::env::var("GRANARY_SEED").map_or(0, |seed| seed.parse::<u64>().unwrap());
    for seed in (0..4).map(|n| first.wrapping_add(n)) {
        let (tree, rng, seeks) = (
            Tree::create(None, 1).unwrap(),
            RefCell::new(Rng::new(seed)),
            Cell::new(0),
        );
        let (draw, mut open) = (|bound: usize| rng.borrow_mut().draw() as usize % bound, Vec::new());
        for round in 0..600 {
            write_some(&tree, &mut rng.borrow_mut(), [20, 90][round / 100 % 2]);
            open.retain(|_| draw(3) > 0);
            open.push(Erratic {
                view: tree.view(),
                tree: &tree,
                rng: &rng,
                now: Cell::new(Instant::now()),
                seeks: &seeks,
            });
            let snapshot = &open[draw(open.len())];
            let ends = [(); 2].map(|()| random_key(&mut rng.borrow_mut()));
            let range = if draw(3) == 0 {
                vec![9]..vec![10]
            } else {
                ends[0].clone()..ends[1].clone()
            };
            let (is_descending, limit, mut expected) = (draw(2) == 0, 1 + draw(20), Vec::new());
            let plain = snapshot.view.scan(range.clone(), is_descending, |key, value| {
                expected.extend(decode(value)?.map(|value| (key.to_vec(), value)));
                Ok(expected.len() < limit)
            });
            plain.unwrap();
            let found = page(snapshot, range, is_descending, limit);
            assert_eq!(found, expected, "seed {seed}, round {round}");
        }
        assert!(seeks.get() > 100, "seed {seed}: hardly a walk has met a known range");
    }
}

/// A tree that never compacts. Each version of a key, and each tombstone, takes 200 ns to step over.
struct Uncompacted {
    /// The newest value, and the number of versions.
    keys: BTreeMap<Vec<u8>, (Option<u8>, u32)>,
    ranges: EmptyRanges,
    epoch: Epoch,
    now: Cell<Instant>,
}

impl Uncompacted {
    fn new() -> Uncompacted {
        Uncompacted {
            keys: BTreeMap::new(),
            ranges: EmptyRanges::default(),
            epoch: Epoch::default(),
            now: Cell::new(Instant::now()),
        }
    }

    fn write(&mut self, number: u32, value: Option<u8>) {
        let key = number.to_be_bytes().to_vec();
        self.ranges.insert(Vec::from_iter(value.map(|_| key.clone().into())));
        let (newest, versions) = self.keys.entry(key).or_default();
        (*newest, *versions) = (value, *versions + 1);
        self.epoch = self.ranges.epoch();
    }

    fn spend(&self, nanos: u32) {
        self.now.set(self.now.get() + Duration::from_nanos(nanos.into()));
    }

    fn cost_of_page(&self, is_descending: bool) -> Duration {
        let began = self.now.get();
        assert_eq!(page(self, vec![]..vec![0xff; 5], is_descending, 10).len(), 10);
        self.now.get() - began
    }
}

impl Snapshot for Uncompacted {
    fn value(&self, key: &[u8]) -> Result<Option<Slice>, TreeError> {
        self.spend(1000);
        Ok(self.keys.get(key).and_then(|it| it.0).map(|value| vec![value].into()))
    }

    fn step_through(
        &self,
        range: Range<Vec<u8>>,
        is_descending: bool,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool, TreeError>,
    ) -> Result<bool, TreeError> {
        self.spend(5000);
        let mut all = self.keys.range(range);
        while let Some((key, (value, versions))) = if is_descending { all.next_back() } else { all.next() } {
            self.spend(200 * versions);
            if value.is_some_and(|value| !visit(key, &[value]).unwrap()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn empty_ranges(&self) -> (&EmptyRanges, &Epoch) {
        (&self.ranges, &self.epoch)
    }

    fn now(&self) -> Instant {
        self.now.get()
    }
}

#[test]
fn the_first_page_of_a_queue_costs_the_same_after_any_number_of_moves() {
    // Odd values are what deleted grains leave in the primary index.
    for (is_descending, removed) in [(false, None), (true, None), (false, Some(1)), (true, Some(1))] {
        let (mut tree, place) = (Uncompacted::new(), |n| if is_descending { u32::MAX - n } else { n });
        (0..20).for_each(|n| tree.write(place(2 * n), Some(0)));
        let at_first = tree.cost_of_page(is_descending);
        for n in 0..3000 {
            tree.write(place(2 * n), removed);
            tree.write(place(2 * (n + 20)), Some(0));
            // An urgent job comes and goes among the tombstones.
            if n % 100 == 99 {
                tree.write(place(n), Some(0));
                tree.cost_of_page(is_descending);
                tree.write(place(n), removed);
            }
            let cost = tree.cost_of_page(is_descending);
            assert!(n < 500 || cost < 5 * at_first, "{cost:?} after {n} moves");
        }
        assert!(tree.cost_of_page(is_descending) < 2 * at_first);
    }
}

#[test]
fn only_one_page_pays_for_the_old_versions_of_its_rows() {
    for is_descending in [false, true] {
        let mut tree = Uncompacted::new();
        (0..10).for_each(|n| tree.write(n, Some(0)));
        let at_first = tree.cost_of_page(is_descending);
        (0..3000).for_each(|_| tree.write(5, Some(0)));
        assert!(tree.cost_of_page(is_descending) > 50 * at_first);
        tree.write(5, Some(2));
        assert!(tree.cost_of_page(is_descending) < 3 * at_first);
    }
}
