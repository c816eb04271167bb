//! Deleting a type with its grains.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde_json::json;

use crate::api::Shared;
use crate::arguments::options::{Options, bad};
use crate::arguments::path::grain_type;
use crate::error::HttpError;

/// `DELETE /v1/modules/{type}?confirm={type}`.
pub(crate) async fn delete(State(api): Shared, Path(kind): Path<String>, uri: Uri) -> Result<Response, HttpError> {
    let kind = grain_type(&kind)?;
    let options = Options::of("Deleting a type", uri.query().unwrap_or_default(), &["confirm"])?;
    if options.text("confirm") != Some(kind.as_str()) {
        let detail = format!("this would permanently delete `{kind}` and all its grains: add `?confirm={kind}`");
        return Err(bad(detail).into());
    }
    let done = api.services.deploy.delete_type(&kind).await?;
    let status = if done { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok((status, Json(json!({ "type": kind, "done": done }))).into_response())
}
