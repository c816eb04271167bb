//! `GET /v1/socket`: the WebSocket handshake. The connection then belongs to a `session`.

mod calls;
mod output;
mod session;

use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use granary_core::api::Code;
use hyper::upgrade::OnUpgrade;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use super::places::{Carrier, restarting};
use crate::api::{Caller, Shared};
use crate::arguments::query;
use crate::error::HttpError;

const VERSION: &str = "13";
/// Allows unused bits that are not zero, as in RFC 6455's own example of a key.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// The route. Its host name and origin have been checked as for any request.
pub(crate) async fn get(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    mut request: Parts,
) -> Result<Response, HttpError> {
    query::none(&request.uri)?;
    let lists = |name: HeaderName, word: &str| {
        let values = request
            .headers
            .get_all(name)
            .iter()
            .filter_map(|value| value.to_str().ok());
        values
            .flat_map(|value| value.split(','))
            .any(|item| item.trim().eq_ignore_ascii_case(word))
    };
    let is_handshake = request.method == Method::GET
        && lists(header::CONNECTION, "upgrade")
        && lists(header::UPGRADE, "websocket")
        && lists(header::SEC_WEBSOCKET_VERSION, VERSION);
    let Some(upgraded) = request.extensions.remove::<OnUpgrade>().filter(|_| is_handshake) else {
        let detail = "this path takes only a WebSocket handshake (version 13, over HTTP/1.1); a proxy must pass on the \
                      `upgrade` and `connection` headers";
        let mut refusal = IntoResponse::into_response(HttpError::new(Code::BadArguments, detail));
        refusal
            .headers_mut()
            .insert(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static(VERSION));
        return Ok(refusal);
    };
    let key = key(&request)?;
    if *api.draining.borrow() {
        return Err(restarting());
    }
    let (place, caller) = (
        api.streams
            .take((caller.client.address, caller.ends.peer.ip()), Carrier::Socket)?,
        caller.clone(),
    );
    tokio::spawn(async move {
        if let Ok(upgraded) = upgraded.await {
            session::run(api, caller, upgraded).await;
        }
        drop(place);
    });
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let accept = HeaderValue::try_from(derive_accept_key(key.as_bytes())).expect("base64 is a header value");
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    Ok(response)
}

/// The handshake's only key, which must be 16 bytes in base64 (RFC 6455, section 4.2.1).
fn key(request: &Parts) -> Result<&HeaderValue, HttpError> {
    let mut keys = request.headers.get_all(header::SEC_WEBSOCKET_KEY).iter();
    match (keys.next(), keys.next()) {
        (Some(key), None) if BASE64.decode(key).is_ok_and(|nonce| nonce.len() == 16) => Ok(key),
        _ => Err(HttpError::new(
            Code::BadArguments,
            "the handshake needs one `sec-websocket-key` with 16 bytes in base64",
        )),
    }
}
