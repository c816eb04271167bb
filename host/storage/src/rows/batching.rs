//! Decides which queued rows are written before the tree is used.
//!
//! Of a grain's queued rows only the last is written, so waiting saves most of the work for busy grains. But the next lookup
//! has to write whatever is left. So rows wait longer on a host that serves no lookups.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use granary_core::id::{GrainKey, GrainName, GrainType, Lsn};
use granary_protocol::rows::record::Update;

/// How long background work may leave rows in the queue.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// For this long after a lookup it leaves none.
const LOOKUPS_EXPECTED_FOR: Duration = Duration::from_secs(60);

pub(super) type Queued = (Lsn, GrainName, Update);
/// A grain's updates, oldest first.
pub(super) type GrainUpdates = (GrainName, Vec<(Lsn, Update)>);

/// The durable rows that a use of the tree has to see.
#[derive(Clone, Copy)]
pub(super) enum Needs<'a> {
    All,
    /// All, and more such reads are likely to follow.
    Lookup,
    Grains(&'a GrainType, &'a [GrainKey]),
    /// Background work that is right for any earlier state of the tree.
    Nothing,
}

#[derive(Default)]
pub(super) struct Batching {
    emptied_at: Option<Instant>,
    looked_up_at: Option<Instant>,
}

impl Batching {
    /// Removes the rows that are to be written now.
    pub(super) fn take(
        &mut self,
        now: Instant,
        needs: Needs<'_>,
        queue: &mut Vec<Queued>,
        durable: Lsn,
    ) -> Vec<Queued> {
        let is_within = |at: Option<Instant>, time| at.is_some_and(|at| now - at < time);
        let may_wait = is_within(self.emptied_at, MAX_DELAY) && !is_within(self.looked_up_at, LOOKUPS_EXPECTED_FOR);
        match needs {
            Needs::Nothing if may_wait => return Vec::new(),
            Needs::Grains(kind, keys) if may_wait => {
                let keys: HashSet<_> = keys.iter().collect();
                let is_needed = |grain: &GrainName| grain.kind == *kind && keys.contains(&grain.key);
                return Vec::from_iter(queue.extract_if(.., |(lsn, grain, _)| *lsn <= durable && is_needed(grain)));
            }
            Needs::Lookup => self.looked_up_at = Some(now),
            Needs::All | Needs::Grains(..) | Needs::Nothing => {}
        }
        self.emptied_at = Some(now);
        // Appends wait meanwhile, so only the few rows that stay are moved.
        let mut rest = Vec::with_capacity(queue.len());
        rest.extend(queue.extract_if(.., |(lsn, ..)| *lsn > durable));
        std::mem::replace(queue, rest)
    }
}

/// Groups rows by grain, in the order of the names.
pub(super) fn by_grain(rows: Vec<Queued>) -> Vec<GrainUpdates> {
    let mut grains: HashMap<GrainName, Vec<_>> = HashMap::new();
    for (lsn, grain, update) in rows {
        grains.entry(grain).or_default().push((lsn, update));
    }
    let mut grains = Vec::from_iter(grains);
    grains.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    grains
}

#[cfg(test)]
mod tests {
    use granary_core::id::ModuleHash;

    use super::*;
    use crate::tests::suite::grain;

    /// The positions that are taken of the rows of `a`, `b`, `a` and `a`. The last is not durable.
    fn taken(batching: &mut Batching, now: Instant, needs: Needs<'_>) -> Vec<u64> {
        let update = Update {
            stamp: Default::default(),
            seq: 1,
            chosen: 0,
            module: ModuleHash([0; 32]),
            exists: true,
            content: Default::default(),
            wanted: Vec::new(),
            is_copy: false,
            is_placeholder: false,
        };
        let rows = (1..).zip(["a", "b", "a", "a"]);
        let mut queue = Vec::from_iter(rows.map(|(lsn, key)| (Lsn(lsn), grain(key), update.clone())));
        let taken = Vec::from_iter(batching.take(now, needs, &mut queue, Lsn(3)).iter().map(|it| it.0.0));
        assert!(
            queue
                .iter()
                .map(|it| it.0.0)
                .eq((1..=4).filter(|it| !taken.contains(it)))
        );
        taken
    }

    #[test]
    fn rows_wait_only_briefly_and_while_nobody_needs_them() {
        let (batching, mut now, a) = (&mut Batching::default(), Instant::now(), grain("a"));
        assert_eq!(taken(batching, now, Needs::Nothing), [1, 2, 3], "those of a start");
        assert!(taken(batching, now, Needs::Nothing).is_empty());
        assert_eq!(taken(batching, now, Needs::Grains(&a.kind, &[a.key])), [1, 3]);
        now += MAX_DELAY;
        assert_eq!(taken(batching, now, Needs::Nothing), [1, 2, 3]);
        assert_eq!(taken(batching, now, Needs::Lookup), [1, 2, 3]);
        assert_eq!(taken(batching, now, Needs::Nothing), [1, 2, 3]);
        now += LOOKUPS_EXPECTED_FOR;
        for _ in 0..2 {
            assert_eq!(taken(batching, now, Needs::All), [1, 2, 3]);
            assert!(taken(batching, now, Needs::Nothing).is_empty());
        }
    }
}
