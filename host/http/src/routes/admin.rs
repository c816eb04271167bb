//! The host itself: its dashboard, probes, metrics. And the routes of all that isn't a grain.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::{Extension, State};
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

use granary_core::api::Code;

use crate::api::{Api, Caller, refuse};
use crate::backend::Backend;
use crate::dashboard;
use crate::error::HttpError;

type Shared<H> = State<Arc<Api<H>>>;

/// `GET /healthz`: the process runs and answers.
pub(super) async fn healthz() -> &'static str {
    "ok\n"
}

/// `GET /readyz`: the host takes calls, and the parts that each call depends on answer, a quorum among them. A restarting
/// host stays ready, because its callers only wait.
pub(super) async fn readyz<H: Backend>(State(api): Shared<H>) -> Response {
    let refused = |why: &str| (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response();
    if api.stopping.load(Ordering::Relaxed) {
        return refused("stopping");
    }
    match api.backend.ready().await {
        Ok(()) => "ready\n".into_response(),
        Err(why) => refused(why),
    }
}

pub(super) async fn metrics<H: Backend>(State(api): Shared<H>, Extension(caller): Extension<Caller>) -> Response {
    let asked = api.clone();
    // Some figures are counted when somebody asks, which may mean a look at the disk.
    let text = tokio::task::spawn_blocking(move || asked.metrics.text()).await;
    match text.unwrap_or_else(|error| Err(prometheus::Error::Msg(error.to_string()))) {
        Ok(text) => {
            let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
            ([(header::CONTENT_TYPE, kind)], text).into_response()
        }
        Err(error) => {
            tracing::error!(%error, "cannot encode metrics");
            refuse(
                HttpError::new(Code::Internal, "cannot encode the metrics; see the host's log"),
                &caller,
            )
        }
    }
}

/// `GET /`, `GET /dashboard` and `GET /dashboard/{file}`.
pub(super) async fn dashboard<H: Backend>(
    State(api): Shared<H>,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Response {
    if !api.config.dashboard {
        let detail = "the dashboard is disabled on this host";
        return refuse(HttpError::new(Code::NotFound, detail), &caller);
    }
    let name = uri.path().strip_prefix(dashboard::FOLDER).unwrap_or(dashboard::PAGE);
    match dashboard::find(name) {
        Some(file) => (file.headers(), file.text).into_response(),
        None => not_found(Extension(caller)).await,
    }
}

pub(super) async fn not_found(Extension(caller): Extension<Caller>) -> Response {
    let detail = "no route matches this path; calls go to /v1/grains/{type}/{key}/{method}";
    refuse(HttpError::new(Code::NotFound, detail), &caller)
}

pub(super) async fn wrong_verb(Extension(caller): Extension<Caller>) -> Response {
    // The router adds the header `allow`.
    refuse(
        HttpError::new(
            Code::ReadOnlyVerb,
            "this path does not support this HTTP method; see the `allow` header",
        ),
        &caller,
    )
}
