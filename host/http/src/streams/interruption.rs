//! Tells a connection that stays open when it must end.

use futures_util::future::BoxFuture;
use granary_core::api::Code;

use crate::access::{Principal, session_ended};
use crate::api::Api;
use crate::error::HttpError;

impl Api {
    /// Completes with the reason why a connection of `by` must end.
    pub(crate) fn interruption(&self, by: &Principal) -> BoxFuture<'static, HttpError> {
        let (mut draining, mut tokens) = (self.draining.subscribe(), self.streams.tokens_changed.subscribe());
        let (expires_in, has_service_token) = (by.expires_in(), matches!(by, Principal::Token(_)));
        let expiry = tokio::time::sleep(expires_in.unwrap_or_default());
        let revoked = self.revocation(by);
        Box::pin(async move {
            tokio::select! {
                biased;
                () = revoked => session_ended(),
                _ = draining.wait_for(|is_draining| *is_draining) => restarting(),
                () = expiry, if expires_in.is_some() => {
                    HttpError::new(Code::Unauthenticated, "the token has expired: reconnect with a new one")
                }
                // Only a new request can show whether this client's token is still valid.
                _ = tokens.changed(), if has_service_token => {
                    HttpError::new(Code::Moved, "the host's tokens have changed: reconnect and resume")
                }
            }
        })
    }

    /// Completes when the session of `by` has ended, and never unless that is a user.
    pub(crate) fn revocation(&self, by: &Principal) -> impl Future<Output = ()> + use<> {
        let watched = match by {
            Principal::User(user) if !user.is_anonymous() => Some((self.services.configs.clone(), user.clone())),
            _ => None,
        };
        async move {
            match watched {
                Some((configs, user)) => configs.until_revoked(&user).await,
                None => std::future::pending().await,
            }
        }
    }
}

/// The reason that streams get when the host stops or restarts.
pub(crate) fn restarting() -> HttpError {
    HttpError::new(Code::Moved, "the host is stopping or restarting: reconnect and resume")
}
