//! Revisions of a type: going back, and upgrading its grains to the current one.

use axum::Json;
use axum::extract::{Extension, Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};

use super::documents::{about, summary, upgrade};
use super::invoke::{deployed, deployed_by};
use crate::api::Shared;
use crate::arguments::options::Options;
use crate::arguments::path::grain_type;
use crate::error::HttpError;

/// `POST /v1/modules/{type}/rollback`.
pub(crate) async fn rollback(State(api): Shared, Path(kind): Path<String>, uri: Uri) -> Result<Response, HttpError> {
    let options = Options::of("A rollback", uri.query().unwrap_or_default(), &["allow_breaking"])?;
    let kind = deployed(&api, &grain_type(&kind)?).await?.kind;
    let deployment = api
        .services
        .deploy
        .rollback(kind, options.flag("allow_breaking")?)
        .await?;
    Ok((Extension(about(&deployment)), Json(summary(&deployment))).into_response())
}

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
