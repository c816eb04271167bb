//! Stuck work, and the controls of one grain's deliveries: `/v1/deliveries`.

use axum::Json;
use axum::extract::State;
use axum::http::{Uri, header};
use axum::response::{IntoResponse, Response};
use granary_api::effects::{Backlog, DroppedMessages, Paused, StuckWork};
use granary_core::api::Code;
use granary_core::id::GrainName;
use granary_services::inspect::address;
use granary_services::scheduler::Waiting;

use super::dead_letters::deployed_or_deleted;
use crate::api::{Api, Shared};
use crate::arguments::options::Options;
use crate::arguments::{path, query};
use crate::error::HttpError;

/// `GET /v1/deliveries`.
pub(super) async fn stuck(State(api): Shared, uri: Uri) -> Result<Response, HttpError> {
    query::none(&uri)?;
    let work = api.services.scheduler.stuck_work().await?;
    let backlogs = work.backlogs.iter().map(|backlog| {
        let (cause, kind, key, sender) = match &backlog.waiting {
            Waiting::Messages { sender, target } => ("messages", &target.kind, Some(&target.key), Some(sender)),
            Waiting::Wakeups(kind) => ("wakeups", kind, None, None),
            Waiting::Retry(grain) => ("retry", &grain.kind, Some(&grain.key), None),
            Waiting::Paused(grain) => ("paused", &grain.kind, Some(&grain.key), None),
        };
        Backlog {
            age_ms: backlog.age_ms,
            cause: cause.into(),
            r#type: kind.as_str().into(),
            key: key.map(|key| key.as_str().into()),
            sender: sender.map(address),
        }
    });
    let work = StuckWork {
        dead_letter_grains: work.dead_letter_grains as u64,
        more_dead_letter_grains: work.has_more,
        backlogs: backlogs.collect(),
        silent: work.silent.iter().map(ToString::to_string).collect(),
    };
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(work)).into_response())
}

/// `POST /v1/deliveries/{type}/{key}/pause` and `.../resume`.
pub(super) async fn set_paused(State(api): Shared, uri: Uri) -> Result<Response, HttpError> {
    query::none(&uri)?;
    let (grain, paused) = (grain_of(&api, &uri).await?, uri.path().ends_with("/pause"));
    let was_paused = api.services.scheduler.set_paused(&grain, paused).await?;
    Ok(Json(Paused { paused, was_paused }).into_response())
}

/// `DELETE /v1/deliveries/{type}/{key}`.
pub(super) async fn drop_messages(State(api): Shared, uri: Uri) -> Result<Response, HttpError> {
    let options = Options::read(uri.query().unwrap_or_default(), &["method"])?;
    let (grain, method) = (grain_of(&api, &uri).await?, options.text("method"));
    let count = api.services.scheduler.drop_messages(&grain, method).await?;
    Ok(Json(DroppedMessages { count }).into_response())
}

async fn grain_of(api: &Api, uri: &Uri) -> Result<GrainName, HttpError> {
    let rest = uri.path().strip_prefix("/v1/deliveries/").unwrap_or_default();
    let (path::Target::Grain(grain) | path::Target::Method(grain, _)) = path::parse(rest)? else {
        return Err(HttpError::new(Code::NotFound, "expected /v1/deliveries/{type}/{key}"));
    };
    deployed_or_deleted(api, &grain.kind).await?;
    Ok(grain)
}
