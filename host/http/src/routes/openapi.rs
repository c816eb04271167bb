//! The OpenAPI document: of all types that the caller may see, or of one.

use axum::extract::{Extension, Path, State};
use axum::http::{HeaderValue, Uri, header};
use axum::response::{IntoResponse, Response};
use granary_services::deploy::Deployed;

use super::invoke::deployed_by;
use crate::api::{Api, Caller, Shared};
use crate::arguments::query;
use crate::error::HttpError;
use crate::openapi;

/// `GET /v1/openapi.json`.
pub(crate) async fn all(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Result<Response, HttpError> {
    query::none(&uri)?;
    document(&api, &api.types_for(&caller)).await
}

/// `GET /v1/modules/{type}/openapi.json`.
pub(crate) async fn one(State(api): Shared, Path(kind): Path<String>, uri: Uri) -> Result<Response, HttpError> {
    document(&api, &[deployed_by(&api, &kind, &uri).await?]).await
}

async fn document(api: &Api, types: &[Deployed]) -> Result<Response, HttpError> {
    let document = openapi::document(types, api.security.has_tokens()).to_string();
    let refusal = "the host has no memory available for the document; retry later, or request a single type: \
         /v1/modules/{type}/openapi.json";
    let document = api.keep(document, refusal).await?;
    let json = HeaderValue::from_static("application/json");
    Ok(([(header::CONTENT_TYPE, json)], document).into_response())
}
