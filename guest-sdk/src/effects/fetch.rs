//! Outgoing HTTP requests, and the configuration that they usually need.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::call::CallTo;
use crate::{Call, Context, Grain};

use super::sink::{self, Sink};
use super::{EffectError, Request};

/// Identifies a pending request within its grain, for [`Context::cancel_fetch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[schemars(description = "Identifies a pending request within its grain.")]
pub struct RequestId(pub(crate) u64);

/// The builder state of a request that still needs its callback. See [`Context::fetch`].
#[derive(Debug, Clone)]
pub struct Fetch<'c> {
    ctx: &'c Context,
    to: CallTo,
    request: Request,
}

impl Sink for Fetch<'_> {
    type Recorded = RequestId;

    fn target(&self) -> &CallTo {
        &self.to
    }

    fn record(&self, call: Call<()>) -> Result<RequestId, EffectError> {
        let callback = self.request.check(self.ctx).and_then(|()| sink::own(self.ctx, call));
        let id = callback.and_then(|callback| self.ctx.link.fetch(&self.request, callback));
        self.ctx.causes.effect(id).map(RequestId)
    }
}

impl Context {
    /// Makes an HTTP request once this turn is durable.
    ///
    /// On the returned value, call the [`#[callback]`](macro@crate::callback) method that is to receive the result. It
    /// runs in a later turn, with the arguments given here followed by a [`FetchResult`](super::FetchResult). The grain
    /// handles other calls in the meantime.
    ///
    /// ```
    /// use granary_sdk::effects::{FetchResult, Request};
    /// use granary_sdk::prelude::*;
    ///
    /// #[derive(Default, Serialize, Deserialize)]
    /// pub struct Order {
    ///     paid_cents: u64,
    /// }
    ///
    /// #[grain]
    /// impl Order {
    ///     pub fn pay(&mut self, ctx: &Context, cents: u64) -> Result<(), String> {
    ///         let url = ctx.config("payment-url").ok_or("payment-url is not set")?;
    ///         let request = Request::post(url).bearer_secret("payment-token").json(&cents);
    ///         ctx.fetch::<Self>(request).charged(cents)?;
    ///         Ok(())
    ///     }
    ///
    ///     #[callback]
    ///     pub fn charged(&mut self, cents: u64, result: FetchResult) {
    ///         if result.is_ok_and(|response| response.is_success()) {
    ///             self.paid_cents += cents;
    ///         }
    ///     }
    /// }
    /// # let host = granary_sdk::testing::Host::new().with::<Order>();
    /// # host.set_config::<Order>("payment-url", "https://payments.example/charges");
    /// # host.grain::<Order>("1").pay(500).unwrap();
    /// # host.respond(|_| Ok(granary_sdk::effects::Response::new(201, "")));
    /// # assert_eq!(host.state("1", |order: &Order| order.paid_cents), Some(500));
    /// ```
    ///
    /// The callback commits once. The server may receive the request more than once, each time with the same
    /// `Idempotency-Key` header, unless the request is [`at_most_once`](Request::at_most_once).
    ///
    /// # Errors
    /// The generated method returns a [`RequestId`], or an [`EffectError`] such as `bad_request`, `unknown_secret` or
    /// `origin_not_allowed`. A type can reach only the origins that an operator has allowed with
    /// `granary origin allow`.
    pub fn fetch<G: Grain>(&self, request: Request) -> G::CallbackMethods<Fetch<'_>> {
        From::from(Fetch {
            ctx: self,
            to: sink::own_target::<G>(self),
            request,
        })
    }

    /// Cancels a request, so that its callback never runs, and returns whether it was pending. The server may already
    /// have received it.
    ///
    /// # Errors
    /// `effect_not_allowed` in a turn that [cannot have effects](crate::effects).
    pub fn cancel_fetch(&self, id: RequestId) -> Result<bool, EffectError> {
        self.causes.effect(self.link.cancel_fetch(id.0))
    }

    /// Returns the value that `granary config` set under this name for the grain's type.
    ///
    /// All lookups in one turn see the same version of the configuration. Secrets cannot be read; see
    /// [`Request::secret_header`].
    pub fn config(&self, name: &str) -> Option<String> {
        self.link.config(name)
    }
}
