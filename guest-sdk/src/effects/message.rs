//! One-way messages to other grains.

use std::time::Duration;

use crate::call::CallTo;
use crate::{Call, Context, Grain};

use super::sink::{self, Sink};
use super::{EffectError, millis};

/// The recipient and delay of a message whose method is yet to be chosen. See [`Context::send`].
#[derive(Debug, Clone)]
pub struct Message<'c> {
    ctx: &'c Context,
    to: CallTo,
    delay: Duration,
}

impl Sink for Message<'_> {
    type Recorded = ();

    fn target(&self) -> &CallTo {
        &self.to
    }

    fn record(&self, call: Call<()>) -> Result<(), EffectError> {
        self.ctx.send_call(call, self.delay)
    }
}

impl Context {
    /// Sends a one-way message: `ctx.send::<Account>("bob").deposit(5)?`.
    ///
    /// The message leaves once this turn is durable and takes effect exactly once. Messages from one grain to another
    /// arrive in order. Nothing waits for the recipient, so messages cannot deadlock, and a grain may send to itself.
    /// The method's return value, or its `Err`, is discarded.
    pub fn send<G: Grain>(&self, key: impl Into<String>) -> G::MessageMethods<Message<'_>> {
        self.send_after::<G>(key, Duration::ZERO)
    }

    /// Sends a message after a delay. It takes its place in the order when it becomes due, and cannot be cancelled; a
    /// [schedule](Self::schedule) can.
    pub fn send_after<G: Grain>(&self, key: impl Into<String>, delay: Duration) -> G::MessageMethods<Message<'_>> {
        From::from(Message {
            ctx: self,
            to: CallTo::new::<G>(key.into()),
            delay,
        })
    }

    /// Sends a prepared call as a message. With [`Call::new`], this reaches a type that this crate does not know.
    ///
    /// # Errors
    /// `unknown_type`, `unknown_method`, `bad_arguments`, `too_large`, `outbox_full` or `effect_not_allowed`.
    pub fn send_call<T, E>(&self, call: Call<T, E>, delay: Duration) -> Result<(), EffectError> {
        self.link.send(sink::raw(call)?, millis(delay))
    }

    /// Deletes this grain, its schedules and its pending requests when this turn commits. The turn's reply and the
    /// grain's messages are still delivered. A later call or message creates a new grain.
    ///
    /// # Errors
    /// `effect_not_allowed`.
    pub fn delete_self(&self) -> Result<(), EffectError> {
        self.link.delete_self()
    }
}
