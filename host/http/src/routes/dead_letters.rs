//! Messages that their receivers gave up on: `/v1/dead-letters`.

use axum::Json;
use axum::extract::{Extension, RawQuery, State};
use axum::http::{Method, Uri, header};
use axum::response::{IntoResponse, Response};
use granary_api::effects::{DeadLetterPage, Resolved};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName};
use granary_services::scheduler::DeadLetterFilter;

use super::effects::dead_letter;
use super::grains::{cursor, key_of};
use super::invoke::deployed;
use crate::access::Act;
use crate::api::{Caller, Shared};
use crate::arguments::options::{Options, bad};
use crate::arguments::path;
use crate::error::HttpError;

/// `GET /v1/dead-letters`.
pub(super) async fn list(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    RawQuery(query): RawQuery,
) -> Result<Response, HttpError> {
    let filter = filter(query.as_deref().unwrap_or_default())?;
    caller.may(filter.kind.as_ref().map_or(Act::Watch, Act::Read))?;
    if let Some(kind) = &filter.kind {
        deployed(&api, kind).await?;
    }
    let page = api.services.scheduler.dead_letters(filter).await?;
    let entries = page
        .dead_letters
        .iter()
        .map(|(id, dead)| dead_letter(&caller, *id, dead));
    let page = DeadLetterPage {
        dead_letters: entries.collect(),
        next: (page.next.as_ref()).map(|(grain, id)| format!("{}.{}.{id}", grain.kind, cursor(&grain.key))),
    };
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(page)).into_response())
}

/// `POST /v1/dead-letters/{type}/{key}/retry` and `DELETE /v1/dead-letters/{type}/{key}`.
pub(super) async fn resolve(State(api): Shared, verb: Method, uri: Uri) -> Result<Response, HttpError> {
    let rest = uri.path().strip_prefix("/v1/dead-letters/").unwrap_or_default();
    let (path::Target::Grain(grain) | path::Target::Method(grain, _)) = path::parse(rest)? else {
        return Err(HttpError::new(Code::NotFound, "expected /v1/dead-letters/{type}/{key}"));
    };
    let id = Options::read(uri.query().unwrap_or_default(), &["id"])?.number("id")?;
    deployed(&api, &grain.kind).await?;
    let count = api.services.scheduler.resolve(&grain, id, verb == Method::POST).await?;
    match id.filter(|_| count == 0) {
        Some(id) => Err(HttpError::new(
            Code::NotFound,
            format!("`{grain}` has no dead letter {id}"),
        )),
        None => Ok(Json(Resolved { count }).into_response()),
    }
}

fn filter(query: &str) -> Result<DeadLetterFilter, CallFailure> {
    let options = Options::read(query, &["type", "key", "cursor"])?;
    let after = |cursor| position(cursor).ok_or_else(|| bad("`cursor` must be the `next` value of a previous page"));
    let filter = DeadLetterFilter {
        kind: options.text("type").map(path::grain_type).transpose()?,
        key: options.parsed("key", GrainKey::new)?,
        after: options.text("cursor").map(after).transpose()?,
    };
    if filter.key.is_some() && filter.kind.is_none() {
        return Err(bad("`key` requires `type`"));
    }
    Ok(filter)
}

fn position(cursor: &str) -> Option<(GrainName, u64)> {
    let (kind, rest) = cursor.split_once('.')?;
    let (key, id) = rest.split_once('.')?;
    Some((
        GrainName::new(path::grain_type(kind).ok()?, key_of(key).ok()?),
        id.parse().ok()?,
    ))
}
