//! Live reads: runs a read method again after each change, once for all clients that would get the same value.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainId, Revision};
use granary_core::identity::Identity;
use granary_core::system::Encoding;
use granary_grain::json;
use granary_runtime::calls::{Freshness, Invocation};
use granary_runtime::modules::TypeRevisions;

use super::inbox::{Inbox, Shared, Subscriber, Subscribers, Update};
use super::{Feed, REQUEST_TIMEOUT, Streams};

/// The shortest pause between evaluations. Changes coalesce meanwhile, so watchers cannot crowd out a busy grain's calls.
const PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// Each watch keeps its last value. The limit on streams bounds those up to this size.
const SMALL_VALUE: usize = 16 << 10;

/// All that a value depends on, besides its grain.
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
    is_outdated: bool,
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
                freshness: Freshness::Newest,
                span: None,
                ..call.clone()
            }),
            subscribers: Subscribers::new(),
            first_waiting: id,
            last: None,
            is_outdated: false,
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

    fn refresh(self: &Arc<Self>, key: &Arc<WatchKey>, watch: &mut Watch) {
        watch.is_outdated = true;
        if !std::mem::replace(&mut watch.is_running, true) {
            let evaluate = self.clone().evaluate(key.clone(), watch.id, watch.call.clone());
            self.runtime.spawn(evaluate);
        }
    }

    /// Runs the read until its result is up to date.
    async fn evaluate(self: Arc<Self>, key: Arc<WatchKey>, id: u64, call: Arc<Invocation>) -> Option<()> {
        let (grain, revisions) = (call.grain.id(), self.modules.revisions(&call.grain.kind).ok()?);
        let is_current = || revisions.current().revision == key.revision;
        loop {
            self.with_watch((grain, &key, id), Watch::begin)??;
            let (began, mut reply) = (tokio::time::Instant::now(), None);
            if is_current() {
                let read = || self.host.calls.invoke(Invocation::clone(&call));
                reply = Some(self.request((&call.grain.kind, grain), read).await?);
                self.host.metrics.watch_evaluations.inc();
            }
            // After a deploy the arguments may mean something else. The watchers then open the read again, unless a
            // rollback comes first.
            let Some(reply) = reply.filter(|_| is_current()) else {
                self.with_watch((grain, &key, id), |watch| watch.is_outdated = true)?;
                tokio::time::sleep(LONGEST_PAUSE).await;
                continue;
            };
            let result = match reply.revision {
                ran if ran == key.revision || ran == Revision(0) => reply.result,
                ran => self.check_other(&revisions, ran, &key).await.and(reply.result),
            };
            let update = result
                .and_then(|json| value(&json))
                .unwrap_or_else(|failure| Update::Failed(failure, call.id));
            self.with_watch((grain, &key, id), |watch| self.finish(watch, update))?;
            // A slow read gets at most half of its grain's time, but a fail-over must not delay the next one much.
            tokio::time::sleep(began.elapsed().clamp(PAUSE, LONGEST_PAUSE)).await;
        }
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
    /// Begins an evaluation if one is needed. Otherwise the task must end.
    fn begin(&mut self) -> Option<()> {
        self.is_running = std::mem::take(&mut self.is_outdated);
        self.first_waiting = self.subscribers.last_key_value()?.0 + 1;
        self.is_running.then_some(())
    }
}

fn value(json: &[u8]) -> Result<Update, CallFailure> {
    let invalid = |error| CallFailure::before(Code::BadReply, format!("the method's value is not JSON: {error}"));
    let json = json::one_line(if json.is_empty() { b"null" } else { json }).map_err(invalid)?;
    Ok(Update::Value(json.into()))
}
