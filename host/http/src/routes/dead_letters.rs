//! Messages that their receivers gave up on: `/v1/dead-letters`.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, RawQuery, State};
use axum::http::{Method, Uri, header};
use axum::response::{IntoResponse, Response};
use granary_api::effects::{DeadLetterPage, Resolved};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName};
use granary_services::DeadLetterFilter;

use super::effects::dead_letter;
use super::grains::{cursor, key_of};
use super::invoke::deployed;
use crate::access::Act;
use crate::api::{Api, Caller, refuse};
use crate::arguments::{path, query};
use crate::backend::Backend;
use crate::error::HttpError;

/// `GET /v1/dead-letters`.
pub(super) async fn list<H: Backend>(
    State(api): State<Arc<Api<H>>>,
    Extension(caller): Extension<Caller>,
    RawQuery(query): RawQuery,
) -> Response {
    let listed = async {
        let filter = filter(query.as_deref().unwrap_or_default())?;
        caller.may(filter.kind.as_ref().map_or(Act::Watch, Act::Read))?;
        if let Some(kind) = &filter.kind {
            deployed(&api.backend, kind).await?;
        }
        let page = api.backend.dead_letters(filter).await?;
        let entries = page
            .dead_letters
            .iter()
            .map(|(id, dead)| dead_letter(&caller, *id, dead));
        let page = DeadLetterPage {
            dead_letters: entries.collect(),
            next: (page.next.as_ref()).map(|(grain, id)| format!("{}.{}.{id}", grain.kind, cursor(&grain.key))),
        };
        Ok(([(header::CACHE_CONTROL, "no-store")], Json(page)).into_response())
    };
    listed.await.unwrap_or_else(|refusal| refuse(refusal, &caller))
}

/// `POST /v1/dead-letters/{type}/{key}/retry` and `DELETE /v1/dead-letters/{type}/{key}`.
pub(super) async fn resolve<H: Backend>(
    State(api): State<Arc<Api<H>>>,
    Extension(caller): Extension<Caller>,
    verb: Method,
    uri: Uri,
) -> Response {
    let resolved = async {
        let rest = uri.path().strip_prefix("/v1/dead-letters/").unwrap_or_default();
        let (path::Target::Grain(grain) | path::Target::Method(grain, _)) = path::parse(rest)? else {
            return Err(HttpError::new(Code::NotFound, "expected /v1/dead-letters/{type}/{key}"));
        };
        let id = id(uri.query().unwrap_or_default())?;
        deployed(&api.backend, &grain.kind).await?;
        match (api.backend.resolve(&grain, id, verb == Method::POST).await?, id) {
            (0, Some(id)) => Err(HttpError::new(
                Code::NotFound,
                format!("`{grain}` has no dead letter {id}"),
            )),
            (count, _) => Ok(Json(Resolved { count }).into_response()),
        }
    };
    resolved.await.unwrap_or_else(|refusal| refuse(refusal, &caller))
}

fn filter(query: &str) -> Result<DeadLetterFilter, CallFailure> {
    let mut filter = DeadLetterFilter::default();
    for pair in query::pairs(query) {
        let (name, value) = pair?;
        let is_twice = match &*name {
            "type" => filter.kind.replace(path::grain_type(&value)?).is_some(),
            "key" => (filter
                .key
                .replace(GrainKey::new(&value).map_err(|why| bad(why.to_string()))?))
            .is_some(),
            "cursor" => {
                let after = position(&value).ok_or_else(|| bad("`cursor` must be the `next` value of a previous page"));
                filter.after.replace(after?).is_some()
            }
            _ => return Err(query::unknown(&name, "This path takes `type`, `key` and `cursor`")),
        };
        if is_twice {
            return Err(bad(format!("`{name}` is given twice")));
        }
    }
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

fn id(query: &str) -> Result<Option<u64>, CallFailure> {
    let mut id = None;
    for pair in query::pairs(query) {
        let (name, value) = pair?;
        if name != "id" {
            return Err(query::unknown(&name, "This path takes `id`"));
        }
        if id
            .replace(value.parse().map_err(|_| bad("`id` must be a number"))?)
            .is_some()
        {
            return Err(bad("`id` is given twice"));
        }
    }
    Ok(id)
}

fn bad(detail: impl Into<String>) -> CallFailure {
    CallFailure::before(Code::BadArguments, detail)
}
