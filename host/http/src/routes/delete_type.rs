//! Deleting a type with its grains.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use granary_core::api::Code;
use serde_json::json;

use crate::api::{Api, Caller, refuse};
use crate::arguments::path::grain_type;
use crate::arguments::query;
use crate::backend::Backend;
use crate::error::HttpError;

/// `DELETE /v1/modules/{type}?confirm={type}`.
pub(crate) async fn delete<H: Backend>(
    State(api): State<Arc<Api<H>>>,
    Extension(caller): Extension<Caller>,
    Path(kind): Path<String>,
    uri: Uri,
) -> Response {
    match delete_if_confirmed(&api, &kind, &uri).await {
        Ok(done) => {
            let status = if done { StatusCode::OK } else { StatusCode::ACCEPTED };
            (status, Json(json!({ "type": kind, "done": done }))).into_response()
        }
        Err(refusal) => refuse(refusal, &caller),
    }
}

async fn delete_if_confirmed<H: Backend>(api: &Api<H>, kind: &str, uri: &Uri) -> Result<bool, HttpError> {
    let kind = grain_type(kind)?;
    let mut is_confirmed = false;
    for pair in query::pairs(uri.query().unwrap_or_default()) {
        let (name, value) = pair?;
        if name != "confirm" {
            return Err(query::unknown(&name, "Deleting a type takes `confirm`").into());
        }
        is_confirmed = value == kind.as_str();
    }
    if !is_confirmed {
        let detail = format!("this would permanently delete `{kind}` and all its grains: add `?confirm={kind}`");
        return Err(HttpError::new(Code::BadArguments, detail));
    }
    Ok(api.backend.delete_type(&kind).await?)
}
