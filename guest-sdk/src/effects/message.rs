//! One-way messages to other grains.

use std::time::Duration;

use crate::call::CallTo;
use crate::{Call, Context, Grain};

use super::sink::{self, Sink};
use super::{EffectError, millis};

/// The builder state of a message that still needs its method. See [`Context::send`].
#[derive(Debug, Clone)]
pub struct Message<'c> {
    ctx: &'c Context,
    to: CallTo,
    delay: Duration,
}

impl Sink for Message<'_> {
    fn target(&self) -> &CallTo {
        &self.to
    }

    fn record(&self, call: Call<()>) -> Result<(), EffectError> {
        self.ctx.send_call(call, self.delay)
    }
}

impl Context {
    /// Sends a one-way message to the grain of type `G` with this key.
    ///
    /// On the returned value, call the method that the recipient is to run. It can be any method but a read.
    ///
    /// ```
    /// # use granary_sdk::prelude::*;
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Counter { value: i64 }
    /// # #[grain]
    /// # impl Counter {
    /// #     pub fn add(&mut self, n: i64) -> i64 { self.value += n; self.value }
    /// # }
    /// use granary_sdk::effects::EffectError;
    ///
    /// fn count_visit(ctx: &Context) -> Result<(), EffectError> {
    ///     ctx.send::<Counter>("visits").add(1)
    /// }
    /// # let host = granary_sdk::testing::Host::new().with::<Counter>();
    /// # count_visit(host.outside()).unwrap();
    /// # host.settle();
    /// # assert_eq!(host.grain::<Counter>("visits").add(0), Ok(1));
    /// ```
    ///
    /// The message is sent once this turn is durable, and takes effect exactly once. Messages from one grain to another
    /// arrive in order. Nothing waits for the recipient, so messages cannot deadlock, and a grain may send to itself.
    /// The method's return value is discarded. See [`effects`](crate::effects#failures-of-the-receiving-method) for
    /// what happens if it fails.
    ///
    /// # Errors
    /// The generated method fails like [`Context::send_call`].
    pub fn send<G: Grain>(&self, key: impl Into<String>) -> G::MessageMethods<Message<'_>> {
        self.send_after::<G>(key, Duration::ZERO)
    }

    /// Like [`Context::send`], but delivers the message after a delay.
    ///
    /// The message is ordered with the others when it becomes due. It cannot be cancelled; use a
    /// [schedule](Self::schedule) if you need that.
    pub fn send_after<G: Grain>(&self, key: impl Into<String>, delay: Duration) -> G::MessageMethods<Message<'_>> {
        From::from(Message {
            ctx: self,
            to: CallTo::new::<G>(key.into()),
            delay,
        })
    }

    /// Sends a prepared call as a message, after a delay. With [`Call::new`], this needs no typed client.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use granary_sdk::prelude::*;
    /// use granary_sdk::effects::EffectError;
    ///
    /// fn count_visit(ctx: &Context) -> Result<(), EffectError> {
    ///     ctx.send_call(Call::<()>::new("counter", "visits", "add", &(1,)), Duration::ZERO)
    /// }
    /// ```
    ///
    /// # Errors
    /// `unknown_type`, `unknown_method`, `bad_arguments`, `bad_key`, `too_large`, `outbox_full` or
    /// `effect_not_allowed` in a turn that [cannot have effects](crate::effects).
    pub fn send_call<T, E>(&self, call: Call<T, E>, delay: Duration) -> Result<(), EffectError> {
        self.note_effect(sink::raw(call).and_then(|call| self.link.send(call, millis(delay))))
    }

    /// Deletes this grain, its schedules and its pending requests when this turn commits. The turn's reply and the
    /// grain's messages are still delivered. A later call or message creates a new grain.
    ///
    /// See [`Context::schedule`] for an example.
    ///
    /// # Errors
    /// `effect_not_allowed` in a turn that [cannot have effects](crate::effects).
    pub fn delete_self(&self) -> Result<(), EffectError> {
        self.note_effect(self.link.delete_self())
    }
}
