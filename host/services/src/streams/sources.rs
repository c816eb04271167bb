//! Follows what one live read has read besides its own grain, and wakes its task when another evaluation is due.
//!
//! **Not here:** the rules ([`granary_grain::live`]).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType, Revision};
use granary_grain::live::{Due, Following, RowChanges, Sources};
use tokio::sync::Notify;

use super::row_feed::RowFeed;
use super::{Stream, Streams};

/// The shortest pause between two reads of a type's change feed, in which changes coalesce.
const FEED_PAUSE: Duration = Duration::from_millis(10);
/// What following one more grain must find in the memory budget.
const GRAIN_BYTES: u64 = 1 << 10;
/// The limit on streams bounds the sources up to this size.
const SMALL_SOURCES: usize = 16 << 10;

/// The live reads that follow each type's rows, by their watch. A type has a task for as long as it is listed.
pub(super) type RowFollowers = HashMap<GrainType, BTreeMap<u64, Arc<Follower>>>;

/// The subscriptions of one live read. They end when this is dropped, which must not happen under the lock of the feeds.
pub(super) struct Followed {
    streams: Arc<Streams>,
    watch: u64,
    follower: Arc<Follower>,
    grains: BTreeMap<GrainName, Stream>,
    row_types: BTreeSet<GrainType>,
}

/// The part of a live read that the tasks of change feeds share with its own.
pub(super) struct Follower {
    following: Mutex<Following>,
    changed: Arc<Notify>,
}

impl Followed {
    pub(super) fn new(streams: &Arc<Streams>, watch: u64, changed: &Arc<Notify>) -> Followed {
        Followed {
            streams: streams.clone(),
            watch,
            follower: Arc::new(Follower {
                following: Mutex::default(),
                changed: changed.clone(),
            }),
            grains: BTreeMap::new(),
            row_types: BTreeSet::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.grains.is_empty() && self.row_types.is_empty()
    }

    /// Waits until no change of a followed grain can fall between a read and its notices.
    pub(super) async fn until_registered(&self) {
        let all = self.grains.values().map(|it| self.streams.until_registered(it.grain));
        futures_util::future::join_all(all).await;
    }

    pub(super) fn begin(&self) {
        self.follower.lock().begin();
    }

    /// Follows the sources of the evaluation that has ended. A failure ends the live read.
    pub(super) fn finish(&mut self, sources: Option<Sources>) -> Result<Due, CallFailure> {
        let cost = sources.as_ref().map_or(0, Sources::cost);
        if cost > SMALL_SOURCES && !self.streams.has_room(cost) {
            let detail = "the host has no memory available for what this live read has read: retry later";
            return Err(CallFailure::before(Code::Overloaded, detail));
        }
        let (due, grains, row_types) = {
            let mut following = self.follower.lock();
            let due = following.finish(sources)?;
            (due, following.grains().clone(), following.row_types())
        };
        self.follow_row_types(row_types);
        self.grains.retain(|grain, _| grains.contains_key(grain));
        for (grain, host) in grains {
            if !self.grains.contains_key(&grain) {
                let stream = self.streams.follow(&grain, &self.follower.changed, GRAIN_BYTES);
                // Even a type that this host has yet to hear of is worth a retry.
                let stream = stream.map_err(|it| CallFailure::before(Code::Overloaded, it.detail))?;
                self.grains.insert(grain.clone(), stream);
            }
            host.into_iter()
                .for_each(|host| self.streams.register_at(grain.id(), host));
        }
        Ok(due)
    }

    /// See [`Following::revisions`].
    pub(super) fn revisions(&self) -> Vec<(GrainType, Revision)> {
        Vec::from_iter(self.follower.lock().revisions().clone())
    }

    fn follow_row_types(&mut self, row_types: BTreeSet<GrainType>) {
        if row_types == self.row_types {
            return;
        }
        let mut all = self.streams.row_followers();
        for kind in self.row_types.difference(&row_types) {
            all.get_mut(kind).map(|followers| followers.remove(&self.watch));
        }
        for kind in row_types.difference(&self.row_types) {
            let followers = all.entry(kind.clone()).or_insert_with(|| {
                let follow = self.streams.clone().follow_rows(kind.clone());
                self.streams.runtime.spawn(follow);
                BTreeMap::new()
            });
            followers.insert(self.watch, self.follower.clone());
        }
        self.row_types = row_types;
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.follow_row_types(BTreeSet::new());
    }
}

impl Follower {
    fn lock(&self) -> MutexGuard<'_, Following> {
        self.following.lock().expect("no panic under this lock")
    }
}

impl Streams {
    fn row_followers(&self) -> MutexGuard<'_, RowFollowers> {
        self.row_followers.lock().expect("no panic under this lock")
    }

    /// Passes a type's changed rows to its followers, until there are none.
    async fn follow_rows(self: Arc<Self>, kind: GrainType) {
        let mut feed = RowFeed::new(&self.rows, &kind);
        loop {
            let tail = feed.next().await;
            // After the read, so that a follower whose lookup could have missed these changes is among them.
            let Some(followers) = self.followers_of(&kind) else {
                return;
            };
            match tail.zip(self.modules.current(&kind)) {
                Some((tail, _)) if tail.contents.is_empty() => {}
                Some((tail, current)) => {
                    let changes = RowChanges::new(current.deployed().clone(), tail.contents);
                    let touched = followers.into_iter().filter(|it| it.lock().rows_changed(&changes));
                    touched.for_each(|follower| follower.changed.notify_one());
                }
                None => followers.into_iter().for_each(|it| it.changed.notify_one()),
            }
            tokio::time::sleep(FEED_PAUSE).await;
            feed.changed().await;
        }
    }

    /// `None` ends the type's task.
    fn followers_of(&self, kind: &GrainType) -> Option<Vec<Arc<Follower>>> {
        let mut all = self.row_followers();
        if all.get(kind)?.is_empty() {
            all.remove(kind);
        }
        Some(all.get(kind)?.values().cloned().collect())
    }
}
