//! What a new grain of a type costs.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, Path, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use granary_api::modules::Footprint;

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
        Ok(footprint) => Json(Footprint {
            commit_bytes: footprint.commit_bytes,
            resident_bytes: footprint.resident_bytes,
            parked: footprint.parked,
            base_bytes: footprint.base_bytes,
            clears_arguments: footprint.clears_arguments,
            clears_stack: footprint.clears_stack,
        })
        .into_response(),
        Err(refusal) => refuse(refusal, &caller),
    }
}
