//! Tests of making, applying and merging patches.

use super::*;

/// A small deterministic source of numbers.
fn noise(seed: &mut u64) -> u64 {
    *seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
    *seed >> 33
}

fn scribble(page: &mut Page, seed: &mut u64) {
    for _ in 0..noise(seed) % 20 {
        let from = noise(seed) as usize % PAGE_SIZE;
        let len = noise(seed) as usize % 40;
        page[from..(from + len).min(PAGE_SIZE)].fill(noise(seed) as u8);
    }
}

#[test]
fn applying_changes_gives_the_new_page() {
    let mut seed = 1;
    for _ in 0..500 {
        let mut before = [0; PAGE_SIZE];
        scribble(&mut before, &mut seed);
        let mut after = before;
        scribble(&mut after, &mut seed);
        let mut patches = Patches::new();
        assert_eq!(patches.push_changes(1, &before, &after), before != after);
        let mut memory = [[0; PAGE_SIZE], before].concat();
        Patches::from_bytes(patches.as_bytes())
            .unwrap()
            .apply(&mut memory)
            .unwrap();
        assert!(memory[PAGE_SIZE..] == after);
    }
}

/// The runs that a comparison byte by byte finds.
fn plain_runs(before: &Page, after: &Page) -> Vec<Range<usize>> {
    let mut runs: Vec<Range<usize>> = Vec::new();
    for at in (0..PAGE_SIZE).filter(|at| before[*at] != after[*at]) {
        match runs.last_mut().filter(|run| at - run.end < GAP) {
            Some(run) => run.end = at + 1,
            None => runs.push(at..at + 1),
        }
    }
    runs
}

#[test]
fn runs_are_those_of_a_plain_comparison_also_over_a_patch() {
    let mut seed = 3;
    let mut changed = |mut page: Page| {
        scribble(&mut page, &mut seed);
        for _ in 0..noise(&mut seed) % 4 * 300 {
            page[noise(&mut seed) as usize % PAGE_SIZE] ^= 1 << (noise(&mut seed) % 8);
        }
        page
    };
    let between = |before: &Page, after: &Page| {
        let mut patches = Patches::new();
        patches.push_changes(0, before, after);
        patches
    };
    for round in 0..400 {
        let base = changed([0; PAGE_SIZE]);
        let before = changed(base);
        let after = [base, before, changed(before), changed(base)][round % 4];
        let patches = between(&before, &after);
        let runs = patches.iter().flat_map(|patch| patch.runs());
        assert_eq!(
            Vec::from_iter(runs.map(|(at, run)| at..at + run.len())),
            plain_runs(&before, &after)
        );
        let mut same = Patches::new();
        let new = same.push_over_patch(0, (&base, &between(&base, &before)), &after);
        assert_eq!(
            (same, new),
            (patches, (before != after).then(|| between(&base, &after)))
        );
    }
}

#[test]
fn merging_is_the_same_as_applying_in_order() {
    let mut seed = 2;
    for _ in 0..100 {
        let mut memory = vec![9; 3 * PAGE_SIZE];
        let start = memory.clone();
        let mut merge = PatchMerge::new();
        for _ in 0..5 {
            let index = noise(&mut seed) as usize % 3;
            let mut page: Page = memory[index * PAGE_SIZE..][..PAGE_SIZE].try_into().unwrap();
            let before = page;
            scribble(&mut page, &mut seed);
            let mut patches = Patches::new();
            if noise(&mut seed).is_multiple_of(4) {
                patches.push_whole(index as u32, &page);
            } else {
                patches.push_changes(index as u32, &before, &page);
            }
            patches.apply(&mut memory).unwrap();
            merge.add(&patches);
        }
        let mut merged = start;
        let patches = merge.patches();
        Patches::from_bytes(patches.as_bytes())
            .unwrap()
            .apply(&mut merged)
            .unwrap();
        assert!(merged == memory);
    }
}

#[test]
fn a_small_change_takes_few_bytes() {
    let before = [0; PAGE_SIZE];
    let mut after = before;
    after[1000..1008].copy_from_slice(&7u64.to_le_bytes());
    let mut patches = Patches::new();
    patches.push_changes(3, &before, &after);
    assert_eq!(patches.as_bytes(), [3, 0, 0xe8, 7, 1, 7, 0, 0]);
}

#[test]
fn damaged_bytes_are_an_error_not_a_panic() {
    let mut patches = Patches::new();
    patches.push_whole(0, &[1; PAGE_SIZE]);
    let good = patches.as_bytes();
    for len in 0..good.len() {
        assert_eq!(Patches::from_bytes(&good[..len]).is_ok(), len == 0);
    }
    // A run that leaves its page.
    assert!(Patches::from_bytes(&[0, 0, 0xff, 0x1f, 2, 1, 1, 0, 0]).is_err());
}

#[test]
fn a_page_beyond_the_memory_is_an_error() {
    let mut patches = Patches::new();
    patches.push_whole(1, &[1; PAGE_SIZE]);
    assert!(patches.apply(&mut [0; PAGE_SIZE]).is_err());
}
