//! Issues tickets, and under `granary dev` users' tokens.

use std::time::Duration;

use axum::Json;
use axum::extract::{Extension, Request, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use granary_api::credentials::{UserToken, UserTokenRequest};
use granary_base::clock::wall_millis;
use granary_core::api::Code;
use granary_grain::sessions::tokens::add_session_claims;
use granary_services::tickets::TICKET_LIFETIME;
use serde::Serialize;
use serde_json::json;

use crate::access::{Rights, bearer};
use crate::api::{Caller, Shared};
use crate::arguments::body::{self, Limits};
use crate::connection::arrival::Entrance;
use crate::error::HttpError;
use crate::headers;

const TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);
/// Keeps a minted token within the length that hosts accept.
const CLAIMS_LIMIT: usize = 8 << 10;

/// `POST /v1/tickets`: a ticket for the request's own token.
pub(super) async fn ticket(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let token = api.resolve(bearer(&headers).unwrap_or_default(), || {
        api.sign_in_token(&headers, caller.ends.entrance)
    })?;
    let ticket = api.services.tickets.issue(token.to_owned())?;
    Ok(issued(
        json!({ "ticket": ticket, "expires_in": TICKET_LIFETIME.as_secs() }),
    ))
}

/// `POST /v1/dev/token`: a token for any user.
pub(super) async fn dev_token(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, HttpError> {
    let absent = || HttpError::new(Code::NotFound, "only `granary dev` mints tokens for users");
    api.config.dev_key.as_ref().ok_or_else(absent)?;
    if !matches!(caller.rights, Rights::All | Rights::Callers) && caller.ends.entrance != Entrance::App {
        let detail = "a token that is limited to scopes may not mint tokens for users";
        return Err(HttpError::new(Code::Forbidden, detail));
    }
    let limits = Limits {
        bytes: CLAIMS_LIMIT,
        ..api.body_limits()
    };
    let read = body::read(&mut request.into_body(), limits, &api.body_memory).await?;
    let bad = |why: &str| {
        let detail = format!(r#"{why}; expected {{"subject": "alice"}}, optionally with `claims` and `valid`"#);
        HttpError::new(Code::BadArguments, detail)
    };
    let mut order: UserTokenRequest = serde_json::from_slice(&read.bytes).map_err(|error| bad(&error.to_string()))?;
    if !(1..=1024).contains(&order.subject.len()) {
        return Err(bad("the subject must be 1 to 1024 bytes long"));
    }
    let lifetime = order.valid.as_deref().map_or(Some(TOKEN_LIFETIME), headers::duration);
    let lifetime = lifetime.ok_or_else(|| bad("`valid` must be a duration such as `10m`"))?;
    add_session_claims(&*api.services.configs, &order.subject, wall_millis(), &mut order.claims);
    order.claims.insert("sub".to_owned(), order.subject.into());
    let token = api.security.users.mint(order.claims, lifetime).ok_or_else(absent)?;
    let expires_in = lifetime.as_secs();
    Ok(issued(UserToken { token, expires_in }))
}

fn issued(document: impl Serialize) -> Response {
    ([(header::CACHE_CONTROL, "no-store")], Json(document)).into_response()
}
