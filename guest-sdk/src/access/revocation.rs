//! Ends the sessions of a user.

use std::time::Duration;

use crate::Context;
use crate::effects::{EffectError, millis};
use crate::host_functions::{refusal, revoke_tokens, wit};

/// Ends all sessions of a user, or one, on every host: their tokens so far are refused, and their connections are closed.
///
/// An operator must first set the type's configuration value `revokes-user-tokens` or `issues-user-tokens` to `true`.
///
/// ```
/// use granary_sdk::access::{Revocation, Token};
/// use granary_sdk::effects::EffectError;
/// use granary_sdk::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Account;
///
/// #[grain]
/// impl Account {
///     /// Signs out everywhere else, as after a change of password.
///     pub fn start_over(&mut self, ctx: &Context) -> Result<String, EffectError> {
///         Revocation::of_user(ctx.key()).apply(ctx)?;
///         Token::for_user(ctx.key()).issue(ctx)
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Account>();
/// host.set_config::<Account>("issues-user-tokens", "true");
/// let [old, new] = [(); 2].map(|()| host.grain::<Account>("alice").start_over().unwrap());
/// assert!(host.user_of(&old).is_none() && host.user_of(&new).is_some());
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "nothing happens until `apply` is called"]
pub struct Revocation {
    subject: String,
    session: Option<String>,
    lifetime_ms: Option<u64>,
}

impl Revocation {
    /// Covers all sessions of the user with this [subject](super::User::subject).
    pub fn of_user(subject: impl Into<String>) -> Self {
        Self {
            subject: subject.into(),
            session: None,
            lifetime_ms: None,
        }
    }

    /// Covers only the session whose tokens have this claim `sid`.
    pub fn session(mut self, id: impl Into<String>) -> Self {
        self.session = Some(id.into());
        self
    }

    /// Sets the longest for which one of the tokens is valid, and so how long the hosts remember this. The default is 400 days.
    pub fn lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime_ms = Some(millis(lifetime));
        self
    }

    /// Takes effect at once, whether or not this turn commits.
    ///
    /// # Errors
    /// `forbidden` unless the type may revoke tokens, `effect_not_allowed` in a read, and `no_quorum`.
    pub fn apply(&self, ctx: &Context) -> Result<(), EffectError> {
        let revocation = wit::tokens::Revocation {
            subject: self.subject.clone(),
            session: self.session.clone(),
            lifetime_ms: self.lifetime_ms,
        };
        ctx.note_effect(revoke_tokens(ctx, &revocation).map_err(refusal))
    }
}
