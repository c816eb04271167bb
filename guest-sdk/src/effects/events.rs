//! Events for the clients that subscribe to a grain's topics.

use serde::Serialize;

use crate::Context;

use super::EffectError;

impl Context {
    /// Publishes an event as part of this turn's commit: `ctx.publish("messages", &message)?`.
    ///
    /// The type must declare the topic with `#[topic("messages")]`.
    /// Subscribers get it once the commit is durable, in order. The topic keeps its latest events, so that a client can
    /// resume after a disconnection.
    ///
    /// # Errors
    /// `effect_not_allowed`, `bad_topic`, `too_large`, or `bad_arguments` if the event cannot be serialized as JSON.
    pub fn publish(&self, topic: &str, event: &(impl Serialize + ?Sized)) -> Result<(), EffectError> {
        self.link.publish(topic, &json(event)?)
    }

    /// Sends an event to the topic's current subscribers when this turn ends, unless it panics. The event has no history
    /// and needs no commit, so a `#[read]` method can publish a cursor position without any write to disk.
    ///
    /// # Errors
    /// As [`Context::publish`], but reads and volatile types are allowed.
    pub fn publish_ephemeral(&self, topic: &str, event: &(impl Serialize + ?Sized)) -> Result<(), EffectError> {
        self.link.publish_ephemeral(topic, &json(event)?)
    }

    /// The position after the topic's last durable event, including this turn's. Return it together with the state: a
    /// client that subscribes from there gets exactly the events that the state does not reflect yet.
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
    serde_json::to_vec(event).map_err(invalid)
}
