//! Subscriptions: drives a [`Follower`] for each position that subscribers of a topic are at.
//!
//! A client that resumes has a position of its own until it has caught up. Then its group merges with the others.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, RequestId};
use granary_core::message::Work;
use granary_core::system::{Cursor, Encoding, Run, SystemWork};
use granary_grain::events::stream::{Follower, Input, Output};

use super::inbox::{Inbox, Subscriber, Subscribers, Update};
use super::{Feed, REQUEST_TIMEOUT, Streams};

/// The subscribers of one topic that are at the same position.
#[derive(Debug)]
pub(super) struct Group {
    /// The stream that began the group.
    id: u64,
    follower: Follower,
    pub(super) subscribers: Subscribers,
}

impl Streams {
    pub(super) fn join_topic(
        self: &Arc<Self>,
        feed: &mut Feed,
        (topic, cursor): (&Arc<str>, Option<Cursor>),
        id: u64,
        inbox: &Arc<Inbox>,
    ) {
        self.host.metrics.subscriptions.inc();
        let (groups, mut out) = (feed.topics.entry(topic.clone()).or_default(), Vec::new());
        let fits =
            |group: &Group| group.follower.cursor() == cursor || cursor.is_none() && group.follower.settled().is_some();
        let at = groups.iter().position(fits).unwrap_or_else(|| {
            let (follower, subscribers) = (Follower::new(cursor, &mut out), Subscribers::new());
            groups.push(Group {
                id,
                follower,
                subscribers,
            });
            groups.len() - 1
        });
        let (group, mut subscriber) = (&mut groups[at], Subscriber::new(inbox));
        if let Some(cursor) = group.follower.settled() {
            subscriber.has_begun = true;
            self.deliver(vec![Update::Ready(cursor)], [(&id, &subscriber)]);
        }
        group.subscribers.insert(id, subscriber);
        self.carry_out((&feed.grain, topic), group, out);
    }

    pub(super) fn leave_topic(&self, feed: &mut Feed, topic: &str, id: u64) {
        self.host.metrics.subscriptions.dec();
        let Some(groups) = feed.topics.get_mut(topic) else {
            return;
        };
        groups.retain_mut(|group| group.subscribers.remove(&id).is_none() || !group.subscribers.is_empty());
        if groups.is_empty() {
            feed.topics.remove(topic);
        }
    }

    /// Gives an input to all groups of all topics.
    pub(super) fn follow_topics(self: &Arc<Self>, feed: &mut Feed, input: impl Fn() -> Input) {
        for topic in feed.topics.keys().cloned().collect::<Vec<_>>() {
            self.follow_topic(feed, &topic, &input);
        }
    }

    /// Gives an input to all groups of a topic.
    pub(super) fn follow_topic(self: &Arc<Self>, feed: &mut Feed, topic: &Arc<str>, input: impl Fn() -> Input) {
        let Some(groups) = feed.topics.get_mut(topic) else {
            return;
        };
        for group in groups.iter_mut() {
            let mut out = Vec::new();
            group.follower.handle(input(), &mut out);
            self.carry_out((&feed.grain, topic), group, out);
        }
        merge(groups);
    }

    pub(super) fn pass_ephemeral(&self, feed: &Feed, events: &[(Arc<str>, Arc<str>)]) {
        for events in events.chunk_by(|(a, _), (b, _)| a == b) {
            if let Some(groups) = feed.topics.get(&events[0].0) {
                let subscribers = groups.iter().flat_map(|group| &group.subscribers);
                let updates = events.iter().map(|(_, json)| Update::Event(None, json.clone()));
                self.deliver(
                    updates.collect(),
                    subscribers.filter(|(_, subscriber)| subscriber.has_begun),
                );
            }
        }
    }

    fn carry_out(self: &Arc<Self>, (grain, topic): (&GrainName, &Arc<str>), group: &mut Group, out: Vec<Output>) {
        let mut updates = Vec::with_capacity(out.len());
        for output in out {
            match output {
                Output::Read(cursor) => {
                    let read = self
                        .clone()
                        .read_topic((grain.clone(), topic.clone()), group.id, cursor);
                    self.runtime.spawn(read);
                }
                Output::Ready(cursor) => {
                    let new = group.subscribers.iter().filter(|(_, subscriber)| !subscriber.has_begun);
                    self.deliver(vec![Update::Ready(cursor)], new);
                    let subscribers = group.subscribers.values_mut();
                    subscribers.for_each(|subscriber| subscriber.has_begun = true);
                }
                Output::Event(cursor, json) => updates.push(Update::Event(Some(cursor), json)),
                Output::Gap(cursor, missed) => updates.push(Update::Gap(cursor, missed)),
                Output::Reset(cursor) => updates.push(Update::Reset(cursor)),
            }
        }
        self.deliver(updates, &group.subscribers);
    }

    async fn read_topic(
        self: Arc<Self>,
        (grain, topic): (GrainName, Arc<str>),
        group: u64,
        cursor: Option<Cursor>,
    ) -> Option<()> {
        let work = Work::System(Arc::new(SystemWork::ReadTopic(topic.clone(), cursor)));
        let (calls, id) = (&self.host.calls, RequestId([0; 16]));
        let read = || calls.serve(calls.envelope(id, grain.clone(), work.clone(), None, REQUEST_TIMEOUT));
        let reply = self.request((&grain.kind, grain.id()), read).await?;
        self.host.metrics.topic_reads.inc();
        let invalid = |error| CallFailure::before(Code::Internal, format!("invalid reply from {grain}: {error}"));
        let run = reply.result.and_then(|bytes| Run::from_bytes(&bytes).map_err(invalid));
        let mut state = self.lock();
        let groups = state.feeds.get_mut(&grain.id())?.topics.get_mut(&topic)?;
        let at = groups.iter().position(|other| other.id == group)?;
        match run {
            Ok(run) => {
                let mut out = Vec::new();
                groups[at].follower.handle(Input::Read(run), &mut out);
                self.carry_out((&grain, &topic), &mut groups[at], out);
                merge(groups);
            }
            Err(failure) => self.deliver(vec![Update::Ended(failure)], &groups.swap_remove(at).subscribers),
        }
        Some(())
    }
}

/// Merges the groups that have settled at the same position.
fn merge(groups: &mut Vec<Group>) {
    let position = |group: &Group| group.follower.settled().map(|cursor| (cursor.epoch, cursor.offset));
    groups.sort_by_key(|group| (position(group), std::cmp::Reverse(group.subscribers.len())));
    groups.dedup_by(|smaller, larger| {
        let is_same = position(larger).is_some() && position(larger) == position(smaller);
        if is_same {
            larger.subscribers.extend(std::mem::take(&mut smaller.subscribers));
        }
        is_same
    });
}
