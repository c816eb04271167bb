//! The tokens that an application issues to its own users.

use std::time::Duration;

use serde_json::{Map, Value};

use crate::Context;
use crate::effects::{EffectError, millis};
use crate::host_functions::wit::tokens::Grant;
use crate::host_functions::{issue_token, refusal};

/// Builds a token for one of the application's own users, for example after a login. The host signs it, and accepts it
/// like a token of an identity provider.
///
/// A type that can issue tokens can act as any user, so an operator must first set its configuration value
/// `issues-user-tokens` to `true`.
///
/// ```
/// use std::time::Duration;
///
/// use granary_sdk::access::Token;
/// use granary_sdk::effects::EffectError;
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Account;
///
/// #[grain]
/// impl Account {
///     /// For the backend, once it has checked the password.
///     pub fn sign_in(&mut self, ctx: &Context) -> Result<String, EffectError> {
///         let token = Token::for_user(ctx.key()).claim("role", "member");
///         token.lifetime(Duration::from_secs(900)).issue(ctx)
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Account>();
/// host.set_config::<Account>("issues-user-tokens", "true");
/// let token = host.grain::<Account>("alice").sign_in().unwrap();
/// assert_eq!(host.user_of(&token).unwrap().claim("role"), Some("member"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "nothing happens until `issue` is called"]
pub struct Token(Request);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Request {
    subject: String,
    claims: Map<String, Value>,
    lifetime_ms: u64,
}

impl Token {
    /// How long a token is valid unless [`lifetime`](Self::lifetime) says otherwise: one hour.
    pub const DEFAULT_LIFETIME: Duration = Duration::from_secs(3600);

    /// Begins a token whose user has this [subject](super::User::subject), which must not begin with `visitor:`.
    pub fn for_user(subject: impl Into<String>) -> Self {
        Self(Request {
            subject: subject.into(),
            claims: Map::new(),
            lifetime_ms: millis(Self::DEFAULT_LIFETIME),
        })
    }

    /// Adds or replaces a claim. Whoever has the token can read it. The claims `iss`, `sub`, `aud`, `azp`, `exp`, `nbf`
    /// and `iat` are the host's. A token begins a new session, unless it is given the `sid` of one.
    pub fn claim(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.claims.insert(name.to_owned(), value.into());
        self
    }

    /// Sets how long the token is valid, up to 400 days.
    pub fn lifetime(mut self, lifetime: Duration) -> Self {
        self.0.lifetime_ms = millis(lifetime);
        self
    }

    /// Returns the signed token.
    ///
    /// # Errors
    /// `forbidden` unless the type may issue tokens, and `bad_arguments` for an invalid subject, claim or lifetime.
    pub fn issue(&self, ctx: &Context) -> Result<String, EffectError> {
        let grant = Grant {
            subject: self.0.subject.clone(),
            claims: serde_json::to_string(&self.0.claims).expect("claims are JSON"),
            lifetime_ms: self.0.lifetime_ms,
        };
        ctx.note_effect(issue_token(ctx, &grant).map_err(refusal))
    }
}
