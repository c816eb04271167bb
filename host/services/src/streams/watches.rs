//! Live reads: runs a read method again after each change, once for all clients that would get the same value.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainId, GrainType, Revision};
use granary_core::identity::Identity;
use granary_core::message::Reply;
use granary_core::system::Encoding;
use granary_grain::json;
use granary_grain::live::{Due, Sources};
use granary_runtime::calls::{Freshness, Invocation};
use granary_runtime::modules::TypeRevisions;
use tokio::sync::Notify;

use super::inbox::{Inbox, Shared, Subscriber, Subscribers, Update};
use super::sources::Followed;
use super::{Feed, REQUEST_TIMEOUT, Streams};

/// The shortest pause between evaluations. Changes coalesce meanwhile, so watchers cannot crowd out a busy grain's calls.
const PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// The pause before a read runs again whose value rests on a transient failure or an incomplete page.
const RETRY: Duration = Duration::from_secs(1);

/// Each watch keeps its last value. The limit on streams bounds those up to this size.
const SMALL_VALUE: usize = 16 << 10;

/// All that a value depends on, besides what it reads.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct WatchKey {
    method: String,
    args: Vec<u8>,
    revision: Revision,
    /// The encoded caller, unless the module cannot see callers.
    identity: Option<Vec<u8>>,
}

#[derive(Debug)]
pub(super) struct Watch {
    /// The stream that began the watch.
    id: u64,
    call: Arc<Invocation>,
    pub(super) subscribers: Subscribers,
    /// Subscribers from this stream on came after the last evaluation began. They wait for the next, so that their first
    /// value reflects all that was acknowledged before.
    first_waiting: u64,
    last: Option<Arc<Shared>>,
    /// Has a permit, or wakes the task, when another evaluation is due.
    changed: Arc<Notify>,
    /// The revisions of the types that the last evaluation has called or looked up.
    revisions: Vec<(GrainType, Revision)>,
    is_running: bool,
}

impl Streams {
    pub(super) fn join_watch(
        self: &Arc<Self>,
        feed: &mut Feed,
        (call, revision): (&Invocation, Revision),
        id: u64,
        inbox: &Arc<Inbox>,
    ) -> Arc<WatchKey> {
        self.host.metrics.watches.inc();
        let is_personal = feed.revisions.current().code().imports_caller();
        let identity = match is_personal {
            true => call.identity.clone(),
            false => Identity::default(),
        };
        let key = Arc::new(WatchKey {
            method: call.method.clone(),
            args: call.args.clone(),
            revision,
            identity: is_personal.then(|| identity.to_bytes()),
        });
        let key = feed
            .watches
            .get_key_value(&key)
            .map_or(key.clone(), |(key, _)| key.clone());
        let watch = feed.watches.entry(key.clone()).or_insert_with(|| Watch {
            id,
            call: Arc::new(Invocation {
                identity,
                timeout: REQUEST_TIMEOUT,
                idempotency: None,
                freshness: Freshness::Live,
                span: None,
                ..call.clone()
            }),
            subscribers: Subscribers::new(),
            first_waiting: id,
            last: None,
            changed: Arc::default(),
            revisions: Vec::new(),
            is_running: false,
        });
        watch.subscribers.insert(id, Subscriber::new(inbox));
        self.refresh(&key, watch);
        if revision != feed.revisions.current().revision {
            // The feed may have announced that deploy already.
            self.deliver(vec![Update::Deployed], watch.subscribers.get_key_value(&id));
        }
        key
    }

    pub(super) fn leave_watch(&self, feed: &mut Feed, key: &WatchKey, id: u64) {
        self.host.metrics.watches.dec();
        let Some(watch) = feed.watches.get_mut(key) else { return };
        watch.subscribers.remove(&id);
        if watch.subscribers.is_empty() {
            feed.watches.remove(key);
        }
    }

    pub(super) fn refresh_watches(self: &Arc<Self>, feed: &mut Feed) {
        feed.watches
            .iter_mut()
            .for_each(|(key, watch)| self.refresh(key, watch));
    }

    /// Refreshes the watches that have called or looked up another revision of a type than the current one.
    pub(super) fn refresh_after_deploys(self: &Arc<Self>, feed: &mut Feed) {
        let current = |kind: &GrainType| self.modules.current(kind).map_or(Revision(0), |it| it.revision);
        for (key, watch) in &mut feed.watches {
            if watch.revisions.iter().any(|(kind, seen)| current(kind) != *seen) {
                watch.revisions.clear();
                self.refresh(key, watch);
            }
        }
    }

    fn refresh(self: &Arc<Self>, key: &Arc<WatchKey>, watch: &mut Watch) {
        watch.changed.notify_one();
        if !std::mem::replace(&mut watch.is_running, true) {
            let (call, changed) = (watch.call.clone(), watch.changed.clone());
            let run = self.clone().run_watch(key.clone(), watch.id, call, changed);
            self.runtime.spawn(run);
        }
    }

    /// Runs the read until its result is up to date, and for as long as it has other sources to follow.
    async fn run_watch(
        self: Arc<Self>,
        key: Arc<WatchKey>,
        id: u64,
        call: Arc<Invocation>,
        changed: Arc<Notify>,
    ) -> Option<()> {
        let (at, revisions) = (
            (call.grain.id(), &*key, id),
            self.modules.revisions(&call.grain.kind).ok()?,
        );
        let mut followed = Followed::new(&self, id, &changed);
        loop {
            followed.until_registered().await;
            // This evaluation sees all changes that were announced so far.
            changed.notified().now_or_never();
            followed.begin();
            self.with_watch(at, Watch::begin)??;
            let began = tokio::time::Instant::now();
            // After a deploy the arguments may mean something else. The watchers then open the read again, unless a
            // rollback comes first.
            let Some((update, sources)) = Box::pin(self.evaluate(at, &call, &revisions)).await? else {
                tokio::time::sleep(LONGEST_PAUSE).await;
                continue;
            };
            let (update, due) = match followed.finish(sources) {
                Ok(due) => (update, due),
                Err(failure) => (Update::Ended(failure), Due::OnChange),
            };
            let seen = followed.revisions();
            self.with_watch(at, |watch| {
                watch.revisions = seen;
                self.finish(watch, update);
            })?;
            // A slow read gets at most half of its grain's time, but a fail-over must not delay the next one much.
            tokio::time::sleep(began.elapsed().clamp(PAUSE, LONGEST_PAUSE)).await;
            match due {
                Due::Now => {}
                Due::Soon => _ = tokio::time::timeout(RETRY, changed.notified()).await,
                Due::OnChange if followed.is_empty() => self.with_watch(at, Watch::end_unless_changed)??,
                Due::OnChange => changed.notified().await,
            }
        }
    }

    /// Runs the read once. The outer `None` means that the watch has ended, and the inner one that its revision is not
    /// the current one.
    async fn evaluate(
        self: &Arc<Self>,
        at @ (grain, key, _): (GrainId, &WatchKey, u64),
        call: &Invocation,
        revisions: &TypeRevisions,
    ) -> Option<Option<(Update, Option<Sources>)>> {
        let is_current = || revisions.current().revision == key.revision;
        if !is_current() {
            return Some(None);
        }
        let read = || async {
            match self.with_watch(at, |_| ()) {
                Some(()) => self.host.calls.invoke(call.clone()).await,
                // Two watches that follow each other's grains would keep those feeds, and so retry forever.
                None => Reply::refused(CallFailure::before(Code::Cancelled, "the live read has ended")),
            }
        };
        // An index may stay incomplete until an operator acts, so its watchers are told, as those of a live list are.
        let is_retried = |code: Code| code.is_retryable() && code != Code::Incomplete;
        let mut reply = self
            .request_retrying((&call.grain.kind, grain), is_retried, read)
            .await?;
        self.host.metrics.watch_evaluations.inc();
        let sources = Sources::detach(&mut reply);
        if !is_current() {
            return Some(None);
        }
        let result = match reply.revision {
            ran if ran == key.revision || ran == Revision(0) => reply.result,
            ran => self.check_other(revisions, ran, key).await.and(reply.result),
        };
        let update = result.and_then(|json| value(&json));
        Some(Some((update.unwrap_or_else(|it| Update::Failed(it, call.id)), sources)))
    }

    /// Refuses the result of a grain that runs another revision, if it would be shared and could depend on the caller.
    async fn check_other(&self, revisions: &TypeRevisions, ran: Revision, key: &WatchKey) -> Result<(), CallFailure> {
        if key.identity.is_some()
            || !Box::pin(self.modules.numbered(revisions, ran))
                .await?
                .code()
                .imports_caller()
        {
            return Ok(());
        }
        let detail = format!(
            "the grain runs revision {} instead of {}, with values that differ by caller",
            ran.0, key.revision.0
        );
        Err(CallFailure::before(Code::UpgradeFailed, detail))
    }

    fn finish(&self, watch: &mut Watch, mut update: Update) {
        if update.cost() > SMALL_VALUE && !self.has_room(update.cost()) {
            let detail = "the host has no memory available for a live read of this size: retry later";
            update = Update::Ended(CallFailure::before(Code::Overloaded, detail));
        }
        let same = watch.last.take().filter(|last| last.update == update);
        let is_new = same.is_none();
        let last = [same.unwrap_or_else(|| self.share(update))];
        let due = watch.subscribers.range(..watch.first_waiting);
        self.deliver_shared(&last, due.filter(|(_, subscriber)| is_new || !subscriber.has_begun));
        let due = watch.subscribers.range_mut(..watch.first_waiting);
        due.for_each(|(_, subscriber)| subscriber.has_begun = true);
        watch.last = last.into_iter().next();
    }

    /// `None` if the watch has ended. An equal one that has begun since has a task of its own.
    fn with_watch<T>(
        &self,
        (grain, key, id): (GrainId, &WatchKey, u64),
        act: impl FnOnce(&mut Watch) -> T,
    ) -> Option<T> {
        let mut state = self.lock();
        let watch = state.feeds.get_mut(&grain)?.watches.get_mut(key)?;
        (watch.id == id).then(|| act(watch))
    }
}

impl Watch {
    fn begin(&mut self) -> Option<()> {
        self.first_waiting = self.subscribers.last_key_value()?.0 + 1;
        self.revisions.clear();
        Some(())
    }

    /// `None` if the task must end, so that an idle watch of one grain has none.
    fn end_unless_changed(&mut self) -> Option<()> {
        let changed = self.changed.notified().now_or_never();
        self.is_running = changed.is_some();
        changed
    }
}

impl Drop for Watch {
    /// Lets its task end, and with that its subscriptions.
    fn drop(&mut self) {
        self.changed.notify_one();
    }
}

fn value(json: &[u8]) -> Result<Update, CallFailure> {
    let invalid = |error| CallFailure::before(Code::BadReply, format!("the method's value is not JSON: {error}"));
    let json = json::one_line(if json.is_empty() { b"null" } else { json }).map_err(invalid)?;
    Ok(Update::Value(json.into()))
}
