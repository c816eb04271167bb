//! Dry runs of a deploy. They have their own path, so that an older host cannot mistake one for a deploy.

use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use granary_api::modules::{DroppedField, DryRunReport};
use granary_core::api::CallFailure;
use granary_services::upgrade::DryRunOptions;
use serde_json::{Value, json};

use super::modules::read_module;
use crate::api::{Api, Shared};
use crate::arguments::options::Options;
use crate::arguments::path::grain_type;
use crate::error::HttpError;

const DEFAULT_TIMEOUT_MS: usize = 60_000;
const MAX_TIMEOUT_MS: usize = 3_600_000;
/// A sample's keys are held in memory.
const MAX_SAMPLE: usize = 100_000;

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
    let options = options(uri.query().unwrap_or_default())?;
    let read = read_module(api, body).await?;
    let report = api
        .services
        .upgrade
        .dry_run(kind.clone(), read.bytes.into(), options)
        .await?;
    let drops = report.drops.into_iter().map(|(field, dropped)| DroppedField {
        field,
        declared: dropped.declared,
        grains: dropped.grains,
        example: dropped.example,
    });
    // A `Value` sorts the keys: `granary deploy --dry-run --json` prints this body verbatim.
    Ok(json!(DryRunReport {
        r#type: kind.as_str().into(),
        checked: report.checked,
        complete: !report.sampled && report.skipped.is_empty(),
        skipped: report.skipped.into_iter().collect(),
        failed: report.failed,
        failures: report.failures,
        drops: (!report.drops_unknown).then(|| drops.collect()),
    }))
}

fn options(query: &str) -> Result<DryRunOptions, CallFailure> {
    let options = Options::of("A dry run", query, &["allow_breaking", "sample", "timeout_ms"])?;
    let timeout_ms = options.number_in("timeout_ms", 1..=MAX_TIMEOUT_MS)?;
    Ok(DryRunOptions {
        allow_breaking: options.flag("allow_breaking")?,
        sample: options.number_in("sample", 1..=MAX_SAMPLE)?,
        timeout: Duration::from_millis(timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS) as u64),
    })
}
