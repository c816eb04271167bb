//! Dry runs of a deploy. They have their own path, so that an older host cannot mistake one for a deploy.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, Request, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use granary_api::modules::{DroppedField, DryRunReport, UpgradeFailure};
use granary_core::api::{CallFailure, Code};
use granary_services::DryRunOptions;
use serde_json::{Value, json};

use super::modules::read_module;
use crate::api::{Api, Caller, refuse};
use crate::arguments::path::grain_type;
use crate::arguments::{body, query};
use crate::backend::Backend;
use crate::error::HttpError;

const DEFAULT_TIMEOUT_MS: u64 = 60_000;
const MAX_TIMEOUT_MS: u64 = 3_600_000;
/// A sample's keys are held in memory.
const MAX_SAMPLE: u64 = 100_000;

/// `POST /v1/modules/{type}/dry-run`.
pub(crate) async fn post<H: Backend>(
    State(api): State<Arc<Api<H>>>,
    Extension(caller): Extension<Caller>,
    Path(kind): Path<String>,
    request: Request,
) -> Response {
    let (parts, mut body) = request.into_parts();
    match run(&api, &kind, &parts.uri, &mut body).await {
        Ok(report) => Json(report).into_response(),
        Err(refusal) => {
            if refusal.code() != Code::SlowClient {
                body::discard(&mut body, &parts.headers, api.config.body_timeout).await;
            }
            refuse(refusal, &caller)
        }
    }
}

async fn run<H: Backend>(api: &Api<H>, kind: &str, uri: &Uri, body: &mut Body) -> Result<Value, HttpError> {
    let kind = grain_type(kind)?;
    let options = options(uri.query().unwrap_or_default())?;
    let read = read_module(api, body).await?;
    let report = api.backend.dry_run(kind.clone(), read.bytes.into(), options).await?;
    let drops = report.drops.into_iter().map(|(field, dropped)| DroppedField {
        field,
        declared: dropped.declared,
        grains: dropped.grains,
        example: dropped.example,
    });
    let failures = report.failures.into_iter().map(|failure| UpgradeFailure {
        key: failure.key,
        revision: failure.revision,
        code: failure.code,
        reason: failure.reason,
    });
    // A `Value` sorts the keys: `granary deploy --dry-run --json` prints this body verbatim.
    Ok(json!(DryRunReport {
        r#type: kind.as_str().into(),
        checked: report.checked,
        complete: !report.sampled && report.skipped.is_empty(),
        skipped: report.skipped.into_iter().collect(),
        failed: report.failed,
        failures: failures.collect(),
        drops: (!report.drops_unknown).then(|| drops.collect()),
    }))
}

fn options(query: &str) -> Result<DryRunOptions, CallFailure> {
    let bad = |detail: String| CallFailure::before(Code::BadArguments, detail);
    let (mut allow_breaking, mut sample, mut timeout_ms) = (None, None, None);
    for pair in query::pairs(query) {
        let (name, value) = pair?;
        let number = |most: u64| {
            let number = value.parse().ok().filter(|number| (1..=most).contains(number));
            number.ok_or_else(|| bad(format!("`{name}` must be a number from 1 to {most}")))
        };
        let is_twice = match &*name {
            "allow_breaking" => {
                let flag = value
                    .parse()
                    .map_err(|_| bad(format!("`{name}` must be `true` or `false`")))?;
                allow_breaking.replace(flag).is_some()
            }
            "sample" => sample.replace(number(MAX_SAMPLE)? as usize).is_some(),
            "timeout_ms" => timeout_ms.replace(number(MAX_TIMEOUT_MS)?).is_some(),
            _ => {
                return Err(query::unknown(
                    &name,
                    "A dry run takes `allow_breaking`, `sample` and `timeout_ms`",
                ));
            }
        };
        if is_twice {
            return Err(bad(format!("`{name}` is given twice")));
        }
    }
    Ok(DryRunOptions {
        allow_breaking: allow_breaking.unwrap_or(false),
        sample,
        timeout: Duration::from_millis(timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS)),
    })
}
