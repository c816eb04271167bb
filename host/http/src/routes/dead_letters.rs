//! Messages that their receivers gave up on: `/v1/dead-letters`.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, RawQuery, State};
use axum::http::{Method, Uri, header};
use axum::response::{IntoResponse, Response};
use granary_api::effects::{DeadLetterPage, Resolved, ResolvedPage};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_core::system::Resolution;
use granary_services::scheduler::DeadLetterFilter;

use super::effects::dead_letter;
use super::grains::{cursor, key_of};
use super::import::grain_failure;
use super::invoke::deployed;
use crate::access::Act;
use crate::api::{Api, Caller, Shared};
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
        deployed_or_deleted(&api, kind).await?;
    }
    let page = api.services.scheduler.dead_letters(filter).await?;
    let entries = page
        .dead_letters
        .iter()
        .map(|(id, dead, attempted)| dead_letter(&caller, *id, dead, attempted.as_ref()));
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
    let (resolution, _) = resolution(&verb, &uri, "id")?;
    may_resolve(&api, &grain.kind, &resolution).await?;
    let resolved = api.services.scheduler.resolve(&grain, &resolution).await?;
    let (count, skipped) = (resolved.count, resolved.skipped);
    match resolution.id.filter(|_| count == 0) {
        Some(id) => Err(HttpError::new(
            Code::NotFound,
            format!("`{grain}` has no dead letter {id}"),
        )),
        None => Ok(Json(Resolved { count, skipped }).into_response()),
    }
}

/// `POST` and `DELETE /v1/dead-letters/{type}`.
pub(super) async fn resolve_page(State(api): Shared, verb: Method, uri: Uri) -> Result<Response, HttpError> {
    let kind = path::grain_type(uri.path().strip_prefix("/v1/dead-letters/").unwrap_or_default())?;
    let (resolution, options) = resolution(&verb, &uri, "cursor")?;
    let after = options.text("cursor").map(key_of).transpose()?;
    may_resolve(&api, &kind, &resolution).await?;
    let page = api.services.scheduler.resolve_page(&kind, after, &resolution).await?;
    let failures = page.failures.iter();
    let failures = failures.map(|(grain, failure)| grain_failure(&grain.key, failure));
    let page = ResolvedPage {
        count: page.resolved.count,
        skipped: page.resolved.skipped,
        failures: failures.collect(),
        next: page.next.as_ref().map(cursor),
    };
    Ok(Json(page).into_response())
}

/// Messages to a deleted type become dead letters, so operators still need to reach its keys.
pub(super) async fn deployed_or_deleted(api: &Api, kind: &GrainType) -> Result<(), HttpError> {
    match deployed(api, kind).await {
        Err(error) if !api.services.deploy.is_deleted(kind) => Err(error),
        _ => Ok(()),
    }
}

async fn may_resolve(api: &Api, kind: &GrainType, resolution: &Resolution) -> Result<(), HttpError> {
    match resolution.retries {
        true => deployed(api, kind).await.map(drop),
        false => deployed_or_deleted(api, kind).await,
    }
}

/// Reads the options of a retry or a drop, among which is the route's own `option`.
fn resolution(verb: &Method, uri: &Uri, option: &str) -> Result<(Resolution, Options), CallFailure> {
    let (retries, known) = (
        verb == Method::POST,
        [option, "method", "code", "force", "repeat_failed"],
    );
    let options = Options::read(
        uri.query().unwrap_or_default(),
        if retries { &known } else { &known[..3] },
    )?;
    let resolution = Resolution {
        id: options.number("id")?,
        method: options.text("method").map(Arc::from),
        code: code(&options)?,
        retries,
        is_forced: options.flag("force")?,
        repeats_failed: options.flag("repeat_failed")?,
    };
    Ok((resolution, options))
}

/// A misspelt code would select nothing, and so look like success.
fn code(options: &Options) -> Result<Option<Arc<str>>, CallFailure> {
    let known = |word: &str| Code::from_word(word).ok_or("expected an error code, such as `trap`");
    Ok(options.parsed("code", known)?.map(|code| code.as_str().into()))
}

fn filter(query: &str) -> Result<DeadLetterFilter, CallFailure> {
    let options = Options::read(query, &["type", "key", "method", "code", "cursor"])?;
    let after = |cursor| position(cursor).ok_or_else(|| bad("`cursor` must be the `next` value of a previous page"));
    let filter = DeadLetterFilter {
        kind: options.text("type").map(path::grain_type).transpose()?,
        key: options.parsed("key", GrainKey::new)?,
        method: options.text("method").map(Arc::from),
        code: code(&options)?,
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
