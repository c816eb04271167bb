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

/// A request whose callback is yet to be chosen. See [`Context::fetch`].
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
        self.request.check()?;
        let callback = sink::own(self.ctx, call)?;
        self.ctx.link.fetch(&self.request, callback).map(RequestId)
    }
}

impl Context {
    /// Makes an HTTP request once this turn is durable: `ctx.fetch::<Self>(request).charged(order)?`.
    ///
    /// `charged` is a `#[callback]` method of this grain. It runs in a later turn, with the arguments given here
    /// followed by a [`FetchResult`](super::FetchResult). The grain serves other calls meanwhile.
    ///
    /// The callback runs once. The server may get the request more than once, each time with the same
    /// `Idempotency-Key`, unless it is [`at_most_once`](Request::at_most_once).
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
    /// `effect_not_allowed`.
    pub fn cancel_fetch(&self, id: RequestId) -> Result<bool, EffectError> {
        self.link.cancel_fetch(id.0)
    }

    /// A value that `granary config` set for this grain's type. A turn sees one version of the configuration. Secrets
    /// cannot be read; see [`Request::secret_header`].
    pub fn config(&self, name: &str) -> Option<String> {
        self.link.config(name)
    }
}
