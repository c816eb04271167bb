//! Dry runs of one type's deploy. They have their own path, so that an older host cannot mistake one for a deploy.

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use granary_services::deploy::ChangeOptions;
use serde_json::{Value, json};

use super::deploys::change_options;
use super::modules::read_module;
use crate::api::{Api, Shared};
use crate::arguments::options::Options;
use crate::arguments::path::grain_type;
use crate::error::HttpError;

/// `POST /v1/modules/{type}/dry-run`.
pub(crate) async fn post(
    State(api): Shared,
    Path(kind): Path<String>,
    request: Request,
) -> Result<Response, HttpError> {
    let (parts, mut body) = request.into_parts();
    let result = run(&api, &kind, &parts.uri, &mut body).await;
    Ok(Json(api.finish(result, &parts.headers, body).await?).into_response())
}

async fn run(api: &Api, kind: &str, uri: &Uri, body: &mut Body) -> Result<Value, HttpError> {
    let kind = grain_type(kind)?;
    let names = ["allow_breaking", "sample", "timeout_ms"];
    let options = ChangeOptions {
        is_dry_run: true,
        allows_dead_letters: true,
        allows_stuck: true,
        ..change_options(&Options::of("A dry run", uri.query().unwrap_or_default(), &names)?)?
    };
    let read = read_module(api, body).await?;
    let mut change = api
        .services
        .deploy
        .deploy_all(&[(kind, read.bytes.clone())], &options)
        .await?;
    // Only the interface is left to object to.
    change.objection.map_or(Ok(()), Err)?;
    // A `Value` sorts the keys.
    Ok(json!(change.types.remove(0).check))
}
