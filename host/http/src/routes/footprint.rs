//! What a new grain of a type costs.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, Path, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};

use super::invoke::deployed_by;
use crate::api::{Api, Caller, refuse};
use crate::backend::Backend;
use crate::error::HttpError;

/// `GET /v1/modules/{type}/footprint`.
pub(crate) async fn get<H: Backend>(
    State(api): State<Arc<Api<H>>>,
    Extension(caller): Extension<Caller>,
    Path(kind): Path<String>,
    uri: Uri,
) -> Response {
    let measure = async {
        let deployment = deployed_by(&api.backend, &kind, &uri).await?;
        Ok::<_, HttpError>(api.backend.footprint(&deployment.kind).await?)
    };
    match measure.await {
        Ok(footprint) => Json(footprint).into_response(),
        Err(refusal) => refuse(refusal, &caller),
    }
}
