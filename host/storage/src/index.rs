//! The index of commits that are in the log only.
//!
//! Every append passes through here, so the map is cut into shards by a hash of the grain's name. A shard's lock is
//! held for one look-up and one push, and two grains seldom share one. Within a shard grains are found by hash. Once a
//! listing has asked, their names are also kept in order, as it merges them with the ordered snapshot store.
//!
//! Each log segment has a list of the grains whose *oldest* indexed commit is in it: a checkpoint writes them before it
//! frees the segment. A grain may stay on an earlier list, too, and is then written once more than needed.
//!
//! **Not here:** bodies of commits: the log has them.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::BuildHasher;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use foldhash::fast::RandomState;
use granary_core::commit::{Head, NOTHING};
use granary_core::id::{GrainKey, GrainName, GrainType, Lsn, ModuleHash, Seq};
use granary_core::system::Agenda;

use super::StoredHead;
use super::log::{Incarnation, Position};

/// More shards than a large machine has cores.
const SHARDS: usize = 64;
/// How many grains of a shard a listing takes at least.
const SHARE_LEAST: usize = 8;

/// A commit in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) seq: Seq,
    pub(crate) position: Position,
    /// Whether the commit deletes the grain: then earlier ones don't matter.
    pub(crate) deletes: bool,
    /// Whether the commit deletes the state but leaves all replies.
    pub(crate) vacates: bool,
    /// Whether the commit copies a whole state, and so stands by itself, whatever an image or earlier commits say.
    pub(crate) whole: bool,
}

/// How a commit follows the one before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommitLink {
    pub(crate) prev_hash: [u8; 16],
    /// The grain's head after the commit.
    pub(crate) head: Head,
    pub(crate) agenda: Option<Agenda>,
}

/// What it costs to find and apply one commit, in bytes of an image.
const COMMIT_COST: u64 = 2048;

/// A grain's commits since its image, in order.
#[derive(Debug)]
struct Chain {
    entries: Vec<Entry>,
    /// The head after the last entry.
    last: Head,
    agenda: Option<Agenda>,
    bytes: u64,
    /// Below this many bytes the chain is not too long, whatever the limits say.
    least_bytes: u32,
    /// Likewise for its [`Chain::cost`], once the checkpointer has looked at the size of the image.
    least_cost: u32,
    /// Whether the chain was reported as too long and not checkpointed since.
    reported: bool,
}

impl Entry {
    /// Whether the grain has state after the commit.
    fn exists(&self) -> bool {
        !self.deletes && !self.vacates
    }
}

impl Chain {
    /// The work of replaying it, as the bytes of an image that would take as long to load.
    fn cost(&self) -> u64 {
        self.bytes + COMMIT_COST * self.entries.len() as u64
    }

    fn head(&self) -> StoredHead {
        StoredHead {
            head: self.last.clone(),
            deleted: self.entries.last().is_some_and(|entry| entry.deletes),
            vacant: self.entries.last().is_some_and(|entry| entry.vacates),
            agenda: self.agenda,
        }
    }

    fn check(&self, grain: &GrainName, seq: Seq, prev_hash: [u8; 16]) -> Result<(), String> {
        if seq == self.last.seq.next() && prev_hash == self.last.hash {
            return Ok(());
        }
        let (next, last) = (seq.0, self.last.seq.0);
        Err(format!("commit {next} of {grain} does not follow commit {last}"))
    }
}

/// Some grains' chains. A look-up in a tree would follow pointers to dozens of names, for each commit.
#[derive(Default)]
struct Shard {
    chains: HashMap<GrainName, Chain, RandomState>,
    /// Built by the first listing. Keeping it in order is a large part of the cost of a new grain's commit.
    names: OnceCell<BTreeSet<GrainName>>,
}

impl Shard {
    fn insert(&mut self, grain: &GrainName, chain: Chain) -> &mut Chain {
        if let Some(names) = self.names.get_mut() {
            names.insert(grain.clone());
        }
        self.chains.entry(grain.clone()).or_insert(chain)
    }

    fn remove(&mut self, grain: &GrainName) {
        if let Some(names) = self.names.get_mut() {
            names.remove(grain);
        }
        self.chains.remove(grain);
        if self.chains.is_empty() {
            self.names.take();
        }
        if self.chains.len() < self.chains.capacity() / 4 {
            self.chains.shrink_to_fit();
        }
    }

    /// The grains from `from` on, in order.
    fn range(&self, from: Bound<&GrainName>) -> impl Iterator<Item = (&GrainName, &Chain)> {
        let names = self.names.get_or_init(|| self.chains.keys().cloned().collect());
        let names = names.range((from, Bound::Unbounded));
        names.map(|name| (name, &self.chains[name]))
    }
}

/// The commits that are in the log only, by grain.
pub(crate) struct Index {
    shards: Vec<Mutex<Shard>>,
    hasher: RandomState,
    /// Grains by the segment of their oldest entry. Locked inside of a shard's lock, never the other way round.
    oldest: Mutex<BTreeMap<Incarnation, Vec<GrainName>>>,
    grains: AtomicU64,
    chain_limit_commits: usize,
    chain_limit_bytes: u64,
}

/// A grain that a listing found in the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) key: GrainKey,
    /// Whether the grain has state after its last commit.
    pub(crate) exists: bool,
    pub(crate) is_busy_vacancy: bool,
}

const UNPOISONED: &str = "no thread panics while it holds a lock of the index";

impl Index {
    /// An empty index that reports chains longer than these limits.
    pub(crate) fn new(chain_limit_commits: usize, chain_limit_bytes: u64) -> Index {
        Index {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            hasher: RandomState::default(),
            oldest: Mutex::default(),
            grains: AtomicU64::new(0),
            chain_limit_commits,
            chain_limit_bytes,
        }
    }

    fn shard(&self, grain: &GrainName) -> MutexGuard<'_, Shard> {
        let hash = self.hasher.hash_one(grain);
        self.shards[hash as usize % SHARDS].lock().expect(UNPOISONED)
    }

    /// Checks that a commit may come next: it follows the grain's last one, or stands by itself.
    pub(crate) fn check(&self, grain: &GrainName, seq: Seq, prev_hash: [u8; 16], whole: bool) -> Result<(), String> {
        match self.shard(grain).chains.get(grain) {
            Some(chain) if !whole => chain.check(grain, seq, prev_hash),
            _ => Ok(()),
        }
    }

    /// [`push`](Self::push) at a start. Hosts of an earlier release that had forgotten a deletion began the grain's
    /// numbers anew: such a first commit stands by itself.
    pub(crate) fn replay(&self, grain: &GrainName, mut entry: Entry, link: CommitLink) -> Result<bool, String> {
        if entry.seq == Seq(1) && link.prev_hash == NOTHING {
            entry.whole |= self.entries(grain).last().is_some_and(|last| last.deletes);
        }
        self.push(grain, entry, link)
    }

    /// Adds a grain's next commit. True when the chain just became too long; an error when the commit doesn't follow
    /// the last one.
    pub(crate) fn push(&self, grain: &GrainName, entry: Entry, link: CommitLink) -> Result<bool, String> {
        let mut shard = self.shard(grain);
        let chain = match shard.chains.get_mut(grain) {
            Some(chain) => {
                if entry.whole {
                    // The grain may stay on an earlier segment's list, too: then it's written once more than needed.
                    self.enlist(grain, entry.position.incarnation);
                    chain.entries.clear();
                    chain.bytes = 0;
                } else {
                    chain.check(grain, entry.seq, link.prev_hash)?;
                }
                (chain.last, chain.agenda) = (link.head, link.agenda);
                chain
            }
            None => {
                self.grains.fetch_add(1, Ordering::Relaxed);
                self.enlist(grain, entry.position.incarnation);
                shard.insert(
                    grain,
                    Chain {
                        // Many grains commit only once between two checkpoints.
                        entries: Vec::with_capacity(1),
                        last: link.head,
                        agenda: link.agenda,
                        bytes: 0,
                        least_bytes: 0,
                        least_cost: 0,
                        reported: false,
                    },
                )
            }
        };
        chain.entries.push(entry);
        chain.bytes += u64::from(entry.position.len);
        let long = chain.entries.len() >= self.chain_limit_commits || chain.bytes >= self.chain_limit_bytes;
        let long = long && chain.bytes >= chain.least_bytes.into() && chain.cost() >= chain.least_cost.into();
        Ok(long && !std::mem::replace(&mut chain.reported, true))
    }

    /// Returns whether a reported chain is cheap beside an image of this size, and is reported again when it no longer is.
    /// One and a half times the image keeps both the bytes written per byte and the time to load the grain within a small factor.
    pub(crate) fn postpone(&self, grain: &GrainName, image_bytes: u64) -> bool {
        let mut shard = self.shard(grain);
        let Some(chain) = shard.chains.get_mut(grain) else {
            return false;
        };
        chain.least_cost = u32::try_from(image_bytes / 2 * 3).unwrap_or(u32::MAX);
        // A whole state or a deletion makes the image useless, and may be what repairs or erases it.
        let is_needed = chain.entries.iter().all(|entry| !entry.whole && entry.exists());
        let waits = chain.reported && is_needed && chain.cost() < chain.least_cost.into();
        chain.reported &= !waits;
        waits
    }

    /// Notes the size of the stored replies in a grain's image. Each checkpoint rewrites them, so the next one waits
    /// for a chain of a quarter of that size, which keeps the cost per commit constant.
    pub(crate) fn note_replies(&self, grain: &GrainName, bytes: usize) {
        if let Some(chain) = self.shard(grain).chains.get_mut(grain) {
            chain.least_bytes = u32::try_from(bytes / 4).unwrap_or(u32::MAX);
        }
    }

    /// Whether a grain has commits since its image.
    pub(crate) fn has(&self, grain: &GrainName) -> bool {
        self.shard(grain).chains.contains_key(grain)
    }

    /// A grain's commits since its image, oldest first.
    pub(crate) fn entries(&self, grain: &GrainName) -> Vec<Entry> {
        self.shard(grain)
            .chains
            .get(grain)
            .map_or(Vec::new(), |chain| chain.entries.clone())
    }

    /// A grain's last indexed commit, also that of an absence. The flag says whether the index has a whole state, so
    /// that the snapshot store doesn't matter.
    pub(crate) fn head(&self, grain: &GrainName) -> Option<(StoredHead, bool)> {
        let shard = self.shard(grain);
        let chain = shard.chains.get(grain)?;
        Some((chain.head(), chain.entries.iter().any(|entry| entry.whole)))
    }

    /// A grain's last indexed commit, and the entries up to it.
    pub(crate) fn chain(&self, grain: &GrainName) -> Option<(StoredHead, Vec<Entry>)> {
        let shard = self.shard(grain);
        shard
            .chains
            .get(grain)
            .map(|chain| (chain.head(), chain.entries.clone()))
    }

    /// The names of all indexed grains.
    pub(crate) fn names(&self) -> Vec<GrainName> {
        let mut names = Vec::new();
        for shard in &self.shards {
            names.extend(shard.lock().expect(UNPOISONED).chains.keys().cloned());
        }
        names
    }

    /// A type's grains, each with the module of its last commit if it needs that.
    pub(crate) fn modules(&self, kind: &GrainType) -> HashMap<GrainName, Option<ModuleHash>> {
        let mut modules = HashMap::new();
        for shard in &self.shards {
            let shard = shard.lock().expect(UNPOISONED);
            let grains = shard.chains.iter().filter(|(grain, _)| grain.kind == *kind);
            let module = |chain: &Chain| chain.head().needs_module().then_some(chain.last.module);
            modules.extend(grains.map(|(grain, chain)| (grain.clone(), module(chain))));
        }
        modules
    }

    /// Drops a grain's commits up to a place: the snapshot store has their result durably. Numbers say nothing, since
    /// another history may have used the same ones.
    pub(crate) fn drop_upto(&self, grain: &GrainName, upto: Lsn) {
        let mut shard = self.shard(grain);
        let Some(chain) = shard.chains.get_mut(grain) else {
            return;
        };
        chain.entries.retain(|entry| entry.position.lsn > upto);
        chain.bytes = chain.entries.iter().map(|entry| u64::from(entry.position.len)).sum();
        (chain.reported, chain.least_cost) = (false, 0);
        match chain.entries.first() {
            Some(first) => self.enlist(grain, first.position.incarnation),
            None => {
                shard.remove(grain);
                self.grains.fetch_sub(1, Ordering::Relaxed);
            }
        }
    }

    /// Takes the list of grains that have their oldest commit in a segment. Each grain must come back by
    /// [`Index::drop_upto`] or [`Index::enlist`].
    pub(crate) fn take_oldest_in(&self, incarnation: Incarnation) -> Vec<GrainName> {
        let mut oldest = self.oldest.lock().expect(UNPOISONED);
        oldest.remove(&incarnation).unwrap_or_default()
    }

    /// Notes that a grain's oldest commit is in a segment.
    pub(crate) fn enlist(&self, grain: &GrainName, incarnation: Incarnation) {
        let mut oldest = self.oldest.lock().expect(UNPOISONED);
        oldest.entry(incarnation).or_default().push(grain.clone());
    }

    /// How many grains are indexed.
    pub(crate) fn grains(&self) -> u64 {
        self.grains.load(Ordering::Relaxed)
    }

    /// A type's next grains from `from` on whose keys start with `prefix`, in order, deleted ones among them: some
    /// `most`, which are all up to the returned key, or all that there are.
    pub(crate) fn list(
        &self,
        kind: &GrainType,
        from: Bound<&GrainKey>,
        prefix: &str,
        most: usize,
    ) -> (Vec<Found>, Option<GrainKey>) {
        // The hash spreads grains evenly: twice a shard's share of them is seldom too little.
        let share = most / SHARDS * 2 + SHARE_LEAST;
        let mut found = Vec::new();
        let mut upto: Option<GrainKey> = None;
        let from = from.map(|key| GrainName::new(kind.clone(), key.clone()));
        for shard in &self.shards {
            let shard = shard.lock().expect(UNPOISONED);
            let grains = shard.range(from.as_ref());
            let grains = grains.take_while(|(grain, _)| grain.kind == *kind && grain.key.as_str().starts_with(prefix));
            let before = found.len();
            found.extend(grains.take(share).map(|(grain, chain)| Found {
                key: grain.key.clone(),
                exists: chain.entries.last().is_none_or(Entry::exists),
                is_busy_vacancy: chain.head().is_busy_vacancy(),
            }));
            // The shard may have more behind its last one.
            if let Some(last) = found.last().filter(|_| found.len() == before + share)
                && upto.as_ref().is_none_or(|upto| last.key < *upto)
            {
                upto = Some(last.key.clone());
            }
        }
        found.retain(|found| upto.as_ref().is_none_or(|upto| found.key <= *upto));
        found.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        (found, upto)
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::{Ballot, HostId, Revision};

    use super::*;

    fn grain(key: &str) -> GrainName {
        GrainName::new(GrainType::new("t").unwrap(), GrainKey::new(key).unwrap())
    }

    fn entry(seq: u64, incarnation: Incarnation) -> Entry {
        let position = Position {
            lsn: Lsn(seq),
            incarnation,
            offset: 0,
            len: 10,
        };
        Entry {
            seq: Seq(seq),
            position,
            deletes: false,
            vacates: false,
            whole: false,
        }
    }

    fn link(seq: u64) -> CommitLink {
        let ballot = Ballot {
            counter: 1,
            host: HostId([1; 16]),
            incarnation: 1,
        };
        CommitLink {
            prev_hash: [1; 16],
            agenda: None,
            head: Head {
                ballot,
                seq: Seq(seq),
                hash: [1; 16],
                module: ModuleHash([1; 32]),
                revision: Revision(1),
            },
        }
    }

    #[test]
    fn a_commit_that_does_not_follow_is_an_error() {
        let index = Index::new(100, 1 << 20);
        index.push(&grain("a"), entry(5, 1), link(5)).unwrap();
        assert!(index.push(&grain("a"), entry(7, 1), link(7)).is_err());
        assert!(index.push(&grain("a"), entry(5, 1), link(5)).is_err());
        let other = CommitLink {
            prev_hash: [2; 16],
            ..link(6)
        };
        assert!(index.push(&grain("a"), entry(6, 1), other).is_err());
        assert_eq!(index.entries(&grain("a")).len(), 1);
    }

    #[test]
    fn a_grain_is_on_the_list_of_its_oldest_commits_segment() {
        let index = Index::new(100, 1 << 20);
        index.push(&grain("a"), entry(1, 1), link(1)).unwrap();
        index.push(&grain("a"), entry(2, 2), link(2)).unwrap();
        index.push(&grain("b"), entry(1, 2), link(1)).unwrap();
        assert_eq!(index.take_oldest_in(1), [grain("a")]);
        index.drop_upto(&grain("a"), Lsn(1));
        assert_eq!(index.take_oldest_in(2), [grain("b"), grain("a")]);
        index.drop_upto(&grain("a"), Lsn(2));
        index.drop_upto(&grain("b"), Lsn(1));
        assert_eq!(index.grains(), 0);
        assert!(index.take_oldest_in(1).is_empty() && index.take_oldest_in(2).is_empty());
    }

    #[test]
    fn a_long_chain_is_reported_once_until_it_is_cut() {
        let index = Index::new(3, 1 << 20);
        let reports: Vec<_> = (1..=5)
            .map(|seq| index.push(&grain("a"), entry(seq, 1), link(seq)).unwrap())
            .collect();
        assert_eq!(reports, [false, false, true, false, false]);
        index.drop_upto(&grain("a"), Lsn(5));
        assert!(!index.push(&grain("a"), entry(6, 1), link(6)).unwrap());
        let bytes = Index::new(100, 25);
        let reports: Vec<_> = (1..=4)
            .map(|seq| bytes.push(&grain("a"), entry(seq, 1), link(seq)).unwrap())
            .collect();
        assert_eq!(reports, [false, false, true, false]);
    }

    #[test]
    fn a_grain_with_many_stored_replies_is_checkpointed_less_often() {
        let index = Index::new(2, 1 << 20);
        let push = |seq| index.push(&grain("a"), entry(seq, 1), link(seq)).unwrap();
        push(1);
        index.note_replies(&grain("a"), 4 * 5 * entry(1, 1).position.len as usize);
        assert_eq!((2..=5).map(push).collect::<Vec<_>>(), [false, false, false, true]);
    }

    #[test]
    fn a_chain_waits_until_it_costs_half_as_much_again_as_its_image() {
        let index = Index::new(2, 1 << 20);
        let push = |seq| index.push(&grain("a"), entry(seq, 1), link(seq)).unwrap();
        let image_bytes = 4 * (COMMIT_COST + u64::from(entry(1, 1).position.len));
        assert_eq!([1, 2].map(push), [false, true]);
        assert!(index.postpone(&grain("a"), image_bytes));
        assert_eq!([3, 4, 5, 6].map(push), [false, false, false, true]);
        assert!(!index.postpone(&grain("a"), image_bytes));
    }

    #[test]
    fn a_listing_shows_what_has_changed_since_the_one_before() {
        let index = Index::new(100, 1 << 20);
        let key = |number: usize| format!("k{number:04}");
        let listed = || {
            let (found, _) = index.list(&grain("k").kind, Bound::Unbounded, "", usize::MAX);
            found.iter().map(|found| found.key.to_string()).collect::<Vec<_>>()
        };
        let mut before = 0..0;
        for now in [0..1000, 500..1500, 1500..1500, 1500..1600] {
            for number in before.end..now.end {
                index.push(&grain(&key(number)), entry(1, 1), link(1)).unwrap();
            }
            (before.start..now.start).for_each(|number| index.drop_upto(&grain(&key(number)), Lsn(1)));
            assert_eq!(listed(), now.clone().map(key).collect::<Vec<_>>());
            before = now;
        }
    }

    #[test]
    fn listings_have_every_grain_once_and_in_order() {
        let index = Index::new(100, 1 << 20);
        for i in 0..3000 {
            let deletes = i % 3 == 0;
            let entry = Entry { deletes, ..entry(1, 1) };
            index.push(&grain(&format!("k{i:04}")), entry, link(1)).unwrap();
        }
        index.push(&grain("j"), entry(1, 1), link(1)).unwrap();
        let kind = GrainType::new("t").unwrap();
        let all: Vec<_> = (0..3000).map(|i| (format!("k{i:04}"), i % 3 != 0)).collect();
        for most in [1, 100, 1000, usize::MAX] {
            let (mut listed, mut parts) = (Vec::new(), 0);
            let mut from = Bound::Included(GrainKey::new("k").unwrap());
            loop {
                let (found, upto) = index.list(&kind, from.as_ref(), "k", most);
                parts += 1;
                listed.extend(found.iter().map(|found| (found.key.to_string(), found.exists)));
                let Some(upto) = upto else { break };
                assert_eq!(found.last().map(|found| &found.key), Some(&upto), "it's among them");
                from = Bound::Excluded(upto);
            }
            assert_eq!(listed, all, "{most}");
            assert!(parts <= 3000 / most + 30, "{most}: {parts} parts");
        }
    }
}
