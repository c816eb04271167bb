//! Live lists: repeats a lookup when a row in its range has changed, once for all clients that would get the same page.
//!
//! One task per type follows the change feed, so a list costs nothing while its rows stay as they are.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::StreamExt;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainType, RequestId};
use granary_grain::json;
use granary_protocol::rows::feed::Cursor;
use granary_protocol::rows::page::Entry;
use granary_protocol::rows::record::Content;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Streams;
use super::inbox::{Inbox, Shared, Subscriber, Subscribers, Update};
use crate::rows::{Prepared, RowService, Tail};

/// The shortest pause between evaluations, in which changes coalesce.
const PAUSE: Duration = Duration::from_millis(20);
/// The pause before a list is tried again that has failed or is incomplete.
const RETRY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// With more changes than this at once, it is cheaper to repeat every lookup than to read them.
const CHANGES: usize = 1000;
/// Lookups at a time for the lists of one type.
const LOOKUPS: usize = 8;

/// Equal for lookups that have the same pages.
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
    /// The grains on the last page, and the entry at which it ends.
    keys: Vec<String>,
    bound: Option<Vec<u8>>,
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

    /// Sends a lookup's page to `inbox` now, and whenever it changes.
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
            keys: Vec::new(),
            bound: None,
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
        let mut cursor: Option<Cursor> = None;
        loop {
            let tail = match &mut cursor {
                Some(cursor) => self.rows.tail(&kind, cursor, CHANGES).await.ok().flatten(),
                None => None,
            };
            let tail = tail.filter(|tail| tail.is_covered && tail.unread_ms.is_none());
            if tail.is_none() {
                // Before the lookups, so that they see whatever the feed skips.
                cursor = self.rows.end_of_feed(&kind).await.ok();
            }
            let (began, Some(due)) = (Instant::now(), self.take_due(&kind, tail.as_ref())) else {
                return;
            };
            let is_idle = due.is_empty();
            let evaluate = |(key, lookup)| self.evaluate(&kind, key, lookup);
            futures_util::stream::iter(due)
                .for_each_concurrent(LOOKUPS, evaluate)
                .await;
            if !is_idle || tail.is_none_or(|tail| !tail.contents.is_empty()) {
                // The lists get at most half of the time.
                tokio::time::sleep(began.elapsed().clamp(PAUSE, RETRY)).await;
            }
            let changed = async {
                let until = Instant::now() + RETRY;
                match &cursor {
                    Some(cursor) if self.rows.await_change(&kind, cursor, until).await.is_ok() => {}
                    _ => tokio::time::sleep_until(until).await,
                }
            };
            tokio::select! {
                () = changed => {}
                () = joined.notified() => {}
            }
        }
    }

    /// The lists to evaluate after these changes, or after unknown ones. `None` ends the type's task.
    fn take_due(&self, kind: &GrainType, tail: Option<&Tail>) -> Option<Vec<(ListKey, Arc<Prepared>)>> {
        let (mut types, now) = (self.lock(), Instant::now());
        if types.get(kind)?.lists.is_empty() {
            types.remove(kind);
            return None;
        }
        let current = self.streams.modules.current(kind).map(|it| it.revision);
        let contents = tail.map_or(&[][..], |tail| &tail.contents);
        let changed = BTreeSet::from_iter(contents.iter().map(|(key, _)| key.as_str()));
        let (mut entries, mut due) = (HashMap::new(), Vec::new());
        for (key, list) in &mut types.get_mut(kind)?.lists {
            if Some(list.lookup.deployment.revision) != current {
                // The index or its rule may have changed, so its clients open the list again.
                self.streams
                    .deliver(vec![Update::Deployed], list.subscribers.iter().chain(&list.joining));
                list.due = Some(now);
                continue;
            }
            let entries = entries
                .entry(list.lookup.index.id)
                .or_insert_with(|| entries_of(&list.lookup, contents));
            if tail.is_none() || list.due.is_some_and(|due| due <= now) || list.is_touched(&changed, entries) {
                list.subscribers.append(&mut list.joining);
                list.due = None;
                due.push((key.clone(), list.lookup.clone()));
            }
        }
        Some(due)
    }

    async fn evaluate(&self, kind: &GrainType, key: ListKey, lookup: Arc<Prepared>) {
        self.streams.host.metrics.watch_evaluations.inc();
        let found = self.rows.look_up(&lookup, TIMEOUT).await;
        let invalid = |error: serde_json::Error| CallFailure::before(Code::Internal, error.to_string());
        let line = |page| {
            json::one_line(granary_api::encode(page).as_bytes())
                .map(Arc::<str>::from)
                .map_err(invalid)
        };
        let mut update = match found.as_ref().map_err(Clone::clone).and_then(|(page, _)| line(page)) {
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
        if !found.as_ref().is_ok_and(|(page, _)| page.complete) {
            list.due.get_or_insert(Instant::now() + RETRY);
        }
        let (page, bound) = found.unwrap_or_default();
        (list.keys, list.bound) = (page.rows.into_iter().map(|row| row.key).collect(), bound);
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

fn entries_of(lookup: &Prepared, contents: &[(GrainKey, Content)]) -> BTreeSet<Vec<u8>> {
    let of_grain = |(key, content): &(GrainKey, Content)| {
        let all = content.values(&lookup.index).unwrap_or_default();
        Vec::from_iter(all.iter().map(|values| Entry::new(values, key).bytes))
    };
    contents.iter().flat_map(of_grain).collect()
}

impl List {
    /// Whether one of the changed grains was on the page, or belongs there now.
    fn is_touched(&self, changed: &BTreeSet<&str>, entries: &BTreeSet<Vec<u8>>) -> bool {
        let range = &self.lookup.rest;
        let mut within = entries
            .range(range.start.clone()..)
            .take_while(|entry| range.contains(entry));
        within.any(|entry| {
            self.bound
                .as_ref()
                .is_none_or(|bound| range.order(entry, bound).is_le())
        }) || !changed.is_empty() && self.keys.iter().any(|key| changed.contains(key.as_str()))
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
