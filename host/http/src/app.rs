//! The application's listener: mounted handlers, static files, single-use URLs and the routes for end users.
//!
//! It is an origin of its own, because a page that a guest returns must not be able to use the API. No request here gets
//! service rights, whatever its token.

mod caching;
mod callers;
mod forwarded;
mod handler;
mod liveness;
mod messages;
mod socket;
mod socket_input;
mod streamed;
mod urls;

use std::borrow::Cow;

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method};
use granary_core::api::Code;
use granary_core::id::{GrainKey, GrainName};
use granary_grain::tasks::single_use;
use hyper::body::Body;
use url::Url;

pub(crate) use self::forwarded::{Arrival, client_address};
use self::handler::Exchange;
pub(crate) use self::messages::without_cookies;
use crate::access::{self, Need, Purpose};
use crate::api::Api;
use crate::arguments::{path, percent};
use crate::connection::arrival::Ends;
use crate::error::HttpError;
use crate::{Response, static_files};

/// Answers a request, or returns `None` if it is a probe or for one of the host's routes for end users.
///
/// A mount whose path begins with a fixed segment comes first, so that an application can have its own `/v1`. Other
/// mounts get only what is neither such a route nor a static file.
pub(crate) async fn answer<B: Body<Data = Bytes> + Unpin>(
    api: &Api,
    arrival: Arrival,
    parts: &Parts,
    body: &mut Option<B>,
    allowed_origin: &mut Option<HeaderValue>,
) -> Result<Option<Response>, HttpError> {
    if matches!(parts.uri.path(), "/healthz" | "/readyz") {
        return Ok(None);
    }
    let (url, mounts) = (url(api, arrival.ends, parts)?, api.services.configs.mounts());
    let name = url.host_str().unwrap_or_default().trim_end_matches('.');
    if !mounts.has_host(name) {
        api.security.check_name(name, arrival.ends.local.ip())?;
    }
    let segments = url.path().split('/').skip(1);
    let segments: Vec<Cow<'_, str>> = segments.map_while(|segment| percent::decode(segment).ok()).collect();
    let mount = mounts.find(name, &segments);
    if !mount.is_some_and(|mount| mount.pattern.begins_with_literal()) {
        if is_for_users(api, arrival.ends, parts) {
            return Ok(None);
        }
        if url.path() == "/v1/visitors" {
            return callers::visit(api, arrival, (parts, &url), allowed_origin)
                .await
                .map(Some);
        }
        if url.path().starts_with(single_use::PREFIX) {
            return Box::pin(urls::answer(api, arrival, (parts, &url), body))
                .await
                .map(Some);
        }
        if let (Some(root), &Method::GET | &Method::HEAD) = (&api.config.static_dir, &parts.method) {
            match static_files::serve(root, parts).await {
                Err(error) if error.code() == Code::NotFound => {}
                served => return served.map(Some),
            }
        }
    }
    let mount = mount.ok_or_else(|| HttpError::new(Code::NotFound, "nothing is mounted at this path"))?;
    let key = mount
        .key(&segments)
        .and_then(|key| GrainKey::new(&key).map_err(|error| error.to_string()));
    let key = key.map_err(|error| HttpError::new(Code::BadKey, format!("the path gives an invalid key: {error}")))?;
    let mut exchange = Exchange {
        api,
        arrival,
        parts,
        url: &url,
        waited: std::time::Duration::ZERO,
    };
    let target = (GrainName::new(mount.kind.clone(), key), mount.handler.clone());
    exchange.run(target, body, allowed_origin).await.map(Some)
}

/// The URL as the WHATWG standard normalizes it. Mounts are matched against that too: a guest's router would otherwise
/// take `/public/../admin` for a path that the operator has not mounted.
fn url(api: &Api, ends: Ends, parts: &Parts) -> Result<Url, HttpError> {
    let host = access::host(&parts.headers, Purpose::Use)?;
    let scheme = match forwarded::is_https(&api.config.app, ends.peer.ip(), &parts.headers) {
        Some(true) => "https",
        None if api.config.tls.is_some() => "https",
        _ => "http",
    };
    let target = parts.uri.path_and_query().map(|target| target.as_str());
    let url = host.zip(target.filter(|target| target.starts_with('/')));
    let url = url.and_then(|(host, target)| Url::parse(&format!("{scheme}://{host}{target}")).ok());
    url.ok_or_else(|| HttpError::new(Code::BadArguments, "the request's host name and path do not form a URL"))
}

fn is_for_users(api: &Api, ends: Ends, parts: &Parts) -> bool {
    let path = parts.uri.path();
    // `granary dev` signs anybody in as any user. That is for the developer's browser, not for a tunnel or the network.
    let is_local = || {
        let is_relayed = ["x-forwarded-for", "forwarded"]
            .iter()
            .any(|name| parts.headers.contains_key(*name));
        ends.peer.ip().to_canonical().is_loopback() && !is_relayed && !api.security.has_tokens()
    };
    let is_sign_in = path == "/v1/dev/token" && api.config.dev_key.is_some() && is_local();
    path.starts_with(path::PREFIX) || Need::is_for_users(path) || is_sign_in
}
