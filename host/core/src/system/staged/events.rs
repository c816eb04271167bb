//! The events that a running turn publishes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::TurnEffects;
use crate::api::{CallFailure, Code};
use crate::rng::Rng;
use crate::system::events::{Cursor, EVENT_LIMIT, Run, TOPIC_LIMIT, event_cost};

/// Bytes of one turn's events. They reach each subscriber's queue at once, and must fit into it.
const TURN_BYTE_LIMIT: usize = 4 << 20;

/// A turn's events.
#[derive(Debug, Default)]
pub(in crate::system) struct StagedEvents {
    pub(in crate::system) runs: BTreeMap<Arc<str>, Run>,
    pub(in crate::system) ephemeral: Vec<(Arc<str>, Arc<str>)>,
    new_topics: usize,
    bytes: usize,
}

impl TurnEffects {
    /// Publishes a durable event. `event` must be JSON on one line.
    pub fn publish(&mut self, topic: &str, event: Arc<str>) -> Result<(), CallFailure> {
        let cost = self.check_event(topic, &event)?;
        let topics = self.base.as_ref().map(|base| &base.topics);
        let staged = self.events.get_or_insert_default();
        if !staged.runs.contains_key(topic) {
            let head = topics.and_then(|topics| topics.head(topic));
            if head.is_none() && topics.map_or(0, |topics| topics.rings.len()) + staged.new_topics >= TOPIC_LIMIT {
                let detail = format!("the grain already has {TOPIC_LIMIT} topics: reuse one, or use ephemeral events");
                return Err(CallFailure::before(Code::BadTopic, detail));
            }
            staged.new_topics += usize::from(head.is_none());
            // Each topic gets its own epoch, so that a cursor of another topic causes a reset.
            let epoch = Rng::new(self.salt).draw().wrapping_add(staged.new_topics as u64).max(1);
            let (after, events) = (head.unwrap_or(Cursor { epoch, offset: 0 }), Vec::new());
            staged.runs.insert(topic.into(), Run { after, events });
        }
        staged.bytes += cost;
        staged.runs.get_mut(topic).expect("inserted above").events.push(event);
        Ok(())
    }

    /// Publishes an event without history, which needs no commit.
    pub fn publish_ephemeral(&mut self, topic: &str, event: Arc<str>) -> Result<(), CallFailure> {
        let cost = self.check_event(topic, &event)?;
        let staged = self.events.get_or_insert_default();
        staged.bytes += cost;
        staged.ephemeral.push((topic.into(), event));
        Ok(())
    }

    /// The position after the topic's last durable event, including this turn's.
    pub fn cursor(&self, topic: &str) -> Cursor {
        let staged = self.events.as_ref().and_then(|staged| staged.runs.get(topic));
        let staged = staged.map(|run| run.after.plus(run.events.len() as u64));
        let committed = || self.base.as_ref()?.topics.head(topic);
        staged.or_else(committed).unwrap_or(Cursor::START)
    }

    /// Returns the event's cost.
    fn check_event(&self, topic: &str, event: &str) -> Result<usize, CallFailure> {
        if event.len() > EVENT_LIMIT {
            let detail = format!("the event has {} bytes: at most {EVENT_LIMIT} are allowed", event.len());
            return Err(CallFailure::before(Code::TooLarge, detail));
        }
        let cost = topic.len() + event_cost(event);
        if self.events.as_ref().map_or(0, |staged| staged.bytes) + cost > TURN_BYTE_LIMIT {
            let detail = format!("one turn may publish at most {TURN_BYTE_LIMIT} bytes of events");
            return Err(CallFailure::before(Code::TooLarge, detail));
        }
        Ok(cost)
    }
}
