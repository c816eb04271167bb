//! What a new grain of a type costs.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};

use super::invoke::deployed_by;
use crate::api::Shared;
use crate::error::HttpError;

/// `GET /v1/modules/{type}/footprint`.
pub(crate) async fn get(State(api): Shared, Path(kind): Path<String>, uri: Uri) -> Result<Response, HttpError> {
    let kind = deployed_by(&api, &kind, &uri).await?.kind;
    Ok(Json(api.services.deploy.footprint(&kind).await?).into_response())
}
