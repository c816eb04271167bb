//! Caller identity and access control for end users.
//!
//! An end user is a client that presents a token from your identity provider. Users can do nothing until a method is
//! opened to them with [`#[users]`](macro@crate::users), or a [topic](macro@crate::topic) with `users`. These rules do
//! not apply to services or to other grains. Inside a method, [`Context::caller`] and [`Context::user`] identify the
//! caller.
//!
//! This room lets any signed-in user join, and only its members read:
//!
//! ```
//! use granary_sdk::access::User;
//! use granary_sdk::prelude::*;
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Room {
//!     members: Vec<String>,
//! }
//!
//! #[grain]
//! #[topic("messages", event = String, users(hook = is_member))]
//! impl Room {
//!     #[users]
//!     pub fn join(&mut self, ctx: &Context) {
//!         self.members.extend(ctx.user().map(|user| user.subject));
//!     }
//!
//!     #[read]
//!     #[users(hook = is_member)]
//!     pub fn members(&self) -> Vec<String> {
//!         self.members.clone()
//!     }
//!
//!     #[read]
//!     pub fn is_member(&self, ctx: &Context) -> bool {
//!         ctx.user().is_some_and(|user| self.members.contains(&user.subject))
//!     }
//! }
//!
//! let host = granary_sdk::testing::Host::new().with::<Room>();
//! let alice = host.user(User::new("alice"));
//! assert!(alice.grain::<Room>("lobby").members().is_err());
//! alice.grain::<Room>("lobby").join().unwrap();
//! assert_eq!(alice.grain::<Room>("lobby").members().unwrap(), ["alice"]);
//! ```
//!
//! An application needs no identity provider if it admits [visitors](User::is_visitor), or issues its own users a
//! [`Token`].

#[cfg(feature = "http")]
mod cookies;
mod revocation;
mod token;

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Context;

#[cfg(all(feature = "http", not(target_arch = "wasm32")))]
pub(crate) use cookies::COOKIE;
#[cfg(feature = "http")]
pub use cookies::{sign_in_cookie, sign_out_cookie};
pub use revocation::Revocation;
pub use token::Token;

/// The immediate caller of a method, as returned by [`Context::caller`].
///
/// The identity is not forwarded: when a method calls another grain or sends it a message, that grain sees
/// [`Caller::Grain`].
///
/// ```
/// use granary_sdk::access::Caller;
/// # use granary_sdk::prelude::*;
///
/// fn is_from_an_order(ctx: &Context) -> bool {
///     matches!(ctx.caller(), Caller::Grain { grain_type, .. } if grain_type == "order")
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
#[non_exhaustive]
pub enum Caller {
    /// An end user with a verified token.
    User(User),
    /// A client with service rights, such as a backend or the command line.
    Service {
        /// The name of its token. `None` without a token, in a query, and in a stale read of a replica.
        name: Option<String>,
    },
    /// A grain that made a call or sent a message.
    Grain {
        /// The grain's type.
        #[serde(rename = "type")]
        grain_type: String,
        /// The grain's key.
        key: String,
    },
    /// One of this grain's schedules.
    Schedule {
        /// The schedule's name.
        name: String,
    },
    /// The result of an HTTP request that an earlier revision made with a callback, before release 0.6.0.
    Callback,
    /// Somebody without a user's token, who has sent a request to an [HTTP handler](macro@crate::http).
    Anonymous,
    /// A kind of caller that a later release has added.
    #[serde(other)]
    Other,
}

/// An end user, with the claims of their verified token.
///
/// ```
/// use granary_sdk::access::User;
///
/// let user = User::new("alice").with_claim("email", "alice@example.com");
/// assert_eq!(user.subject, "alice");
/// assert_eq!(user.claim("email"), Some("alice@example.com"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct User {
    /// The identity provider's stable ID for the user: the token's `sub`, after the provider's `subject-prefix`.
    pub subject: String,
    /// All claims of the token.
    pub claims: Map<String, Value>,
}

impl User {
    /// Creates a user whose only claim is `sub`, for tests.
    pub fn new(subject: impl Into<String>) -> Self {
        let subject = subject.into();
        let claims = Map::from_iter([("sub".to_owned(), subject.as_str().into())]);
        Self { subject, claims }
    }

    /// Creates the visitor whose subject is `visitor:` and this name, for tests.
    pub fn visitor(name: &str) -> Self {
        Self {
            subject: format!("visitor:{name}"),
            claims: Map::from_iter([("visitor".to_owned(), true.into())]),
        }
    }

    /// Returns whether this is a visitor: somebody who has not signed in, and to whom the host has given a stable,
    /// signed identity. Anybody can get any number of those.
    ///
    /// A visitor passes only a [rule](macro@crate::users) with `visitors`, and is anonymous for an HTTP handler without
    /// a rule. A handler whose rule has `visitors` makes an anonymous caller a new visitor.
    ///
    /// ```
    /// use granary_sdk::access::User;
    /// use granary_sdk::prelude::*;
    ///
    /// #[derive(Default, Serialize, Deserialize)]
    /// pub struct Article;
    ///
    /// #[grain]
    /// impl Article {
    ///     #[read]
    ///     #[users(visitors)]
    ///     pub fn has_advertisements(&self, ctx: &Context) -> bool {
    ///         ctx.user().is_some_and(|user| user.is_visitor())
    ///     }
    /// }
    ///
    /// let host = granary_sdk::testing::Host::new().with::<Article>();
    /// let visitor = host.user(User::visitor("1"));
    /// assert_eq!(visitor.grain::<Article>("news").has_advertisements(), Ok(true));
    /// ```
    pub fn is_visitor(&self) -> bool {
        // A token's claims include `sub`, so no issuer can make a user look like a visitor.
        self.claims.len() == 1 && self.claims.get("visitor") == Some(&Value::Bool(true))
    }

    /// Adds or replaces a claim, for tests.
    #[must_use]
    pub fn with_claim(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.claims.insert(name.to_owned(), value.into());
        self
    }

    /// Returns a claim such as `email`, or a nested one such as `app_metadata.plan`. `None` if it is missing or not a
    /// string.
    pub fn claim(&self, name: &str) -> Option<&str> {
        find_claim(&self.claims, name)?.as_str()
    }
}

/// A claim by its name, or else by a path with dots. Names may have dots themselves, as URLs do.
pub(crate) fn find_claim<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let below = |(dot, _)| find_claim(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(below))
}

/// The operation that a user requests. An authorization hook can take it as an argument; see
/// [`#[users]`](macro@crate::users).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Action {
    /// Call or watch this method.
    Call(String),
    /// Subscribe to this topic.
    Subscribe(String),
}

impl JsonSchema for Action {
    fn schema_name() -> Cow<'static, str> {
        "Action".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let variant = |name: &str| {
            json_schema!({
                "type": "object",
                "properties": { name: { "type": "string" } },
                "required": [name],
                "additionalProperties": false,
            })
        };
        json_schema!({ "oneOf": [variant("call"), variant("subscribe")] })
    }
}

impl Context {
    /// Returns the immediate caller of the current turn.
    pub fn caller(&self) -> Caller {
        self.link.called_by()
    }

    /// Returns the [caller](Self::caller) if it is an end user.
    pub fn user(&self) -> Option<User> {
        match self.caller() {
            Caller::User(user) => Some(user),
            _ => None,
        }
    }

    /// Returns the ID of the connection on which an end user makes this call. Each client, such as a browser's tab, has its own,
    /// which outlasts reconnections and may be shown to others. [`#[on_disconnect]`](macro@crate::on_disconnect) has an example.
    ///
    /// `None` for other callers, over plain HTTP, and in a live read.
    ///
    /// # Panics
    ///
    /// In a task, which could store the ID after the hook has run.
    #[track_caller]
    pub fn connection(&self) -> Option<String> {
        assert!(
            !self.is_of_task,
            "a task can outlive its connection: store `ctx.connection()` in a method that is not a task"
        );
        self.link.connection()
    }
}
