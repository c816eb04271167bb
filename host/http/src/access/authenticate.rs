//! Turns a token or a ticket into a principal, and limits the rate of users' requests.
//!
//! **Not here:** host names and origins (`security`), how tickets reach other hosts (`granary_services`).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Uri;
use axum::http::request::Parts;
use granary_core::api::Code;
use granary_core::identity::User;
use granary_grain::sessions::tokens::is_own_token;
use granary_services::tickets::TICKET_PREFIX;
use tokio::time::Instant;

use super::cookies::is_stand_in;
use super::rate_limit::LONGEST_DELAY;
use super::rights::Rights;
use super::security::{Pass, Principal, Purpose, bearer, only_users};
use super::users::invalid;
use crate::api::Api;
use crate::arguments::path;
use crate::connection::arrival::{Ends, Entrance};
use crate::connection::per_ip;
use crate::error::HttpError;

/// The query parameter that carries a ticket, with its `=`.
const TICKET: &str = "granary-ticket=";

impl Api {
    /// Checks a request's host name, origin and credential, and counts it against its user's rate limit.
    pub(crate) async fn admit(
        &self,
        parts: &Parts,
        (address, ends): (IpAddr, Ends),
        purpose: Purpose,
    ) -> Result<Pass, HttpError> {
        let check = |purpose| self.security.check(&parts.uri, &parts.headers, ends, purpose);
        let credential = match bearer(&parts.headers) {
            _ if purpose != Purpose::Use || ends.entrance == Entrance::OwnerSocket => None,
            Some(token) => Some(token).filter(|token| self.security.users.is_candidate(token) || is_stand_in(token)),
            None => ticket(&parts.uri),
        };
        let Some(credential) = credential else {
            return check(purpose);
        };
        let origin = check(Purpose::Page)?.origin;
        let credential = self.resolve(credential, || self.sign_in_token(&parts.headers, ends.entrance))?;
        let (by, rights) = Box::pin(self.authenticate(credential, (address, ends.entrance))).await?;
        self.limit_rate(&by, address)?;
        Ok(Pass { by, rights, origin })
    }

    /// Authenticates a service token, a user's token or a ticket, which is used up. The empty string stands for no
    /// token. [`Principal::expires_in`] says how long the result holds.
    pub(crate) async fn authenticate(
        &self,
        credential: &str,
        (address, entrance): (IpAddr, Entrance),
    ) -> Result<(Principal, Rights), HttpError> {
        let redeemed;
        let mut token = credential;
        if credential.starts_with(TICKET_PREFIX) && self.security.service(credential).is_none() {
            redeemed = self.services.tickets.redeem(credential).await.ok_or_else(|| {
                let detail = "the ticket is invalid, expired or already used: get a new one from POST /v1/tickets";
                HttpError::new(Code::Unauthenticated, detail)
            })?;
            token = &redeemed;
        }
        if self.security.users.is_candidate(token) && self.security.service(token).is_none() {
            let user = match is_own_token(token) {
                true => self.services.configs.verify_token(token).map_err(invalid)?,
                false => self.security.users.verify(token).await?,
            };
            self.check_session(&user)?;
            return Ok((Principal::User(coming_from(address, user)), Rights::User));
        }
        match entrance {
            Entrance::App => Err(only_users()),
            Entrance::Port | Entrance::OwnerSocket => self.security.service_or_anybody(Some(token)),
        }
    }

    /// Refuses a user whose token has been revoked.
    pub(crate) fn check_session(&self, user: &User) -> Result<(), HttpError> {
        match self.services.configs.is_revoked(user) {
            true => Err(session_ended()),
            false => Ok(()),
        }
    }

    /// The user whose token or ticket a request for a handler shows. A handler may have credentials of its own, so any other is
    /// no error.
    pub(crate) async fn user_of(
        &self,
        parts: &Parts,
        address: IpAddr,
        takes_ticket: bool,
    ) -> Result<Option<Arc<User>>, HttpError> {
        let token = bearer(&parts.headers).filter(|token| self.security.users.is_candidate(token));
        let Some(credential) = token.or_else(|| ticket(&parts.uri).filter(|_| takes_ticket)) else {
            return Ok(None);
        };
        match Box::pin(self.authenticate(credential, (address, Entrance::App))).await? {
            (Principal::User(user), _) => Ok(Some(user)),
            _ => Ok(None),
        }
    }

    /// Counts one request of a user, or refuses it with `quota`. Other principals have no limit. HTTP requests are
    /// counted when they arrive, so this is for those that arrive inside another, such as a WebSocket's.
    pub(crate) fn limit_rate(&self, by: &Principal, address: IpAddr) -> Result<(), HttpError> {
        match by {
            Principal::User(user) => self.reserve(Some(user), address, Duration::ZERO).map(drop),
            _ => Ok(()),
        }
    }

    /// Counts one request of a user, or of an address, and waits until it is within the rate limit. For requests that a
    /// browser makes by itself and never repeats, such as those for a page's images.
    pub(crate) async fn pace(&self, user: Option<&User>, address: IpAddr) -> Result<(), HttpError> {
        let delay = self.reserve(user, address, LONGEST_DELAY)?;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        Ok(())
    }

    fn reserve(&self, user: Option<&User>, address: IpAddr, longest: Duration) -> Result<Duration, HttpError> {
        let (security, now) = (&self.security, Instant::now());
        // Anybody can be any number of visitors.
        let (who, rate, delay) = match user.filter(|user| !user.is_visitor()) {
            Some(user) => (
                "user",
                self.config.user_rate,
                security.user_rate.reserve(&user.subject, now, longest),
            ),
            None => (
                "address",
                self.config.app.rate,
                security.address_rate.reserve(&subject_of(address), now, longest),
            ),
        };
        delay.ok_or_else(|| {
            let detail = format!("this {who} has exceeded the limit of {rate} requests per second; retry later");
            HttpError::new(Code::Quota, detail)
        })
    }
}

/// The refusal of a token that has been revoked.
pub(crate) fn session_ended() -> HttpError {
    HttpError::new(Code::Unauthenticated, "the session has ended: sign in again")
}

/// Has a visitor count against the limits of its address.
pub(crate) fn coming_from(address: IpAddr, user: User) -> Arc<User> {
    let address = user.is_visitor().then(|| subject_of(address).into());
    Arc::new(User { address, ..user })
}

/// The subject under which limits count somebody who has not signed in.
pub(crate) fn subject_of(address: IpAddr) -> String {
    format!("address {}", per_ip::owner(address))
}

/// The ticket in a URL. A grain's own path takes none: its query is the method's arguments.
fn ticket(uri: &Uri) -> Option<&str> {
    let query = uri.query().filter(|_| !uri.path().starts_with(path::PREFIX))?;
    let value = query.split('&').find_map(|pair| pair.strip_prefix(TICKET))?;
    // Anything else could be a token, which does not belong in a URL.
    Some(if value.starts_with(TICKET_PREFIX) {
        value
    } else {
        TICKET_PREFIX
    })
}

/// Removes the ticket from a URL, so that handlers see only their own parameters.
pub(crate) fn remove_ticket(uri: &mut Uri) {
    if ticket(uri).is_none() {
        return;
    }
    let pairs = uri.query().unwrap_or_default().split('&');
    let query = Vec::from_iter(pairs.filter(|pair| !pair.starts_with(TICKET))).join("&");
    let separator = if query.is_empty() { "" } else { "?" };
    if let Ok(shorter) = format!("{}{separator}{query}", uri.path()).parse() {
        *uri = shorter;
    }
}
