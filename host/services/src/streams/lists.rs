//! Live lists and counts: repeats a lookup when a row in its range has changed, once for all clients that would get the same result.
//!
//! One task per type follows the change feed, so a list costs nothing while its rows stay as they are. A count is a list too.
//!
//! **Not here:** which changes concern a list ([`granary_grain::rows::footprint`]).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::StreamExt;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainType, RequestId};
use granary_grain::json;
use granary_grain::rows::footprint::{Changed, Footprint};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Streams;
use super::inbox::{Inbox, Shared, Subscriber, Subscribers, Update};
use super::row_feed::RowFeed;
use crate::rows::{Prepared, RowService, Tail};

/// The shortest pause between evaluations, in which changes coalesce.
const PAUSE: Duration = Duration::from_millis(20);
/// The pause before a list is tried again that has failed or is incomplete.
const RETRY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Lookups at a time for the lists of one type.
const LOOKUPS: usize = 8;

/// Equal for lookups that have the same results.
type ListKey = Arc<[u8]>;

/// The live lists of this host's clients.
#[derive(Debug)]
pub struct Lists {
    streams: Arc<Streams>,
    rows: Arc<RowService>,
    types: Mutex<HashMap<GrainType, OfType>>,
    /// Counts down, so that these IDs differ from those of other streams in the same inbox.
    last_id: AtomicU64,
}

#[derive(Debug, Default)]
struct OfType {
    lists: HashMap<ListKey, List>,
    joined: Arc<Notify>,
}

#[derive(Debug)]
struct List {
    lookup: Arc<Prepared>,
    subscribers: Subscribers,
    /// Those that have come since the last evaluation began. They wait for the next.
    joining: Subscribers,
    last: Option<Arc<Shared>>,
    /// What the last result depends on.
    footprint: Footprint,
    due: Option<Instant>,
}

/// One client's live list, which ends when this is dropped.
#[derive(Debug)]
pub struct ListStream {
    lists: Arc<Lists>,
    kind: GrainType,
    key: ListKey,
    id: u64,
}

impl Lists {
    pub(crate) fn new(streams: &Arc<Streams>, rows: &Arc<RowService>) -> Arc<Lists> {
        Arc::new(Lists {
            streams: streams.clone(),
            rows: rows.clone(),
            types: Mutex::default(),
            last_id: AtomicU64::new(u64::MAX),
        })
    }

    /// Sends a lookup's page or count to `inbox` now, and whenever it changes.
    pub fn watch(self: &Arc<Self>, lookup: Prepared, inbox: &Arc<Inbox>) -> ListStream {
        let (kind, key): (_, ListKey) = (lookup.deployment.kind.clone(), lookup.identity().into());
        let (id, mut types) = (self.last_id.fetch_sub(1, Ordering::Relaxed), self.lock());
        let of_type = types.entry(kind.clone()).or_insert_with(|| {
            let of_type = OfType::default();
            self.streams
                .runtime
                .spawn(self.clone().follow(kind.clone(), of_type.joined.clone()));
            of_type
        });
        let list = of_type.lists.entry(key.clone()).or_insert_with(|| List {
            lookup: Arc::new(lookup),
            subscribers: Subscribers::new(),
            joining: Subscribers::new(),
            last: None,
            footprint: Footprint::default(),
            due: None,
        });
        list.joining.insert(id, Subscriber::new(inbox));
        list.due = Some(Instant::now());
        of_type.joined.notify_one();
        self.streams.host.metrics.watches.inc();
        ListStream {
            lists: self.clone(),
            kind,
            key,
            id,
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<GrainType, OfType>> {
        self.types.lock().expect("no panic under this lock")
    }

    /// Keeps a type's lists up to date until there are none.
    async fn follow(self: Arc<Self>, kind: GrainType, joined: Arc<Notify>) {
        let mut feed = RowFeed::new(&self.rows, &kind);
        loop {
            let tail = feed.next().await;
            let has_changes = tail.as_ref().is_none_or(|tail| !tail.contents.is_empty());
            let (began, Some(due)) = (Instant::now(), self.take_due(&kind, tail)) else {
                return;
            };
            let is_idle = due.is_empty();
            let evaluate = |(key, lookup)| self.evaluate(&kind, key, lookup);
            futures_util::stream::iter(due)
                .for_each_concurrent(LOOKUPS, evaluate)
                .await;
            if !is_idle || has_changes {
                // The lists get at most half of the time.
                tokio::time::sleep(began.elapsed().clamp(PAUSE, RETRY)).await;
            }
            tokio::select! {
                () = feed.changed() => {}
                () = joined.notified() => {}
            }
        }
    }

    /// The lists to evaluate after these changes, or after unknown ones. `None` ends the type's task.
    fn take_due(&self, kind: &GrainType, tail: Option<Tail>) -> Option<Vec<(ListKey, Arc<Prepared>)>> {
        let (mut types, now) = (self.lock(), Instant::now());
        if types.get(kind)?.lists.is_empty() {
            types.remove(kind);
            return None;
        }
        let current = self.streams.modules.current(kind).map(|it| it.revision);
        let (mut changed, mut due) = (tail.map(|tail| Changed::new(tail.contents)), Vec::new());
        for (key, list) in &mut types.get_mut(kind)?.lists {
            if Some(list.lookup.deployment.revision) != current {
                // The index or its rule may have changed, so its clients open the list again.
                self.streams
                    .deliver(vec![Update::Deployed], list.subscribers.iter().chain(&list.joining));
                list.due = Some(now);
                continue;
            }
            let is_touched = |changed: &mut Changed| list.footprint.is_touched(&list.lookup, changed);
            if list.due.is_some_and(|due| due <= now) || changed.as_mut().is_none_or(is_touched) {
                list.subscribers.append(&mut list.joining);
                list.due = None;
                due.push((key.clone(), list.lookup.clone()));
            }
        }
        Some(due)
    }

    async fn evaluate(&self, kind: &GrainType, key: ListKey, lookup: Arc<Prepared>) {
        self.streams.host.metrics.watch_evaluations.inc();
        let found = self.rows.evaluate(&lookup, TIMEOUT).await;
        let invalid = |error: serde_json::Error| CallFailure::before(Code::Internal, error.to_string());
        let line = |json: &str| json::one_line(json.as_bytes()).map(Arc::<str>::from).map_err(invalid);
        let mut update = match found.as_ref().map_err(Clone::clone).and_then(|(json, ..)| line(json)) {
            Ok(json) => Update::Value(json),
            Err(failure) => Update::Failed(failure, RequestId([0; 16])),
        };
        if !self.streams.has_room(update.cost()) {
            update = Update::Ended(CallFailure::before(
                Code::Overloaded,
                "the host has no memory available for a live list: retry later",
            ));
        }
        let mut types = self.lock();
        let Some(list) = types.get_mut(kind).and_then(|it| it.lists.get_mut(&key)) else {
            return;
        };
        let (_, is_complete, footprint) = found.unwrap_or_default();
        if !is_complete {
            list.due.get_or_insert(Instant::now() + RETRY);
        }
        list.footprint = footprint;
        let same = list.last.take().filter(|last| last.update == update);
        let is_new = same.is_none();
        let last = [same.unwrap_or_else(|| self.streams.share(update))];
        self.streams
            .deliver_shared(&last, list.subscribers.iter().filter(|(_, it)| is_new || !it.has_begun));
        list.subscribers
            .values_mut()
            .for_each(|subscriber| subscriber.has_begun = true);
        list.last = last.into_iter().next();
    }
}

impl ListStream {
    /// Identifies its updates in the inbox.
    pub fn id(&self) -> u64 {
        self.id
    }
}

impl Drop for ListStream {
    fn drop(&mut self) {
        self.lists.streams.host.metrics.watches.dec();
        let mut types = self.lists.lock();
        let Some(OfType { lists, .. }) = types.get_mut(&self.kind) else {
            return;
        };
        let Some(list) = lists.get_mut(&self.key) else { return };
        list.subscribers.remove(&self.id);
        list.joining.remove(&self.id);
        if list.subscribers.is_empty() && list.joining.is_empty() {
            lists.remove(&self.key);
        }
    }
}
