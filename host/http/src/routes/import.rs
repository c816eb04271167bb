//! `POST /v1/states/{type}`: imports a batch of [lines](crate::state_lines).

use std::collections::HashSet;
use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::Extension;
use axum::response::{IntoResponse, Response};
use granary_api::states::{GrainFailure, ImportFailure, ImportReport, LineValue, LineValues};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_runtime::activation::{SavedState, WantedValue};
use granary_services::history::HistoryService;
use serde_json::json;
use tokio::task::JoinSet;

use crate::access::About;
use crate::arguments::options::Options;
use crate::error::HttpError;
use crate::state_lines::{StateLine, trim};

/// Lines per request. Bounds the response and the time until it is sent.
const LINE_LIMIT: usize = 1000;
/// Grains in progress per request: enough to share syncs, and few enough to leave memory for calls.
const CONCURRENCY: usize = 32;

/// Imports every line that it can. If one is malformed, it imports none.
pub(super) async fn import(
    service: &Arc<HistoryService>,
    kind: GrainType,
    query: &str,
    body: Bytes,
) -> Result<Response, HttpError> {
    let options = Options::of("An import", query, &["overwrite", "dry_run"])?;
    let (overwrites, is_dry) = (options.flag("overwrite")?, options.flag("dry_run")?);
    let version = service.stateful(&kind).await?.contract.description.version;
    // A line may be hundreds of megabytes long.
    let lines = tokio::task::spawn_blocking(move || parse(&body, version)).await;
    let mut lines = lines.map_err(|_| CallFailure::stopped())??.into_iter();
    let (mut running, mut imported, mut skipped, mut failures) = (JoinSet::new(), 0, 0, Vec::new());
    let (mut tasks_killed, mut unique) = (0, Vec::new());
    loop {
        for (number, key, state) in lines.by_ref().take(CONCURRENCY - running.len()) {
            let (service, grain) = (service.clone(), GrainName::new(kind.clone(), key));
            running.spawn(async move {
                let killed = match overwrites {
                    true => service.doomed_tasks(&grain).await,
                    false => 0,
                };
                let result = match service.load_image(&grain, state).await {
                    Ok(image) if is_dry => service.try_row(&grain, image, overwrites).await,
                    Ok(image) => service.replace(&grain, image, overwrites).await.map(|_| None),
                    Err(failure) => Err(failure),
                };
                (number, grain.key, result.map(|values| (killed, values)))
            });
        }
        let Some(ended) = running.join_next().await else { break };
        match ended.map_err(|_| CallFailure::stopped())? {
            (number, key, Ok((killed, values))) => {
                (imported, tasks_killed) = (imported + 1, tasks_killed + killed);
                unique.extend(values.map(|values| line_values(number, &key, values)));
            }
            (_, _, Err(failure)) if failure.code == Code::PreconditionFailed => skipped += 1,
            (number, key, Err(failure)) => failures.push((number, key, failure)),
        }
    }
    failures.sort_by_key(|(number, ..)| *number);
    unique.sort_by_key(|values| values.line);
    let about = json!({
        "overwrite": overwrites,
        "dry_run": is_dry,
        "imported": imported,
        "skipped": skipped,
        "tasks_killed": tasks_killed,
        "failed": failures.len(),
    });
    let failures = failures.iter().map(|(number, key, failure)| ImportFailure {
        line: *number as u64,
        grain: grain_failure(key, failure),
    });
    let report = ImportReport {
        imported,
        skipped,
        tasks_killed,
        failures: failures.collect(),
        unique,
    };
    Ok((Extension(About(about)), Json(report)).into_response())
}

fn line_values(number: usize, key: &GrainKey, values: Vec<WantedValue>) -> LineValues {
    let values = values.into_iter().map(|wanted| LineValue {
        digest: wanted.digest(),
        index: wanted.index,
        holder: wanted.holder.map(|key| key.as_str().to_owned()),
    });
    LineValues {
        line: number as u64,
        key: key.as_str().to_owned(),
        values: values.collect(),
    }
}

/// The failure of one grain among many.
pub(super) fn grain_failure(key: &GrainKey, failure: &CallFailure) -> GrainFailure {
    GrainFailure {
        key: key.as_str().into(),
        code: failure.code.as_str().into(),
        detail: failure.detail.clone(),
        retryable: failure.code.is_retryable(),
    }
}

/// Returns each line's number, key and state. `version` is for lines that name none.
fn parse(body: &[u8], version: u32) -> Result<Vec<(usize, GrainKey, SavedState)>, CallFailure> {
    let (mut lines, mut keys) = (Vec::new(), HashSet::new());
    for (number, line) in (1..).zip(body.split(|byte| *byte == b'\n')) {
        if trim(line).is_empty() {
            continue;
        }
        let bad = |cause| CallFailure::before(Code::BadArguments, format!("line {number}: {cause}"));
        let line = StateLine::parse(line).map_err(bad)?;
        if !keys.insert(line.key.clone()) {
            return Err(bad(format!("the key {:?} is given twice", line.key.as_str())));
        }
        if lines.len() == LINE_LIMIT {
            let detail = format!("a request may hold {LINE_LIMIT} grains: split it, or use `granary import`");
            return Err(CallFailure::before(Code::TooLarge, detail));
        }
        let state = SavedState {
            version: line.version.unwrap_or(version),
            bytes: line.state.into_owned(),
        };
        lines.push((number, line.key, state));
    }
    Ok(lines)
}
