//! Upgrading a type's grains to its current revision.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};

use super::documents::upgrade;
use super::invoke::deployed_by;
use crate::api::Shared;
use crate::error::HttpError;

/// `POST /v1/modules/{type}/upgrade`: starts upgrading all grains, or joins an upgrade that runs.
pub(crate) async fn start(State(api): Shared, Path(kind): Path<String>, uri: Uri) -> Result<Response, HttpError> {
    let kind = deployed_by(&api, &kind, &uri).await?.kind;
    let status = api.services.upgrade.upgrade(&kind).await?;
    Ok((StatusCode::ACCEPTED, Json(upgrade(&status))).into_response())
}

/// `GET /v1/modules/{type}/upgrade`: how far the upgrade of all grains is.
pub(crate) async fn status(State(api): Shared, Path(kind): Path<String>, uri: Uri) -> Result<Response, HttpError> {
    let kind = deployed_by(&api, &kind, &uri).await?.kind;
    Ok(Json(upgrade(&api.services.upgrade.upgrade_status(&kind).await?)).into_response())
}
