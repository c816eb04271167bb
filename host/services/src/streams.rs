//! Follows grains for this host's clients: live reads, subscriptions to topics, and the presence of users and connections.
//!
//! All clients of one grain share a `Feed`. `links` registers it with the hosts that may activate the grain and brings
//! back their notices, which `topics`, `watches` and `presence` act on. Results go to each connection's [`Inbox`]. An idle
//! feed has no task and keeps no grain in memory. `sources` follows whatever else a live read has read, and `sockets`
//! builds the WebSockets of handlers on a subscription.
//!
//! **Not here:** the protocol (`granary_grain::events::stream`), authorization and sockets (`granary_http`).

mod changes;
mod connections;
mod inbox;
mod links;
mod lists;
mod presence;
mod row_feed;
mod sockets;
mod sources;
mod topics;
mod watches;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_base::boxed;
use granary_base::fair_permits::FairPermits;
use granary_cluster::Handle;
use granary_core::api::{CallFailure, Code};
use granary_core::backoff::Backoff;
use granary_core::id::{GrainId, GrainName, GrainType, HostId, Revision};
use granary_core::identity::Identity;
use granary_core::message::Reply;
use granary_core::system::{Claim, Cursor, Publication};
use granary_grain::events::stream::{Input, Notice};
use granary_runtime::activation::{Budget, Hub};
use granary_runtime::calls::Invocation;
use granary_runtime::modules::{Modules, TypeRevisions};
use tokio::sync::{Notify, watch};

pub(crate) use self::changes::Changes;
pub use self::connections::Attachment;
pub use self::inbox::{Inbox, Shared, Update};
use self::links::Link;
pub use self::lists::{ListStream, Lists};
use self::presence::Users;
pub use self::sockets::Connection;
use self::sockets::Room;
use self::sources::RowFollowers;
use self::topics::Group;
use self::watches::{Watch, WatchKey};
use crate::claims::Claims;
use crate::local_host::LocalHost;
use crate::rows::RowService;

/// Requests in flight for all feeds. After a fail-over thousands are due at once, and calls must still be served.
/// They are shared among types and then grains, because a request may wait for a long turn.
const PARALLEL: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const LONGEST_RETRY: Duration = Duration::from_secs(2);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), LONGEST_RETRY);
/// How often feeds are compared with the deployed revisions and the cluster's configuration.
const MAINTENANCE: Duration = Duration::from_millis(250);
/// What a new stream must find in the memory budget.
const STREAM_BYTES: u64 = 32 << 10;

/// This host's live reads and subscriptions.
pub struct Streams {
    host: Arc<LocalHost>,
    modules: Modules,
    hub: Arc<Hub>,
    budget: Arc<Budget>,
    runtime: tokio::runtime::Handle,
    claims: Arc<Claims>,
    rows: Arc<RowService>,
    requests: FairPermits<GrainType, GrainId>,
    state: Mutex<State>,
    row_followers: Mutex<RowFollowers>,
    /// The rooms that take new WebSockets. Locked before a room.
    rooms: Mutex<HashMap<GrainId, Arc<Room>>>,
}

#[derive(Default)]
struct State {
    feeds: HashMap<GrainId, Box<Feed>>,
    links: HashMap<HostId, Link>,
    /// The leases of other hosts that this one is watching.
    leases: BTreeSet<(GrainId, Claim)>,
    last_id: u64,
}

/// All that this host's clients want of one grain.
struct Feed {
    grain: GrainName,
    revisions: Arc<TypeRevisions>,
    /// The revision that the clients were last told about.
    revision: Revision,
    /// The hosts where the feed is registered.
    peers: Vec<HostId>,
    /// Those that have yet to confirm it. Requests wait for them, or a commit could fall between request and notices.
    unconfirmed: watch::Sender<Vec<HostId>>,
    /// The commit that the last activation started from, unless there has been one since.
    activated: Option<u64>,
    topics: HashMap<Arc<str>, Vec<Group>>,
    watches: HashMap<Arc<WatchKey>, Watch>,
    /// The requests that wait for any change, by stream.
    followers: HashMap<u64, Arc<Notify>>,
    users: Users,
}

/// An open live read or subscription. Dropping it ends it.
pub struct Stream {
    streams: Arc<Streams>,
    grain: GrainId,
    id: u64,
    source: Source,
    user: Option<Arc<str>>,
}

enum Source {
    Topic(Arc<str>),
    Watch(Arc<WatchKey>),
    Changes,
    Connection(Arc<str>),
}

impl Streams {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        modules: &Modules,
        hub: &Arc<Hub>,
        budget: &Arc<Budget>,
        runtime: &tokio::runtime::Handle,
        claims: Arc<Claims>,
        rows: &Arc<RowService>,
    ) -> Arc<Streams> {
        Arc::new(Streams {
            host: host.clone(),
            modules: modules.clone(),
            hub: hub.clone(),
            budget: budget.clone(),
            runtime: runtime.clone(),
            claims,
            rows: rows.clone(),
            requests: FairPermits::new(PARALLEL),
            state: Mutex::default(),
            row_followers: Mutex::default(),
            rooms: Mutex::default(),
        })
    }

    /// Sends a topic's events after `cursor`, or from now on, to `inbox`. The caller has authorized `identity`.
    pub fn subscribe(
        self: &Arc<Self>,
        (grain, topic): (&GrainName, &str),
        cursor: Option<Cursor>,
        identity: &Identity,
        inbox: &Arc<Inbox>,
    ) -> Result<Stream, CallFailure> {
        self.open(grain, identity, STREAM_BYTES, |feed, id| {
            let topic = Arc::<str>::from(topic);
            self.join_topic(feed, (&topic, cursor), id, inbox);
            Source::Topic(topic)
        })
    }

    /// Sends the value of a read to `inbox`, now and whenever it changes. The caller has authorized the call, and its
    /// arguments are for `revision`.
    pub fn watch(
        self: &Arc<Self>,
        call: &Invocation,
        revision: Revision,
        inbox: &Arc<Inbox>,
    ) -> Result<Stream, CallFailure> {
        self.open(&call.grain, &call.identity, STREAM_BYTES, |feed, id| {
            Source::Watch(self.join_watch(feed, (call, revision), id, inbox))
        })
    }

    /// Keeps up with deploys, reconfigurations and leases until the task is dropped.
    #[boxed]
    pub async fn maintain(self: Arc<Self>) {
        let mut known = None;
        loop {
            tokio::time::sleep(MAINTENANCE).await;
            self.hub.expire(self.host.now());
            let config = self.host.cluster().and_then(Handle::config);
            let is_new = config.as_ref().map(Arc::as_ptr) != known.as_ref().map(Arc::as_ptr);
            known = config;
            let State { feeds, links, .. } = &mut *self.lock();
            for feed in feeds.values_mut() {
                if is_new {
                    self.register_feed(feed, links, known.as_deref(), false);
                }
                self.note_deploy(feed);
                self.refresh_after_deploys(feed);
            }
        }
    }

    fn open(
        self: &Arc<Self>,
        grain: &GrainName,
        identity: &Identity,
        bytes: u64,
        join: impl FnOnce(&mut Feed, u64) -> Source,
    ) -> Result<Stream, CallFailure> {
        if self.budget.take(bytes).is_none() {
            let detail = "the host's memory budget has no room for another stream: retry later, or on another host";
            return Err(CallFailure::before(Code::Overloaded, detail));
        }
        let (revisions, grain_id) = (self.modules.revisions(&grain.kind)?, grain.id());
        let State {
            feeds, links, last_id, ..
        } = &mut *self.lock();
        let feed = feeds.entry(grain_id).or_insert_with(|| {
            let mut feed = Feed::new(grain, revisions);
            let config = self.host.cluster().and_then(Handle::config);
            self.register_feed(&mut feed, links, config.as_deref(), true);
            feed
        });
        *last_id += 1;
        let user = identity.user().map(|user| user.subject.clone());
        user.iter().for_each(|user| self.enter(feed, user));
        Ok(Stream {
            streams: self.clone(),
            grain: grain_id,
            id: *last_id,
            source: join(feed, *last_id),
            user,
        })
    }

    fn notice(self: &Arc<Self>, feed: &mut Feed, notice: Notice) {
        match notice {
            Notice::Changed => {
                feed.activated = None;
                self.refresh_watches(feed);
                feed.notify_followers();
                self.declare_if_unrecorded(feed);
            }
            // Otherwise the requests that a doubt causes could activate the grain again, without end.
            Notice::Activated(seq) if feed.activated.replace(seq) == Some(seq) => {}
            Notice::Activated(_) | Notice::Displaced => self.doubt(feed),
            Notice::Published(publication) => {
                for (topic, run) in &publication.runs {
                    match &**topic {
                        Publication::REPLACED => self.follow_topics(feed, || Input::Replaced),
                        _ => self.follow_topic(feed, topic, || Input::Pushed(run.clone())),
                    }
                }
                self.pass_ephemeral(feed, &publication.ephemeral);
                if publication.has_removed {
                    self.doubt(feed);
                }
            }
        }
    }

    /// Checks everything that the feed knows, because a notice may have been lost.
    fn doubt(self: &Arc<Self>, feed: &mut Feed) {
        self.follow_topics(feed, || Input::Doubt);
        self.refresh_watches(feed);
        feed.notify_followers();
        self.declare(feed);
    }

    fn note_deploy(self: &Arc<Self>, feed: &mut Feed) {
        let revision = feed.revisions.current().revision;
        if std::mem::replace(&mut feed.revision, revision) == revision {
            return;
        }
        let groups = feed.topics.values().flatten().map(|group| &group.subscribers);
        let watches = feed.watches.values().map(|watch| &watch.subscribers);
        self.deliver(vec![Update::Deployed], groups.chain(watches).flatten());
        // The new revision may have hooks for users and none for connections, or the reverse.
        feed.users.version += 1;
        self.declare(feed);
    }

    /// Makes a request of a feed until it has a result that retrying would not change. Returns `None` once the feed or
    /// the host has ended.
    async fn request<F: Future<Output = Reply>>(
        self: &Arc<Self>,
        (kind, grain): (&GrainType, GrainId),
        ask: impl Fn() -> F,
    ) -> Option<Reply> {
        self.request_retrying((kind, grain), Code::is_retryable, ask).await
    }

    /// Like [`Streams::request`], but `is_retried` says which failures are no result.
    async fn request_retrying<F: Future<Output = Reply>>(
        self: &Arc<Self>,
        (kind, grain): (&GrainType, GrainId),
        is_retried: impl Fn(Code) -> bool,
        ask: impl Fn() -> F,
    ) -> Option<Reply> {
        self.until_registered(grain).await?;
        let mut backoff = BACKOFF;
        while !self.host.calls.has_stopped_effects() {
            let permit = self.requests.acquire(kind, &grain, 1).await;
            let reply = Box::pin(ask()).await;
            drop(permit);
            if let Some(by) = reply.by {
                self.register_at(grain, by.host);
            }
            if !reply.result.as_ref().is_err_and(|failure| is_retried(failure.code)) {
                return Some(reply);
            }
            tokio::time::sleep(backoff.advance()).await;
            self.lock().feeds.get(&grain)?;
        }
        None
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }
}

impl State {
    fn remove_if_unused(&mut self, grain: GrainId) {
        let is_unused = |feed: &Feed| {
            feed.topics.is_empty() && feed.watches.is_empty() && feed.followers.is_empty() && feed.users.is_unused()
        };
        if self.feeds.get(&grain).is_some_and(|feed| is_unused(feed)) {
            for peer in self.feeds.remove(&grain).into_iter().flat_map(|feed| feed.peers) {
                self.links
                    .get_mut(&peer)
                    .into_iter()
                    .for_each(|link| link.set(grain, false));
            }
        }
    }
}

impl Feed {
    fn new(grain: &GrainName, revisions: Arc<TypeRevisions>) -> Box<Feed> {
        Box::new(Feed {
            grain: grain.clone(),
            revision: revisions.current().revision,
            revisions,
            peers: Vec::new(),
            unconfirmed: watch::Sender::default(),
            activated: None,
            topics: HashMap::new(),
            watches: HashMap::new(),
            followers: HashMap::new(),
            users: Users::default(),
        })
    }
}

impl Stream {
    /// Names the stream's updates in its [`Inbox`].
    pub fn id(&self) -> u64 {
        self.id
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let (streams, mut state) = (&self.streams, self.streams.lock());
        if let Some(feed) = state.feeds.get_mut(&self.grain) {
            match &self.source {
                Source::Topic(topic) => streams.leave_topic(feed, topic, self.id),
                Source::Watch(key) => streams.leave_watch(feed, key, self.id),
                Source::Connection(id) => streams.detach(feed, id.clone()),
                Source::Changes => drop(feed.followers.remove(&self.id)),
            }
            self.user.take().into_iter().for_each(|user| streams.exit(feed, user));
        }
        state.remove_if_unused(self.grain);
    }
}

impl std::fmt::Debug for Streams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Streams").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Stream({})", self.id)
    }
}
