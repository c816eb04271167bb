//! Events for the clients that subscribe to a grain's topics.

use serde::Serialize;

use crate::{Context, finite};

use super::EffectError;

impl Context {
    /// Publishes an event as part of this turn's commit.
    ///
    /// The type must declare the topic with [`#[topic]`](macro@crate::topic), which has an example. Subscribers receive
    /// a topic's events in order, once the commit is durable. The topic retains its latest events, so that a client can
    /// resume after a disconnection.
    ///
    /// # Errors
    /// `effect_not_allowed`, `bad_topic`, `too_large`, or `bad_arguments` if the event cannot be serialized as JSON.
    pub fn publish(&self, topic: &str, event: &(impl Serialize + ?Sized)) -> Result<(), EffectError> {
        self.note_effect(json(event).and_then(|json| self.link.publish(topic, &json)))
    }

    /// Sends an event to the topic's current subscribers when this turn ends, unless it panics.
    ///
    /// The event is not retained and needs no commit, so a `#[read]` method can publish it without writing to disk. It
    /// may be lost if a host fails.
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// use granary_sdk::effects::EffectError;
    ///
    /// fn show_typing(ctx: &Context, name: &str) -> Result<(), EffectError> {
    ///     ctx.publish_ephemeral("typing", name)
    /// }
    /// ```
    ///
    /// # Errors
    /// As for [`Context::publish`], except that reads and volatile types are allowed.
    pub fn publish_ephemeral(&self, topic: &str, event: &(impl Serialize + ?Sized)) -> Result<(), EffectError> {
        self.note_effect(json(event).and_then(|json| self.link.publish_ephemeral(topic, &json)))
    }

    /// Returns the position after the topic's last durable event, including this turn's.
    ///
    /// Return it together with the state: a client that subscribes from this cursor receives exactly the events that
    /// the state does not reflect yet. See [`#[topic]`](macro@crate::topic) for an example.
    pub fn cursor(&self, topic: &str) -> String {
        self.link.cursor(topic)
    }
}

fn json(event: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, EffectError> {
    let invalid = |error| {
        EffectError::new(
            "bad_arguments",
            format!("the event cannot be serialized as JSON: {error}"),
        )
    };
    finite::to_json(event).map_err(invalid)
}
