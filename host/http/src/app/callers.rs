//! Who is calling a handler: a user with a token or a cookie, a visitor, or nobody known. Also `POST /v1/visitors`.
//!
//! **Not here:** signing and verifying the tokens (`granary_runtime`), and rules (`granary_schema`).

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use granary_base::clock::wall_millis;
use granary_core::api::Code;
use granary_core::identity::User;
use granary_schema::description::UserRule;
use serde_json::json;
use url::Url;

use super::forwarded::Arrival;
use crate::access::{coming_from, cookies, subject_of};
use crate::api::Api;
use crate::error::HttpError;
use crate::{Response, cors, full};

/// A visitor's cookie is renewed once it has less than this left, which is a day after it was set.
const RENEW_BELOW_MS: u64 = 399 * 24 * 3_600_000;

/// The identities that a request shows.
pub(super) struct Callers {
    /// A user who has signed in, or else an anonymous one.
    user: Arc<User>,
    visitor: Option<Arc<User>>,
    /// What is wrong with the request's token.
    invalid: Option<HttpError>,
    trusts_cookies: bool,
    address: IpAddr,
}

impl Callers {
    /// Also waits for the rate limit of its user or address. `takes_ticket` is for a WebSocket, on which a
    /// browser cannot set headers.
    pub(super) async fn of(
        api: &Api,
        arrival: Arrival,
        parts: &Parts,
        takes_ticket: bool,
    ) -> Result<Callers, HttpError> {
        let (shown, invalid) = match api.user_of(parts, arrival.address, takes_ticket).await {
            Ok(user) => (user, None),
            Err(error) => (None, Some(error)),
        };
        let trusts_cookies = api.security.trusts_cookies(&parts.headers);
        let from_cookie = |name| {
            let (_, user) = api.in_cookie(&parts.headers, name).filter(|_| invalid.is_none())?;
            Some(coming_from(arrival.address, user))
        };
        let (user, visitor) = match shown {
            Some(visitor) if visitor.is_visitor() => (None, Some(visitor)),
            Some(user) => (Some(user), None),
            None => (from_cookie(cookies::USER), from_cookie(cookies::VISITOR)),
        };
        api.pace(user.as_deref(), arrival.address).await?;
        // The session may have ended during that wait.
        user.as_deref().map_or(Ok(()), |user| api.check_session(user))?;
        let user = user.unwrap_or_else(|| Arc::new(User::anonymous(&subject_of(arrival.address))));
        match invalid {
            // The provider's keys are unavailable, and the token may well be valid.
            Some(error) if error.code() != Code::Unauthenticated => Err(error),
            invalid => Ok(Callers {
                user,
                visitor,
                invalid,
                trusts_cookies,
                address: arrival.address,
            }),
        }
    }

    /// The user, or the address, that the request's memory counts for.
    pub(super) fn subject(&self) -> &Arc<str> {
        &self.user.subject
    }

    /// The caller that a handler with this rule sees. Only one that admits visitors sees them, since others may take any user
    /// for a signed-in one. A visitor's new cookie goes to `headers`.
    pub(super) fn for_rule(
        &mut self,
        api: &Api,
        (rule, url): (Option<&UserRule>, &Url),
        headers: &mut HeaderMap,
    ) -> Result<Arc<User>, HttpError> {
        let Some(rule) = rule else { return Ok(self.user.clone()) };
        self.invalid.take().map_or(Ok(()), Err)?;
        if !rule.visitors || !self.user.is_anonymous() {
            return Ok(self.user.clone());
        }
        let is_due = |visitor: &Arc<User>| visitor.expires_ms.saturating_sub(wall_millis()) < RENEW_BELOW_MS;
        // A foreign page must not be able to replace a visitor's cookie with a new one.
        if self.trusts_cookies && self.visitor.as_ref().is_none_or(is_due) {
            self.renew_visitor(api, url, headers)?;
        }
        Ok(self.visitor.as_ref().unwrap_or(&self.user).clone())
    }

    /// Returns the token, and the seconds for which it is valid.
    fn renew_visitor(&mut self, api: &Api, url: &Url, headers: &mut HeaderMap) -> Result<(String, u64), HttpError> {
        let (token, visitor) = api.services.configs.issue_visitor_token(self.visitor.as_deref())?;
        let seconds = visitor.expires_ms.saturating_sub(wall_millis()) / 1000;
        let secure = if url.scheme() == "https" { "; Secure" } else { "" };
        let cookie = format!(
            "{}={token}; Path=/; HttpOnly; SameSite=Lax; Max-Age={seconds}{secure}",
            cookies::VISITOR
        );
        headers.append(
            header::SET_COOKIE,
            cookie.try_into().expect("a token is a header value"),
        );
        self.visitor = Some(coming_from(self.address, visitor));
        Ok((token, seconds))
    }
}

/// `POST /v1/visitors`: a token for the request's visitor, or for a new one.
pub(super) async fn visit(
    api: &Api,
    arrival: Arrival,
    (parts, url): (&Parts, &Url),
    allowed_origin: &mut Option<HeaderValue>,
) -> Result<Response, HttpError> {
    *allowed_origin = api.security.listed_origin(&parts.headers);
    match parts.method {
        Method::POST => {}
        Method::OPTIONS if allowed_origin.is_some() => return Ok(cors::preflight_reply(&parts.headers)),
        _ => return Err(HttpError::verb("POST", "this path takes only POST")),
    }
    let mut callers = Callers::of(api, arrival, parts, false).await?;
    if !callers.trusts_cookies {
        let refusal = HttpError::new(Code::Forbidden, "this page's origin is not allowed");
        return Err(refusal.with_advice("to allow it, start the host with --allow-origin"));
    }
    if !api
        .services
        .deploy
        .all()
        .iter()
        .any(|it| it.contract.description.admits_visitors())
    {
        return Err(HttpError::new(
            Code::NotFound,
            "no deployed type has a rule that admits visitors",
        ));
    }
    let mut headers = HeaderMap::new();
    let (token, seconds) = callers.renew_visitor(api, url, &mut headers)?;
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let subject = callers.visitor.as_ref().map(|visitor| &*visitor.subject);
    let mut response = Response::new(full(
        json!({ "token": token, "subject": subject, "expires_in": seconds }).to_string(),
    ));
    *response.headers_mut() = headers;
    Ok(response)
}
