//! The rows of the grains on this host, their indexes, and the list of changes for the feed.
//!
//! ```text
//! append -> queue -> (once durable) -> LSM tree: records, index entries, changes
//! ```
//!
//! An append only queues its row. The queue is applied in batches, where the rows of a busy grain replace each other, and
//! before a read that needs them. So a read sees exactly the durable commits, and never waits for the log.
//!
//! All of this is derived from the grains' states. The tree is synced before a checkpoint frees the log, and a start queues
//! the log's rows again. After any error the tree is discarded and rebuilt from the grains.
//!
//! **Not here:** what a record is and which entries it has (`granary_protocol::rows`).

mod batching;
mod empty_ranges;
mod reads;
mod scrub;
pub(crate) mod source;
mod table;
#[cfg(test)]
mod tests;
mod tree;
mod upkeep;
mod walk;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock};
use std::time::{Duration, Instant};

use granary_core::commit::Commit;
use granary_core::id::{GrainType, Lsn};
use granary_protocol::rows::check::CheckState;
use granary_protocol::rows::layout::{IndexId, Layout};
use granary_protocol::rows::record::Update;

use self::batching::{Batching, GrainUpdates, Needs, Queued};
use self::table::Writer;
use self::tree::{Tree, TreeError};
pub use self::upkeep::Unsettled;
use crate::StorageError;

/// Grains whose updates are written in one batch, which the tree holds in memory twice.
const BATCH_GRAINS: usize = 1024;

/// How long a lookup waits for a tree that takes no writes. After that, other replicas have to answer.
const CONGESTION_TIMEOUT: Duration = Duration::from_secs(1);

const UNPOISONED: &str = "no thread panics while it holds a lock of the rows";

/// The rows in a host's own storage. It costs nothing until a type is defined.
pub struct LocalRows {
    /// The data directory; `None` keeps the tree in a temporary one.
    dir: Option<PathBuf>,
    incarnation: u32,
    durable: OnceLock<Box<dyn Fn() -> Lsn + Send + Sync>>,
    listener: OnceLock<Box<dyn Fn() + Send + Sync>>,
    is_in_use: AtomicBool,
    layouts: RwLock<HashMap<GrainType, Arc<Layout>>>,
    /// No longer than the log, because a checkpoint empties it.
    queue: Mutex<Vec<Queued>>,
    /// Held while the tree is changed, or a snapshot of it taken.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` before a type is defined, and for a while after an error.
    tree: Option<Tree>,
    batching: Batching,
    failed_at: Option<Instant>,
    /// Set if a failed tree could not be marked as such, so that the next start would trust it.
    undiscarded: Option<String>,
}

impl LocalRows {
    /// Opens the tree that the previous start has left, if there is a usable one.
    pub(crate) fn open(dir: Option<&Path>, incarnation: u32) -> LocalRows {
        let tree = dir.and_then(|dir| Tree::open(dir, incarnation));
        let tables = tree.iter().flat_map(|tree| &tree.tables);
        let layouts: HashMap<_, _> = tables.map(|(kind, it)| (kind.clone(), it.layout.clone())).collect();
        LocalRows {
            dir: dir.map(Path::to_owned),
            incarnation,
            durable: OnceLock::new(),
            listener: OnceLock::new(),
            is_in_use: AtomicBool::new(tree.is_some()),
            layouts: RwLock::new(layouts),
            queue: Mutex::default(),
            state: Mutex::new(State {
                tree,
                ..State::default()
            }),
        }
    }

    /// Makes the next start load the rows again, because grains have changed without an append.
    pub(crate) fn discard(dir: &Path) -> std::io::Result<()> {
        tree::disown(dir)
    }

    /// Sets the function that tells how much of the log is durable.
    pub(crate) fn follow(&self, durable: impl Fn() -> Lsn + Send + Sync + 'static) {
        self.durable.get_or_init(|| Box::new(durable));
        let mut state = self.lock();
        if let Some((name, Err(error))) = state.tree.as_mut().map(|it| (it.name(), it.begin(self.durable()))) {
            self.fail(&mut state, name, &error);
        }
    }

    fn durable(&self) -> Lsn {
        self.durable.get().map_or(Lsn(0), |durable| durable())
    }

    /// Sets the function to call when the queue is no longer empty. It must not block.
    pub fn listen(&self, listener: impl Fn() + Send + Sync + 'static) {
        self.listener.get_or_init(|| Box::new(listener));
    }

    /// Whether rows have been appended that no read has seen yet.
    pub fn has_queued(&self) -> bool {
        !self.queue.lock().expect(UNPOISONED).is_empty()
    }

    /// The position that has to be durable before a read sees all rows that were appended so far.
    pub fn last_queued(&self) -> Lsn {
        let queue = self.queue.lock().expect(UNPOISONED);
        queue.iter().map(|(lsn, ..)| *lsn).max().unwrap_or_default()
    }

    /// Whether there may be anything for [`LocalRows::work`] to do.
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Relaxed)
    }

    /// The types that are defined, also by an earlier start.
    pub fn kinds(&self) -> Vec<GrainType> {
        self.layouts.read().expect(UNPOISONED).keys().cloned().collect()
    }

    /// The states of all unique indexes.
    pub fn checks(&self) -> BTreeMap<(GrainType, IndexId), CheckState> {
        let mut all = BTreeMap::new();
        for (kind, table) in self.lock().tree.iter().flat_map(|tree| &tree.tables) {
            let is_unique = |id| table.layout.index(id).is_some_and(|index| index.is_unique);
            let unique = table.indexes.iter().filter(|index| is_unique(index.id));
            all.extend(unique.map(|index| ((kind.clone(), index.id), index.check)));
        }
        all
    }

    fn layout(&self, kind: &GrainType) -> Option<Arc<Layout>> {
        let layouts = self.is_in_use.load(Ordering::SeqCst).then(|| self.layouts.read());
        layouts?.expect(UNPOISONED).get(kind).cloned()
    }

    /// Queues a commit's row. Loads must see the commit already: a type that is defined later loads it instead.
    pub(crate) fn appended(&self, commit: &Commit, hash: [u8; 16], lsn: Lsn) {
        if !self.is_in_use.load(Ordering::SeqCst) {
            return;
        }
        // Held until the row is queued, so that it cannot get into a later table of the type.
        let layouts = self.layouts.read().expect(UNPOISONED);
        let Some(update) = layouts
            .get(&commit.grain.kind)
            .and_then(|it| Update::of(commit, hash, it))
        else {
            return;
        };
        let mut queue = self.queue.lock().expect(UNPOISONED);
        queue.push((lsn, commit.grain.clone(), update));
        if let Some(listener) = self.listener.get().filter(|_| queue.len() == 1) {
            drop(queue);
            listener();
        }
    }

    /// Queues the row of a commit that a start finds in the log.
    pub(crate) fn replayed(&self, kind: &GrainType, encoded: &[u8], hash: [u8; 16], lsn: Lsn) {
        match self.layout(kind).map(|_| Commit::outline(encoded)) {
            None => {}
            Some(Ok(commit)) => self.appended(&commit, hash, lsn),
            // Loading the grain will report it as damaged.
            Some(Err(error)) => tracing::error!(lsn = lsn.0, %error, "cannot read the row of a commit in the log"),
        }
    }

    /// Makes the rows of all durable commits durable too. An error means that the log must be kept.
    pub(crate) fn persist(&self) -> Result<(), StorageError> {
        self.with_tree(|tree| tree.sync());
        let undiscarded = self.lock().undiscarded.clone();
        undiscarded.map_or(Ok(()), |why| Err(std::io::Error::other(why).into()))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(UNPOISONED)
    }

    /// Takes the lock once the tree accepts writes, or at once for a read that has none to make. A read may give up.
    fn lock_for(&self, needs: Needs<'_>) -> Option<MutexGuard<'_, State>> {
        let (is_read, mut began) = (matches!(needs, Needs::Lookup | Needs::Grains(..)), None);
        loop {
            let state = self.lock();
            if !state.tree.as_ref().is_some_and(Tree::is_congested) || is_read && !self.has_queued() {
                return Some(state);
            }
            drop(state);
            if is_read && began.get_or_insert_with(Instant::now).elapsed() >= CONGESTION_TIMEOUT {
                return None;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Applies the durable part of the queue, and then runs `work`. Returns `None` without a tree, or if that has failed.
    fn with_tree<T>(&self, work: impl FnOnce(&mut Tree) -> Result<T, TreeError>) -> Option<T> {
        self.with_tree_for(Needs::All, work)
    }

    /// Like [`Self::with_tree`], but may leave the rows in the queue that `work` does not need.
    fn with_tree_for<T>(&self, needs: Needs<'_>, work: impl FnOnce(&mut Tree) -> Result<T, TreeError>) -> Option<T> {
        let (mut state, durable) = (self.lock_for(needs)?, self.durable());
        let is_steady = state
            .tree
            .as_ref()
            .is_some_and(|tree| tree.tables.values().all(|it| it.is_steady()));
        let needs = match needs {
            Needs::Nothing if !is_steady => Needs::All,
            needs => needs,
        };
        let mut queue = self.queue.lock().expect(UNPOISONED);
        let due = state.batching.take(Instant::now(), needs, &mut queue, durable);
        drop(queue);
        let by_grain = batching::by_grain(due);
        let tree = state.tree.as_mut()?;
        tree.durable = durable;
        let (name, result) = (tree.name(), apply(tree, by_grain).and_then(|()| work(tree)));
        result.inspect_err(|error| self.fail(&mut state, name, error)).ok()
    }

    /// Discards the tree of this name, unless that has happened already.
    fn fail(&self, state: &mut State, name: u64, error: &TreeError) {
        if state.tree.take_if(|tree| tree.name() == name).is_none() {
            return;
        }
        tracing::error!(%error, "cannot use this host's indexes; rebuilding them from the grains");
        state.failed_at = Some(Instant::now());
        if let Some(Err(error)) = self.dir.as_deref().map(tree::disown) {
            state.undiscarded = Some(format!("cannot discard the indexes: {error}"));
        }
    }
}

fn apply(tree: &mut Tree, by_grain: Vec<GrainUpdates>) -> Result<(), TreeError> {
    let mut grains = by_grain.into_iter().peekable();
    while let Some(kind) = grains.peek().map(|(grain, _)| grain.kind.clone()) {
        let of_kind = std::iter::from_fn(|| grains.next_if(|(grain, _)| grain.kind == kind));
        let batch: Vec<_> = of_kind.take(BATCH_GRAINS).collect();
        if let Some(mut writer) = Writer::new(tree, &kind) {
            for (grain, updates) in batch {
                writer.update(&grain.key, updates)?;
            }
            writer.commit()?;
        }
    }
    Ok(())
}
