//! This host's session with each host that may activate a grain that it follows, itself included.
//!
//! A link has at most two RPCs open, whatever the number of grains: a long poll, and a change of interests.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use granary_cluster::{Router, Topic};
use granary_core::id::{GrainId, HostId};
use granary_core::system::Encoding;
use granary_grain::events::stream::{Notice, SessionId, SessionRequest};
use granary_protocol::configuration::config::Config;
use granary_protocol::slot::Slot;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Feed, State, Streams};

const RPC_TIMEOUT: Duration = Duration::from_secs(5);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// How often a host that seems alive but cannot be reached makes this one check the grains that it could have.
const DOUBT_PAUSE: Duration = Duration::from_secs(5);
/// How long a feed's first requests wait for its registrations. A later confirmation raises a doubt instead.
const REGISTRATION_WAIT: Duration = Duration::from_secs(1);

/// The grains that this host follows at one peer.
#[derive(Debug, Default)]
pub(super) struct Link {
    grains: HashSet<GrainId>,
    /// Those that were added or removed since the peer was last told.
    changes: HashSet<GrainId>,
    changed: Arc<Notify>,
    /// The last session has failed, and no other has been opened.
    is_broken: bool,
}

enum SessionEnd {
    NotOpened,
    Lost,
    /// The link has no grains left, and has been removed.
    Unused,
}

impl Link {
    pub(super) fn set(&mut self, grain: GrainId, follows: bool) {
        match follows {
            true => self.grains.insert(grain),
            false => self.grains.remove(&grain),
        };
        self.changes.insert(grain);
        self.changed.notify_one();
    }
}

impl Streams {
    /// Serves other hosts' session requests.
    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add_topic(Topic::Streams, self.clone(), |streams, _, request| async move {
            let request = SessionRequest::from_bytes(&request).ok()?;
            let response = streams.hub.serve_peer(streams.host.clock, &request).await;
            Some(response.to_bytes().into())
        });
    }

    /// Registers a feed with this host and the grain's replicas. An activation may outlast its host's replica, so the
    /// feed stays registered with earlier ones for as long as they are members.
    pub(super) fn register_feed(
        self: &Arc<Self>,
        feed: &mut Feed,
        links: &mut HashMap<HostId, Link>,
        config: Option<&Config>,
        is_new: bool,
    ) {
        let (me, grain) = (self.host.id, feed.grain.id());
        let is_member =
            |peer: HostId| config.is_some_and(|config| config.members.iter().any(|member| member.host == peer));
        for removed in feed.peers.extract_if(.., |peer| *peer != me && !is_member(*peer)) {
            links
                .get_mut(&removed)
                .into_iter()
                .for_each(|link| link.set(grain, false));
        }
        let replicas = config.iter().flat_map(|config| config.replicas(Slot::of(grain)));
        for peer in replicas.copied().chain([me]) {
            if self.add_peer(feed, links, peer) && is_new {
                feed.unconfirmed.send_modify(|peers| peers.push(peer));
            }
        }
    }

    /// Registers a feed with the host that has just responded for its grain, which need not be a replica.
    pub(super) fn register_at(self: &Arc<Self>, grain: GrainId, peer: HostId) {
        let State { feeds, links, .. } = &mut *self.lock();
        if let Some(feed) = feeds.get_mut(&grain) {
            self.add_peer(feed, links, peer);
        }
    }

    pub(super) async fn until_registered(&self, grain: GrainId) -> Option<()> {
        let mut unconfirmed = self.lock().feeds.get(&grain)?.unconfirmed.subscribe();
        let confirmed = async { unconfirmed.wait_for(Vec::is_empty).await.is_ok() };
        if tokio::time::timeout(REGISTRATION_WAIT, confirmed).await.is_err() {
            self.lock().feeds.get(&grain)?.unconfirmed.send_modify(Vec::clear);
        }
        Some(())
    }

    /// Returns whether a confirmation is to be expected soon.
    fn add_peer(self: &Arc<Self>, feed: &mut Feed, links: &mut HashMap<HostId, Link>, peer: HostId) -> bool {
        if feed.peers.contains(&peer) {
            return false;
        }
        feed.peers.push(peer);
        let link = links.entry(peer).or_insert_with(|| {
            self.runtime.spawn(self.clone().run_link(peer));
            Link::default()
        });
        link.set(feed.grain.id(), true);
        !link.is_broken
    }

    /// Keeps a session open for as long as the link has grains.
    async fn run_link(self: Arc<Self>, peer: HostId) {
        let (mut doubted, mut may_have_committed) = (None::<Instant>, true);
        loop {
            match self.run_session(peer).await {
                SessionEnd::Unused => return,
                SessionEnd::Lost => (doubted, may_have_committed) = (None, true),
                SessionEnd::NotOpened => {}
            }
            let seems_alive = self
                .host
                .cluster()
                .is_none_or(|cluster| cluster.others().contains(&peer));
            let doubts = may_have_committed && doubted.is_none_or(|at| at.elapsed() >= DOUBT_PAUSE);
            // A peer that is down needs one last doubt, after it could still commit.
            may_have_committed = seems_alive || may_have_committed && !doubts;
            doubted = doubts.then(Instant::now).or(doubted);
            if self.break_link(peer, doubts).is_none() {
                return;
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Returns `None` if the link has been removed instead.
    fn break_link(self: &Arc<Self>, peer: HostId, doubts: bool) -> Option<()> {
        let state = &mut *self.lock();
        let link = used_link(&mut state.links, peer)?;
        link.is_broken = true;
        link.changes.clear();
        for grain in link.grains.iter().filter(|_| doubts) {
            if let Some(feed) = state.feeds.get_mut(grain) {
                confirm(feed, peer);
                self.doubt(feed);
            }
        }
        Some(())
    }

    async fn run_session(self: &Arc<Self>, peer: HostId) -> SessionEnd {
        let session = getrandom::u64().expect("the kernel's random numbers are there once the system has started");
        if self.ask(peer, SessionRequest::Open(session)).await.is_none() {
            return SessionEnd::NotOpened;
        }
        let changed = {
            let mut state = self.lock();
            let link = state.links.get_mut(&peer).expect("only its task removes a link");
            (link.changes, link.is_broken) = (link.grains.clone(), false);
            link.changed.clone()
        };
        tokio::select! {
            _ = self.send_interests(peer, session, &changed) => SessionEnd::Lost,
            end = self.receive_notices(peer, session) => end,
        }
    }

    /// Returns only when the session is lost.
    async fn send_interests(self: &Arc<Self>, peer: HostId, session: SessionId, changed: &Notify) -> Option<()> {
        loop {
            let changes: Vec<_> = {
                let mut state = self.lock();
                let link = state.links.get_mut(&peer)?;
                let changes = std::mem::take(&mut link.changes).into_iter();
                changes.map(|grain| (grain, link.grains.contains(&grain))).collect()
            };
            if changes.is_empty() {
                changed.notified().await;
                continue;
            }
            self.ask(peer, SessionRequest::Follow(session, changes.clone())).await?;
            let mut state = self.lock();
            for (grain, _) in changes.into_iter().filter(|(_, follows)| *follows) {
                if let Some(feed) = state.feeds.get_mut(&grain).filter(|feed| !confirm(feed, peer)) {
                    self.doubt(feed);
                }
            }
        }
    }

    async fn receive_notices(self: &Arc<Self>, peer: HostId, session: SessionId) -> SessionEnd {
        while let Some(notices) = self.ask(peer, SessionRequest::Poll(session)).await {
            let is_idle = notices.is_empty();
            for (grain, notice) in notices {
                if let Some(feed) = self.lock().feeds.get_mut(&grain) {
                    self.notice(feed, notice);
                }
            }
            if is_idle && used_link(&mut self.lock().links, peer).is_none() {
                return SessionEnd::Unused;
            }
            // This host's own session may always have more.
            tokio::task::yield_now().await;
        }
        SessionEnd::Lost
    }

    /// `None` if the session has ended, or if a response may have been lost.
    async fn ask(&self, peer: HostId, request: SessionRequest) -> Option<Vec<(GrainId, Notice)>> {
        if peer == self.host.id {
            return self.hub.serve(self.host.clock, &request).await;
        }
        let mut bytes = vec![Topic::Streams as u8];
        request.put(&mut bytes);
        let response = self.host.cluster()?.call(peer, bytes.into(), RPC_TIMEOUT).await.ok()?;
        Option::from_bytes(&response).ok()?
    }
}

/// Stops waiting for a peer's confirmation, and returns whether the feed was waiting.
fn confirm(feed: &Feed, peer: HostId) -> bool {
    let remove = |peers: &mut Vec<HostId>| peers.extract_if(.., |other| *other == peer).count() > 0;
    feed.unconfirmed.send_if_modified(remove)
}

/// The link to a peer. One without grains is removed instead.
fn used_link(links: &mut HashMap<HostId, Link>, peer: HostId) -> Option<&mut Link> {
    if links.get(&peer)?.grains.is_empty() {
        links.remove(&peer);
    }
    links.get_mut(&peer)
}
