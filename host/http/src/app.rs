//! The application's listener: mounted handlers, files, single-use URLs and the routes for end users.
//!
//! It is an origin of its own, because a page that a guest returns must not be able to use the API. No request here gets
//! service rights, whatever its token.

mod caching;
mod callers;
mod files;
mod forwarded;
mod handler;
mod liveness;
mod messages;
mod socket;
mod socket_input;
mod streamed;
mod urls;

use std::borrow::Cow;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::HeaderValue;
use axum::http::request::Parts;
use granary_core::api::Code;
use granary_core::id::{GrainKey, GrainName};
use granary_grain::tasks::single_use;
use granary_runtime::type_config::Mount;
use granary_services::deploy::handler_of;
use hyper::body::Body;
use url::Url;

pub(crate) use self::forwarded::{Arrival, client_address};
use self::handler::Exchange;
pub(crate) use self::messages::without_cookies;
use crate::Response;
use crate::access::{self, Need, Purpose};
use crate::api::Api;
use crate::arguments::{path, percent};
use crate::connection::arrival::Ends;
use crate::error::HttpError;

/// How long a request waits for this host to catch up with a deploy.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// The routes in metrics that are no mounts.
const FILES: &str = "files";
const NO_ROUTE: &str = "none";

/// What answering a request finds out besides its response, also if that is an error.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) allowed_origin: Option<HeaderValue>,
    /// The path of the mount that has answered, or another name of the application's route.
    pub(crate) route: Option<Cow<'static, str>>,
}

/// Answers a request, or returns `None` if it is a probe or for one of the host's routes for end users.
///
/// A mount whose path begins with a fixed segment comes first, so that an application can have its own `/v1`. Other
/// mounts get only what is neither such a route nor a file.
pub(crate) async fn answer<B: Body<Data = Bytes> + Unpin>(
    api: &Api,
    arrival: Arrival,
    parts: &Parts,
    body: &mut Option<B>,
    found: &mut Findings,
) -> Result<Option<Response>, HttpError> {
    if matches!(parts.uri.path(), "/healthz" | "/readyz") {
        return Ok(None);
    }
    let url = url(api, arrival.ends, parts)?;
    let name = url.host_str().unwrap_or_default().trim_end_matches('.');
    let segments = url.path().split('/').skip(1);
    let segments: Vec<Cow<'_, str>> = segments.map_while(|segment| percent::decode(segment).ok()).collect();
    // A path that cannot be decoded is no file's, and no directory's.
    let (path, mut has_caught_up) = (percent::decode(url.path()).unwrap_or(Cow::Borrowed("/.")), false);
    loop {
        let routes = api.services.apps.routes().await?;
        if !routes.has_host(name) {
            api.security.check_name(name, arrival.ends.local.ip())?;
        }
        let (mut mount, app) = (routes.mounts.find(name, &segments), routes.files(name).map(|it| &**it));
        if !mount.is_some_and(|mount| mount.pattern.begins_with_literal()) {
            if is_for_users(api, arrival.ends, parts) {
                return Ok(None);
            }
            if url.path() == "/v1/visitors" {
                let visit = callers::visit(api, arrival, (parts, &url), &mut found.allowed_origin);
                return visit.await.map(Some);
            }
            if url.path().starts_with(single_use::PREFIX) {
                return Box::pin(urls::answer(api, arrival, (parts, &url), body))
                    .await
                    .map(Some);
            }
            found.route = Some(FILES.into());
            if let Some(response) = files::find(api, app, &path, parts).await? {
                return Ok(Some(response));
            }
            // A mount at `/` must not answer for a script that this host has yet to hear of.
            mount = mount.filter(|_| has_caught_up || !app.is_some_and(|app| app.declared.is_immutable(&path)));
        }
        if let Some(mount) = mount {
            found.route = Some(mount.pattern.to_string().into());
            let target = target(api, mount, &segments).await?;
            let mut exchange = Exchange {
                api,
                arrival,
                parts,
                url: &url,
                waited: Duration::ZERO,
            };
            return exchange.run(target, body, &mut found.allowed_origin).await.map(Some);
        }
        if let Some(page) = files::fallback(api, app, &path, parts).await {
            return Ok(Some(page));
        }
        found.route = Some(NO_ROUTE.into());
        if std::mem::replace(&mut has_caught_up, true) {
            return Err(HttpError::new(Code::NotFound, "nothing is mounted at this path"));
        }
        let late = |_| {
            HttpError::new(
                Code::Overloaded,
                "this host does not run the application's current revision yet",
            )
        };
        tokio::time::timeout(CATCH_UP_TIMEOUT, api.services.apps.catch_up())
            .await
            .map_err(late)??;
    }
}

/// The grain and the handler that a mount has for a path.
async fn target(api: &Api, mount: &Mount, segments: &[Cow<'_, str>]) -> Result<(GrainName, String), HttpError> {
    let key = mount
        .key(segments)
        .and_then(|key| GrainKey::new(&key).map_err(|error| error.to_string()));
    let key = key.map_err(|error| HttpError::new(Code::BadKey, format!("the path gives an invalid key: {error}")))?;
    let handler = match mount.handler.is_empty() {
        true => handler_of(
            &mount.kind,
            &api.services.deploy.find(&mount.kind).await?.contract,
            None,
        )?,
        false => mount.handler.clone(),
    };
    Ok((GrainName::new(mount.kind.clone(), key), handler))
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
