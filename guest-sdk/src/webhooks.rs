//! Webhooks that are verified, and take effect once however often they are delivered.
//!
//! [`Webhook::receive`] checks the signature with a [named secret](crate::secrets), and runs your code unless the grain
//! has already processed the delivery. The delivery's ID is recorded in the same commit as your changes.
//!
//! ```
//! use granary_sdk::effects::EffectError;
//! use granary_sdk::handlers::{Request, Response};
//! use granary_sdk::prelude::*;
//! use granary_sdk::webhooks::Webhook;
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Billing {
//!     payments: u32,
//! }
//!
//! #[derive(Deserialize)]
//! struct Event {
//!     r#type: String,
//! }
//!
//! #[grain]
//! impl Billing {
//!     #[http]
//!     pub fn stripe(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
//!         Webhook::stripe("stripe").receive(ctx, &request, |delivery| {
//!             if delivery.json::<Event>()?.r#type == "invoice.paid" {
//!                 self.payments += 1;
//!             }
//!             Ok(())
//!         })
//!     }
//! }
//!
//! let host = granary_sdk::testing::Host::new().with::<Billing>();
//! host.set_secret::<Billing>("stripe", "whsec_test");
//! for _ in 0..3 {
//!     let request = host.stripe_webhook("whsec_test", r#"{"id": "evt_1", "type": "invoice.paid"}"#);
//!     assert_eq!(host.request::<Billing>("main", "stripe", request).unwrap().status(), 200);
//! }
//! assert_eq!(host.state("main", |billing: &Billing| billing.payments), Some(1));
//! ```
//!
//! Your code does not run in these cases, and the response has a short reason as plain text:
//!
//! | The request | Status |
//! |---|---|
//! | Has been processed before | 200 |
//! | Has a valid signature, but no delivery ID of 1 to 256 bytes | 400 |
//! | Has no valid signature, or a timestamp that is more than five minutes off | 401 |
//! | Is not a `POST` | 405 |
//! | Is being processed by a task | 409 |
//! | Has a body of more than 4 MiB, unless the scheme is a custom one | 413 |
//! | Cannot be checked, for example because the secret is not set. The grain logs an error | 500 |
//! | Finds that the grain remembers too many deliveries. The grain logs an error | 503 |

mod delivery;
mod schemes;

use std::fmt;
use std::time::Duration;

use http::{Method, StatusCode};

use crate::Context;
use crate::effects::{EffectError, millis};
use crate::handlers::Request;
use crate::host_functions::wit::webhooks::Progress;
use crate::host_functions::{begin_delivery, end_delivery, refusal};

use self::schemes::Scheme;

pub use delivery::{Delivery, Outcome, Rejection};

const DAY: Duration = Duration::from_secs(86_400);
/// GitHub does not sign the ID, so a replayed request could fill the grain with long ones.
const ID_BYTES: usize = 256;

type Verifier = dyn Fn(&Context, &Request) -> Result<Option<String>, EffectError>;

/// How one sender's webhooks are verified and remembered. The [module](self) has an example.
#[must_use = "nothing happens until `receive` or `verify` is called"]
pub struct Webhook {
    /// The scheme's name, which is part of each recorded ID.
    name: String,
    check: Check,
    sender: String,
    keep: Duration,
}

enum Check {
    /// With the names of its secrets.
    Known(Scheme, Vec<String>),
    Custom(Box<Verifier>),
}

/// A delivery that has begun.
struct Record {
    id: String,
    keep_ms: u64,
}

impl Webhook {
    /// Stripe's scheme, with the header `stripe-signature`. The delivery's ID is the event's `id`.
    ///
    /// Set the whole signing secret, with its `whsec_`, by `granary secret set TYPE NAME --crypto`.
    pub fn stripe(secret_name: &str) -> Self {
        Self::new("stripe", Check::Known(Scheme::Stripe, vec![secret_name.to_owned()]))
    }

    /// GitHub's scheme, with the header `x-hub-signature-256`. The delivery's ID is `x-github-delivery`.
    ///
    /// Set the secret by `granary secret set TYPE NAME --crypto`. GitHub signs only the body, so whoever has seen a
    /// request can send it again later, under another ID.
    pub fn github(secret_name: &str) -> Self {
        Self::new("github", Check::Known(Scheme::GitHub, vec![secret_name.to_owned()]))
    }

    /// The symmetric scheme of Standard Webhooks, also with the header names of Svix. The delivery's ID is `webhook-id`.
    pub fn standard(secret_name: &str) -> Self {
        Self::new("standard", Check::Known(Scheme::Standard, vec![secret_name.to_owned()]))
    }

    /// Any other scheme. `verify` returns the delivery's ID if the request is genuine, and otherwise `None`, which is
    /// answered with 401. Its error is logged, and answered with 500. `name` keeps the IDs apart from other schemes'.
    ///
    /// ```
    /// use granary_sdk::webhooks::Webhook;
    /// use granary_sdk::{Bytes, secrets, serde_json};
    ///
    /// let shop = Webhook::custom("shop", |ctx, request| {
    ///     let header = |name| request.headers().get(name)?.to_str().ok();
    ///     let Ok(Bytes(signature)) = serde_json::from_value(header("x-signature").into()) else {
    ///         return Ok(None);
    ///     };
    ///     let is_genuine = secrets::verify(ctx, "shop", request.body(), signature)?;
    ///     Ok(header("x-event-id").filter(|_| is_genuine).map(String::from))
    /// });
    /// # let unsigned = granary_sdk::handlers::Request::post("/").body(Vec::new()).unwrap();
    /// # let host = granary_sdk::testing::Host::new();
    /// # assert_eq!(shop.verify(host.outside(), &unsigned).unwrap_err().status, 401);
    /// ```
    pub fn custom(
        name: &str,
        verify: impl Fn(&Context, &Request) -> Result<Option<String>, EffectError> + 'static,
    ) -> Self {
        Self::new(name, Check::Custom(Box::new(verify)))
    }

    /// Also accepts signatures with this secret, while a key is being replaced. Deliveries are remembered whichever key
    /// signed them.
    ///
    /// As long as one of the secrets is not set, a request that matches none of the others gets 500 and not 401.
    ///
    /// # Panics
    /// For a [custom](Self::custom) scheme, whose function chooses its secrets itself.
    pub fn or_secret(mut self, secret_name: &str) -> Self {
        let Check::Known(_, secrets) = &mut self.check else {
            panic!("`or_secret` does not apply to a custom webhook: try both secrets in its function");
        };
        secrets.push(secret_name.to_owned());
        self
    }

    /// Names the sender, so that two senders with the same scheme in one grain may use the same IDs. Changing the name
    /// forgets the deliveries so far.
    pub fn sender(mut self, name: &str) -> Self {
        name.clone_into(&mut self.sender);
        self
    }

    /// Sets how long a delivery is remembered, at most 90 days. By default that is 31 days for Stripe, 90 for Standard
    /// Webhooks, and otherwise 7.
    pub fn keep(mut self, duration: Duration) -> Self {
        self.keep = duration;
        self
    }

    /// Verifies a request, and passes it to `process` unless the grain has processed that delivery before.
    ///
    /// `process` returns `()` for status 200, a response, or a `Result` of either; see [`Outcome`]. Only a 2xx response
    /// records the delivery. After an error or another status, `process` runs again when the sender retries. Both
    /// undo the turn, unless the handler is non-atomic or a task: there, fail before you change the state.
    ///
    /// The handler must be able to have [effects](crate::effects). In a stateless one, use [`verify`](Self::verify).
    #[must_use = "return this response, or the sender will take a refused delivery for a processed one"]
    pub fn receive<'r, O: Outcome>(
        &self,
        ctx: &Context,
        request: &'r Request,
        process: impl FnOnce(Delivery<'r>) -> O,
    ) -> O::Output {
        match self.begin(ctx, request) {
            Ok((delivery, record)) => record.end(ctx, process(delivery)),
            Err(rejection) => O::answer(rejection.into()),
        }
    }

    /// Like [`receive`](Self::receive), for a handler that is a task. Until `process` or the task has ended, a repeat
    /// of the delivery gets 409.
    ///
    /// ```
    /// # use granary_sdk::{effects, handlers::{Request, Response}, prelude::*, webhooks::Webhook};
    /// # use granary_sdk::tasks::{Task, WaitError};
    /// async fn deploy<G: Grain>(task: Task<G>, request: Request) -> Result<Response, WaitError> {
    ///     let deploy = async |_delivery| {
    ///         task.fetch(effects::Request::post("https://ci.example/deploys")).await?;
    ///         Ok(())
    ///     };
    ///     Webhook::github("github").receive_async(&task, &request, deploy).await
    /// }
    /// ```
    ///
    /// Each step commits, so the steps before a failure run again when the sender retries.
    #[must_use = "return this response, or the sender will take a refused delivery for a processed one"]
    pub async fn receive_async<'r, O: Outcome>(
        &self,
        ctx: &Context,
        request: &'r Request,
        process: impl AsyncFnOnce(Delivery<'r>) -> O,
    ) -> O::Output {
        match self.begin(ctx, request) {
            Ok((delivery, record)) => record.end(ctx, process(delivery).await),
            Err(rejection) => O::answer(rejection.into()),
        }
    }

    /// Only verifies a request, and records nothing. A stateless front door uses it before it picks a grain by the
    /// body, so that a forged request creates none.
    ///
    /// ```
    /// # use granary_sdk::{handlers::{Request, Response, forward}, prelude::*, webhooks::Webhook};
    /// # use granary_sdk::serde_json::Value;
    /// fn route<Customer: Grain>(ctx: &Context, request: Request) -> Response {
    ///     let event: Value = match Webhook::stripe("stripe").verify(ctx, &request) {
    ///         Ok(delivery) => delivery.json().unwrap_or_default(),
    ///         Err(rejection) => return rejection.into(),
    ///     };
    ///     forward::<Customer>(event["data"]["object"]["customer"].as_str().unwrap_or("none"), "stripe")
    /// }
    /// ```
    ///
    /// # Errors
    /// The response for a request that is not genuine or cannot be checked.
    pub fn verify<'r>(&self, ctx: &Context, request: &'r Request) -> Result<Delivery<'r>, Rejection> {
        if request.method() != Method::POST {
            let why = "a webhook must be a POST";
            return Err(Rejection::new(StatusCode::METHOD_NOT_ALLOWED, why));
        }
        let (id, is_form) = match &self.check {
            Check::Known(scheme, secrets) => (scheme.verify(ctx, request, secrets)?, scheme.is_form(request)),
            Check::Custom(verify) => {
                let id = verify(ctx, request).map_err(|error| Rejection::failure(&error))?;
                (Some(id.ok_or_else(Rejection::wrong_signature)?), false)
            }
        };
        match id.filter(|id| (1..=ID_BYTES).contains(&id.len())) {
            Some(id) => Ok(Delivery::new(id, request.body(), is_form)),
            None => Err(Rejection::new(StatusCode::BAD_REQUEST, "the delivery has no valid ID")),
        }
    }

    fn new(name: &str, check: Check) -> Self {
        // For as long as the sender can deliver an event again, which includes doing so by hand.
        let days = match check {
            Check::Known(Scheme::Stripe, _) => 31,
            Check::Known(Scheme::Standard, _) => 90,
            _ => 7,
        };
        Self {
            name: name.to_owned(),
            check,
            sender: String::new(),
            keep: DAY * days,
        }
    }

    /// Fails with the response to a request that must not be processed.
    fn begin<'r>(&self, ctx: &Context, request: &'r Request) -> Result<(Delivery<'r>, Record), Rejection> {
        let delivery = self.verify(ctx, request)?;
        // Otherwise a sender whose name extends another's could use up that one's IDs.
        let [scheme, sender] = [&self.name, &self.sender].map(|name| name.replace('%', "%25").replace(':', "%3A"));
        let record = Record {
            // Recorded IDs outlive a revision, so this format must not change. The TypeScript SDK has the same.
            id: format!("{scheme}:{sender}:{}", delivery.id),
            keep_ms: millis(self.keep),
        };
        match begin_delivery(ctx, &record.id, record.keep_ms).map_err(refusal) {
            Ok(Progress::Unseen) => Ok((delivery, record)),
            Ok(Progress::Done) => Err(Rejection::new(StatusCode::OK, "the delivery was already processed")),
            Ok(Progress::Running) => Err(Rejection::new(StatusCode::CONFLICT, "the delivery is being processed")),
            Err(error) => Err(Rejection::failure(&error)),
        }
    }
}

impl Record {
    fn end<O: Outcome>(self, ctx: &Context, outcome: O) -> O::Output {
        let ended = end_delivery(ctx, &self.id, self.keep_ms, outcome.is_success()).map_err(refusal);
        // Without the record, the turn's changes must not commit either.
        ended.unwrap_or_else(|error| panic!("cannot record the webhook's delivery: {error}"));
        outcome.into_output()
    }
}

impl fmt::Debug for Webhook {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Webhook")
            .field("scheme", &self.name)
            .field("sender", &self.sender)
            .field("keep", &self.keep)
            .finish_non_exhaustive()
    }
}
