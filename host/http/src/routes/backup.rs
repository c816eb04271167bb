//! Backups, the archive's status, and resuming a restored cluster.

use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use granary_api::cluster::{Archive, HostStatus, Paused, Resumed};
use granary_archive::format_time;
use granary_core::api::Code;
use granary_services::backup::BackupCursor;
use serde_json::json;

use crate::api::{Api, Shared};
use crate::arguments::encoding;
use crate::error::HttpError;

/// `POST /v1/cluster/backup`: the next batch of a backup. The body is empty or the cursor of the previous response,
/// which is a line of JSON followed by the batch.
pub(super) async fn batch(State(api): Shared, body: Bytes) -> Result<Response, HttpError> {
    let invalid = |error| HttpError::new(Code::BadArguments, format!("invalid backup cursor: {error}"));
    let cursor = match &body[..] {
        [] => BackupCursor::default(),
        body => encoding::parse(body).map_err(invalid)?,
    };
    let (batch, next) = api.services.backup.backup(cursor).await?;
    let body = [format!("{}\n", json!(next)).as_bytes(), &batch].concat();
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, body).into_response())
}

/// `POST /v1/cluster/resume`: lets a restored cluster run its schedules and send its HTTP requests.
pub(super) async fn resume(State(api): Shared) -> Result<Response, HttpError> {
    let was_paused = api.services.configs.resume().await?;
    Ok(Json(Resumed { was_paused }).into_response())
}

/// Adds `archive` and `paused` to the document of `GET /v1/cluster`.
pub(super) fn add_status(api: &Api, shown: &mut HostStatus) {
    let restored_ms = api.services.configs.paused_since_ms();
    shown.paused = restored_ms.map(format_time).map(|restored_to| Paused { restored_to });
    shown.archive = api.services.backup.archive_status().map(|status| Archive {
        url: api.services.backup.archive_url().map(str::to_owned),
        writer: status.writer.map(|host| host.to_string()),
        recovery_point: status.newest_ms.map(format_time),
        recovery_point_age_ms: status.age_ms,
        oldest_recovery_point: status.oldest_ms.map(format_time),
        gaps: status.gaps,
        bytes: status.bytes,
        writing_images: status.is_imaging,
        error: status.error,
    });
}
