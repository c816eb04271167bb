//! Undoing what no collection has taken, with every method of finding changed pages.

use super::{Grain, PAGE_SIZE, SnapshotConfig, each_method, noise};

impl Grain {
    fn fill(&mut self, pages: std::ops::Range<usize>, byte: u8) {
        self.bytes()[pages.start * PAGE_SIZE..pages.end * PAGE_SIZE].fill(byte);
    }

    /// Returns the pages that were restored.
    fn undo(&mut self) -> Option<Vec<u32>> {
        let mut tracker = self.tracker.take().unwrap();
        let pages = tracker.pages_to_undo(&self.span()).unwrap();
        if let Some(pages) = &pages {
            tracker.restore(pages, self.bytes());
            self.assert_restored();
        }
        self.tracker = Some(tracker);
        pages
    }

    fn keep_all_pages(&mut self) {
        let mut tracker = self.tracker.take().unwrap();
        tracker.keep_all_pages(&self.span()).unwrap();
        self.tracker = Some(tracker);
    }
}

/// Returns how many pages were restored.
fn random_run(config: &SnapshotConfig, mut seed: u64) -> usize {
    let (mut grain, mut restored) = (Grain::new(config, 16), 0);
    for _ in 0..200 {
        for _ in 0..noise(&mut seed, 3) {
            let (page, byte) = (noise(&mut seed, grain.pages), noise(&mut seed, 3) as u8);
            match noise(&mut seed, 4) {
                0 => grain.fill(page..page + 1, byte),
                _ => grain.write(page, noise(&mut seed, PAGE_SIZE), byte),
            }
        }
        match noise(&mut seed, 20) {
            0 => grain.mapping.drop_entries(),
            1 => grain.rest(),
            2 => grain.hand_over(),
            3 => grain.keep_all_pages(),
            4..12 => match grain.undo() {
                Some(pages) => restored += pages.len(),
                None => {
                    grain.reactivate();
                    grain.keep_all_pages();
                }
            },
            _ => {
                grain.collect();
                grain.assert_restored();
            }
        }
    }
    grain.tracker = None;
    assert_eq!(grain.tracking.kept_pages(), 0);
    restored
}

#[test]
fn an_undo_gives_the_memory_that_the_collections_add_up_to() {
    each_method(|config| {
        for (copies, quiet_commits) in [(0, 32), (4, 1), (64, 0), (64, 2), (64, 32)] {
            let config = SnapshotConfig {
                hot_bytes: copies * PAGE_SIZE,
                quiet_commits,
                ..config
            };
            let restored: usize = (0..8).map(|seed| random_run(&config, seed)).sum();
            assert!(restored > 100, "only {restored} pages were restored with {config:?}");
        }
    });
}

#[test]
fn all_pages_are_kept_on_request_until_the_grain_rests() {
    each_method(|config| {
        let mut grain = Grain::new(&config, 16);
        grain.fill(0..16, 1);
        grain.collect();
        grain.reactivate();
        grain.keep_all_pages();
        for _ in 0..2 {
            grain.fill(0..16, 2);
            assert_eq!(grain.undo().unwrap().len(), 16);
            for _ in 0..config.quiet_commits {
                grain.write(9, 0, 2);
                assert_eq!(grain.undo().unwrap(), [9]);
            }
            assert!(grain.tracker.as_ref().unwrap().hot_pages() <= 1);
        }
        grain.rest();
        if grain.is_userfaultfd() {
            assert_eq!(grain.tracking.kept_pages(), 0);
            grain.write(9, 0, 2);
            assert_eq!(grain.undo(), None);
        }
    });
}

#[test]
fn copies_of_cold_pages_leave_room_for_hot_ones() {
    each_method(|config| {
        let hot_bytes = 8 * PAGE_SIZE;
        let mut grain = Grain::new(&SnapshotConfig { hot_bytes, ..config }, 16);
        grain.fill(0..16, 1);
        grain.collect();
        grain.reactivate();
        grain.keep_all_pages();
        assert_eq!(grain.tracking.kept_pages(), if grain.is_userfaultfd() { 4 } else { 16 });
    });
}
