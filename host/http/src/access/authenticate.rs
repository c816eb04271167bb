//! Turns a token or a ticket into a principal, and limits the rate of users' requests.
//!
//! **Not here:** host names and origins (`security`), how tickets reach other hosts (`granary_services`).

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderMap, Uri};
use granary_core::api::Code;
use granary_core::identity::User;
use granary_services::tickets::TICKET_PREFIX;
use tokio::time::Instant;

use super::rights::Rights;
use super::security::{Pass, Principal, Purpose, bearer, only_users};
use crate::api::Api;
use crate::arguments::path;
use crate::connection::arrival::{Ends, Entrance};
use crate::connection::per_ip;
use crate::error::HttpError;

/// The query parameter that carries a ticket, with its `=`.
const TICKET: &str = "granary-ticket=";

impl Api {
    /// Checks a request's host name, origin and credential, and counts it against its user's rate limit.
    pub(crate) async fn admit(&self, parts: &Parts, ends: Ends, purpose: Purpose) -> Result<Pass, HttpError> {
        let check = |purpose| self.security.check(&parts.uri, &parts.headers, ends, purpose);
        let credential = match bearer(&parts.headers) {
            _ if purpose != Purpose::Use || ends.entrance == Entrance::OwnerSocket => None,
            Some(token) => Some(token).filter(|token| self.security.users.is_candidate(token)),
            None => ticket(&parts.uri),
        };
        let Some(credential) = credential else {
            return check(purpose);
        };
        let origin = check(Purpose::Page)?.origin;
        let (by, rights) = Box::pin(self.authenticate(credential, ends.entrance)).await?;
        self.limit_rate(&by)?;
        Ok(Pass { by, rights, origin })
    }

    /// Authenticates a service token, a user's token or a ticket, which is used up. The empty string stands for no
    /// token. [`Principal::expires_in`] says how long the result holds.
    pub(crate) async fn authenticate(
        &self,
        credential: &str,
        entrance: Entrance,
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
            let user = self.security.users.verify(token).await?;
            return Ok((Principal::User(Arc::new(user)), Rights::User));
        }
        match entrance {
            Entrance::App => Err(only_users()),
            Entrance::Port | Entrance::OwnerSocket => self.security.service_or_anybody(Some(token)),
        }
    }

    /// Identifies the caller of a handler, and counts the request against the rate limit of its user or address.
    ///
    /// A handler may have credentials of its own, so a token that is no user's leaves the caller anonymous. The second
    /// value then says what is wrong with it.
    pub(crate) async fn admit_to_handler(
        &self,
        headers: &HeaderMap,
        address: IpAddr,
    ) -> Result<(Arc<User>, Option<HttpError>), HttpError> {
        let mut invalid = None;
        if let Some(token) = bearer(headers).filter(|token| self.security.users.is_candidate(token)) {
            match Box::pin(self.security.users.verify(token)).await.map(Arc::new) {
                Ok(user) => return self.limit_rate(&Principal::User(user.clone())).map(|()| (user, None)),
                Err(error) => invalid = Some(error),
            }
        }
        let subject = format!("address {}", per_ip::owner(address));
        if !self.security.address_rate.admit(&subject, Instant::now()) {
            let rate = self.config.app.rate;
            let detail = format!("this address has exceeded the limit of {rate} requests per second; retry later");
            return Err(HttpError::new(Code::Quota, detail));
        }
        match invalid {
            // The provider's keys are unavailable, and the token may well be valid.
            Some(error) if error.code() != Code::Unauthenticated => Err(error),
            invalid => Ok((Arc::new(User::anonymous(&subject)), invalid)),
        }
    }

    /// Counts one request of a user, or refuses it with `quota`. Other principals have no limit. HTTP requests are
    /// counted when they arrive, so this is for those that arrive inside another, such as a WebSocket's.
    pub(crate) fn limit_rate(&self, by: &Principal) -> Result<(), HttpError> {
        match by {
            Principal::User(user) if !self.security.user_rate.admit(&user.subject, Instant::now()) => {
                let rate = self.config.user_rate;
                let detail = format!("this user has exceeded the limit of {rate} requests per second; retry later");
                Err(HttpError::new(Code::Quota, detail))
            }
            _ => Ok(()),
        }
    }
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
