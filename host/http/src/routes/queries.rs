//! Queries: `POST /v1/query/{type}/{method}` reads all grains of a type. The answer has a JSON value a line; the last
//! line says how complete the others are.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Extension, Path, Request, State};
use axum::http::header;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures_util::stream::{Stream, unfold};
use granary_api::queries::{self as result, GrainCounts, HostCounts, QueryFailure, Warning};
use granary_core::api::{CallFailure, Code};
use granary_core::id::HostId;
use granary_protocol::query::{Completeness, Cut};
use granary_schema::description::MethodKind;
use granary_services::query::{QueryOrder, QueryResult, Reduction, Row};
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::invoke::deployed;
use crate::access::Act;
use crate::api::{Api, Caller, Shared};
use crate::arguments::options::bad;
use crate::arguments::path::grain_type;
use crate::arguments::{self, body, query};
use crate::error::HttpError;
use crate::headers;
use crate::memory::{SMALL, Share};
use crate::services::Query;

/// The most queries at a time that came in here: each may hold megabytes, and has all hosts at work.
const QUERIES_LIMIT: usize = 4;
/// Conditions of a query at most.
const CONDITIONS_LIMIT: usize = 16;

/// Places for queries.
pub(crate) fn places() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(QUERIES_LIMIT))
}

/// `POST /v1/query/{type}/{method}`.
pub(crate) async fn ask(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    Path((kind, method)): Path<(String, String)>,
    request: Request,
) -> Result<Response, HttpError> {
    let (parts, mut body) = request.into_parts();
    let result = begin(&api, &caller, (&kind, &method), &parts, &mut body).await;
    let lines = api.finish(result, &parts.headers, body).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/x-ndjson"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, Body::from_stream(lines)).into_response())
}

/// Begins a query, and waits for the first part of its result: what is wrong with a query then has a status of its own.
async fn begin(
    api: &Arc<Api>,
    caller: &Caller,
    (kind, method): (&str, &str),
    parts: &Parts,
    body: &mut Body,
) -> Result<impl Stream<Item = Result<Bytes, Infallible>> + use<>, HttpError> {
    let kind = grain_type(kind)?;
    caller.may(Act::Read(&kind))?;
    let options = Options::read(parts.uri.query().unwrap_or_default())?;
    let timeout = match options.deadline {
        Some(deadline) if deadline <= api.config.deadline_limit => deadline,
        Some(_) => return Err(bad(format!("`deadline` must be at most {:?}", api.config.deadline_limit)).into()),
        None => headers::timeout(&parts.headers, &api.config)?,
    };
    let deployment = deployed(api, &kind).await?;
    let described = deployment.contract.method(method).map(|(_, method)| method);
    let described = described
        .filter(|method| method.kind == MethodKind::Read)
        .ok_or_else(|| {
            let methods = deployment.contract.description.methods.iter();
            let reads = methods.filter(|method| method.kind == MethodKind::Read);
            let reads: Vec<&str> = reads.map(|method| method.name.as_str()).collect();
            let detail = format!("a query requires a #[read] method; `{kind}` has: {}", reads.join(", "));
            HttpError::new(Code::UnknownMethod, detail)
        })?;
    let place = api.queries.clone().try_acquire_owned();
    let place = place.map_err(|_| {
        let detail = format!("this host's limit of {QUERIES_LIMIT} concurrent queries has been reached; retry later");
        HttpError::new(Code::Overloaded, detail)
    })?;
    let read = body::read(body, api.body_limits(), &api.body_memory).await?;
    let order = QueryOrder {
        id: caller.id,
        prefix: options.prefix,
        method: method.to_owned(),
        args: arguments::from_body(described, &read.bytes, api.config.depth_limit)?,
        timeout,
        limit: options.limit,
        reduction: options.reduction,
        kind,
    };
    let mut answering = Answering {
        results: api.services.query.query(order).await?,
        room: api.body_memory.share(),
        _place: place,
    };
    let first = answering.next().await?;
    Ok(unfold((first, answering), |(next, mut answering)| async move {
        let lines = next?;
        // The client sees a result without its last line, and knows that it broke off.
        let next = answering.next().await.unwrap_or_default();
        Some((Ok(lines), (next, answering)))
    }))
}

/// A query whose result is being sent.
struct Answering {
    results: Query,
    /// The share of memory for the lines that the client hasn't taken yet.
    room: Share,
    _place: OwnedSemaphorePermit,
}

impl Answering {
    async fn next(&mut self) -> Result<Option<Bytes>, HttpError> {
        let Some(result) = self.results.next().await? else {
            return Ok(None);
        };
        let mut lines = String::new();
        match result {
            QueryResult::Rows(rows) => rows.iter().for_each(|row| write(row, &mut lines)),
            QueryResult::End(completeness, failures, warnings) => {
                lines = json!({ "completeness": shown(&completeness, failures, warnings) }).to_string();
                lines.push('\n');
            }
        }
        if lines.len() > SMALL {
            self.room.grow(lines.len()).await?;
        }
        Ok(Some(lines.into()))
    }
}

/// Writes a line. Values are JSON already: they stay as their guests wrote them.
fn write(row: &Row, lines: &mut String) {
    let text = |text: &str| Value::from(text).to_string();
    *lines += &match row {
        Row::Grain(key, value) => format!("{{\"key\":{},\"value\":{value}}}\n", text(key.as_str())),
        Row::Group(None, value, count) => format!("{{\"value\":{value},\"count\":{count}}}\n"),
        Row::Group(Some(group), value, count) => {
            format!("{{\"group\":{group},\"value\":{value},\"count\":{count}}}\n")
        }
        Row::Bucket(from, to, count) => format!("{{\"from\":{from},\"to\":{to},\"count\":{count}}}\n"),
    };
}

fn shown(completeness: &Completeness, failures: Vec<QueryFailure>, warnings: Vec<Warning>) -> result::Completeness {
    result::Completeness {
        per_cent: completeness.share().map(|share| f64::from(share) / 100.0),
        grains: GrainCounts {
            expected: completeness.expected,
            answered: completeness.answered,
            failed: completeness.failed,
        },
        hosts: HostCounts {
            expected: completeness.hosts,
            answered: completeness.hosts - completeness.silent.len(),
            silent: completeness.silent.iter().map(HostId::to_string).collect(),
        },
        cut: completeness.cut.map(|cut| match cut {
            Cut::Deadline => "deadline".into(),
            Cut::Limit => "limit".into(),
        }),
        oldest_ms: completeness.oldest_nanos.div_ceil(1_000_000),
        failures,
        warnings,
    }
}

#[derive(Debug, Default, PartialEq)]
struct Options {
    prefix: String,
    deadline: Option<Duration>,
    limit: Option<usize>,
    reduction: Reduction,
}

impl Options {
    fn read(query: &str) -> Result<Options, CallFailure> {
        let mut options = Options::default();
        let mut given: Vec<String> = Vec::new();
        for pair in query::pairs(query) {
            let (name, value) = pair?;
            let wrong = |why: String| bad(format!("`{name}`: {why}"));
            let reduction = &mut options.reduction;
            match &*name {
                "prefix" => options.prefix = value.into_owned(),
                "deadline" => {
                    let deadline = headers::duration(&value).filter(|deadline| !deadline.is_zero());
                    options.deadline = Some(
                        deadline.ok_or_else(|| wrong("expected a duration such as `500ms`, `2s` or `1m`".into()))?,
                    );
                }
                "limit" => {
                    let limit = value.parse().ok().filter(|limit| *limit > 0);
                    options.limit = Some(limit.ok_or_else(|| wrong("expected a positive integer".into()))?);
                }
                "reduce" => reduction.fold = value.parse().map_err(wrong)?,
                "path" => reduction.path = value.parse().map_err(wrong)?,
                "group" => reduction.group = Some(value.parse().map_err(wrong)?),
                "where" if reduction.conditions.len() < CONDITIONS_LIMIT => {
                    reduction.conditions.push(value.parse().map_err(wrong)?);
                    continue;
                }
                "where" => return Err(wrong(format!("at most {CONDITIONS_LIMIT} conditions are allowed"))),
                _ => {
                    let taken = "A query takes `prefix`, `deadline`, `limit`, `reduce`, `path`, `group` and `where`; \
                     send method arguments in the body";
                    return Err(query::unknown(&name, taken));
                }
            }
            if given.iter().any(|earlier| *earlier == name) {
                return Err(bad(format!("`{name}` is given twice")));
            }
            given.push(name.into_owned());
        }
        options.reduction.check()?;
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use granary_services::query::Fold;

    use super::*;

    #[test]
    fn options_are_checked() {
        assert_eq!(Options::read(""), Ok(Options::default()));
        let query = "reduce=top(3)&path=/level&prefix=a%2F&deadline=2s&limit=7&where=/level%3E%3D2&where=/team%3Dred";
        let read = Options::read(query).unwrap();
        assert_eq!((read.prefix.as_str(), read.limit), ("a/", Some(7)));
        assert_eq!(
            (read.deadline, read.reduction.fold),
            (Some(Duration::from_secs(2)), Fold::Top(3))
        );
        assert_eq!(read.reduction.conditions.len(), 2);
        for (wrong, says) in [
            ("limit=0", "a positive integer"),
            ("deadline=2", "`2s`"),
            ("reduce=mean", "list, count"),
            ("reduce=top(0)", "top(1)"),
            ("path=level", "`/name`"),
            ("where=level", "`/level>=3`"),
            ("reduce=top&group=/team", "grouping requires"),
            ("limit=1&limit=2", "twice"),
            ("n=5", "in the body"),
        ] {
            let failure = Options::read(wrong).unwrap_err();
            assert_eq!(failure.code, Code::BadArguments);
            assert!(failure.detail.contains(says), "{wrong}: {}", failure.detail);
        }
    }
}
