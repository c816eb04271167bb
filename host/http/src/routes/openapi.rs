//! The OpenAPI document: of all types that the caller may see, or of one.

use std::sync::Arc;

use axum::extract::{Extension, Path, State};
use axum::http::{HeaderValue, Uri, header};
use axum::response::{IntoResponse, Response};

use super::invoke::deployed_by;
use crate::api::{Api, Caller, refuse};
use crate::arguments::query;
use crate::backend::{Backend, Deployed};
use crate::error::HttpError;
use crate::openapi;

type Shared<H> = State<Arc<Api<H>>>;

/// `GET /v1/openapi.json`.
pub(crate) async fn all<H: Backend>(State(api): Shared<H>, Extension(caller): Extension<Caller>, uri: Uri) -> Response {
    let answer = match query::none(&uri) {
        Ok(()) => document(&api, &api.types_for(&caller)).await,
        Err(refusal) => Err(refusal.into()),
    };
    answer.unwrap_or_else(|refusal| refuse(refusal, &caller))
}

/// `GET /v1/modules/{type}/openapi.json`.
pub(crate) async fn one<H: Backend>(
    State(api): Shared<H>,
    Extension(caller): Extension<Caller>,
    Path(kind): Path<String>,
    uri: Uri,
) -> Response {
    let answer = match deployed_by(&api.backend, &kind, &uri).await {
        Ok(deployed) => document(&api, &[deployed]).await,
        Err(refusal) => Err(refusal),
    };
    answer.unwrap_or_else(|refusal| refuse(refusal, &caller))
}

async fn document<H: Backend>(api: &Api<H>, types: &[Deployed]) -> Result<Response, HttpError> {
    let document = openapi::document(types, api.security.has_tokens()).to_string();
    let refusal = "the host has no memory available for the document; retry later, or request a single type: \
         /v1/modules/{type}/openapi.json";
    let document = api.keep(document, refusal).await?;
    let json = HeaderValue::from_static("application/json");
    Ok(([(header::CONTENT_TYPE, json)], document).into_response())
}
