//! Revisions of a type: going back, and upgrading its grains to the current one.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};

use super::documents::{about, summary, upgrade};
use super::invoke::deployed_by;
use crate::api::{Api, Caller, refuse};
use crate::backend::{Backend, Deployed};
use crate::error::HttpError;

type Shared<H> = State<Arc<Api<H>>>;

/// `POST /v1/modules/{type}/rollback`.
pub(crate) async fn rollback<H: Backend>(
    State(api): Shared<H>,
    Extension(caller): Extension<Caller>,
    Path(kind): Path<String>,
    uri: Uri,
) -> Response {
    match go_back(&api, &kind, &uri).await {
        Ok(deployment) => (Extension(about(&deployment)), Json(summary(&deployment))).into_response(),
        Err(refusal) => refuse(refusal, &caller),
    }
}

async fn go_back<H: Backend>(api: &Api<H>, kind: &str, uri: &Uri) -> Result<Deployed, HttpError> {
    let deployed = deployed_by(&api.backend, kind, uri).await?;
    Ok(api.backend.rollback(deployed.kind).await?)
}

/// `POST /v1/modules/{type}/upgrade`: starts upgrading all grains, or joins an upgrade that runs.
pub(crate) async fn start<H: Backend>(
    State(api): Shared<H>,
    Extension(caller): Extension<Caller>,
    Path(kind): Path<String>,
    uri: Uri,
) -> Response {
    let started = match deployed_by(&api.backend, &kind, &uri).await {
        Ok(deployed) => api.backend.upgrade(&deployed.kind).await.map_err(HttpError::from),
        Err(refusal) => Err(refusal),
    };
    match started {
        Ok(status) => (StatusCode::ACCEPTED, Json(upgrade(&status))).into_response(),
        Err(refusal) => refuse(refusal, &caller),
    }
}

/// `GET /v1/modules/{type}/upgrade`: how far the upgrade of all grains is.
pub(crate) async fn status<H: Backend>(
    State(api): Shared<H>,
    Extension(caller): Extension<Caller>,
    Path(kind): Path<String>,
    uri: Uri,
) -> Response {
    let asked = match deployed_by(&api.backend, &kind, &uri).await {
        Ok(deployed) => api
            .backend
            .upgrade_status(&deployed.kind)
            .await
            .map_err(HttpError::from),
        Err(refusal) => Err(refusal),
    };
    match asked {
        Ok(status) => Json(upgrade(&status)).into_response(),
        Err(refusal) => refuse(refusal, &caller),
    }
}
