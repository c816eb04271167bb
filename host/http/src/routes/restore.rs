//! `POST /v1/restore/{type}[/{key}]`: brings earlier states back into the running cluster.

use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use granary_api::states::{RestorePage, RestoreSummary};
use granary_core::api::Code;
use granary_services::history::{RestoreOptions, TakenValues};
use serde_json::json;

use super::grains::{cursor, key_of};
use super::import::grain_failure;
use super::invoke::deployed;
use super::states::large_body;
use crate::access::{About, Act};
use crate::api::{Api, Caller, Shared};
use crate::arguments::body;
use crate::arguments::options::{MOMENT, Options};
use crate::arguments::path::{self, Target};
use crate::error::HttpError;

pub(super) async fn post(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    uri: Uri,
    body: Body,
) -> Result<Response, HttpError> {
    let query = uri.query().unwrap_or_default();
    let target = path::parse(uri.path().strip_prefix("/v1/restore/").unwrap_or_default())?;
    caller.may(Act::Deploy(target.kind()))?;
    deployed(&api, target.kind()).await?;
    let own: &[&str] = if matches!(target, Target::Type(_)) {
        &["at_ms", "confirm", "cursor", "taken"]
    } else {
        &MOMENT
    };
    let given = Options::read(query, &[own, &["delete_new", "dry_run"]].concat())?;
    let options = RestoreOptions {
        deletes_new: given.flag("delete_new")?,
        is_dry: given.flag("dry_run")?,
    };
    let bad = |detail: String| HttpError::new(Code::BadArguments, detail);
    let _place = api.place()?;
    let report = match target {
        Target::Type(kind) if !options.is_dry && given.text("confirm") != Some(kind.as_str()) => {
            return Err(bad(format!(
                "this overwrites all grains of `{kind}`: add `confirm={kind}`, or `dry_run=true`"
            )));
        }
        Target::Type(kind) => {
            let time_ms = given
                .number("at_ms")?
                .ok_or_else(|| bad("`at_ms` is required".to_owned()))?;
            let after = given.text("cursor").map(key_of).transpose()?;
            let taken = match given.flag("taken")? {
                true if !options.is_dry => return Err(bad("`taken` needs `dry_run=true`".to_owned())),
                true => taken_values(&api, body).await?,
                false => TakenValues::new(),
            };
            api.services
                .history
                .restore_type(&kind, (time_ms, after.as_ref()), options, taken)
                .await?
        }
        Target::Grain(grain) => {
            api.services
                .history
                .restore_grain(grain, given.required_moment()?, options)
                .await?
        }
        Target::Method(..) => return Err(HttpError::new(Code::NotFound, "encode a `/` in a key as %2F")),
    };
    let summary = RestoreSummary {
        replaced: report.replaced,
        recreated: report.recreated,
        kept: report.kept,
        deleted: report.deleted,
        failed: report.failures.len() as u64,
        tasks_killed: report.tasks_killed,
        point_ms: report.point_ms,
    };
    let mut about = json!(summary);
    about["query"] = json!(query.chars().take(256).collect::<String>());
    let failures = report.failures.iter().map(|(key, failure)| grain_failure(key, failure));
    let taken = report.taken.into_iter();
    let shown = RestorePage {
        summary,
        failures: failures.collect(),
        next: report.next.as_ref().map(cursor),
        taken: taken.map(|(digest, key)| (digest, key.as_str().to_owned())).collect(),
    };
    Ok((Extension(About(about)), Json(shown)).into_response())
}

async fn taken_values(api: &Api, mut body: Body) -> Result<TakenValues, HttpError> {
    let read = body::read(&mut body, large_body(api), &api.body_memory).await?;
    serde_json::from_slice(&read.bytes).map_err(|error| {
        let detail = format!(
            "with `taken=true`, the body must map digests to keys: {:.300}",
            error.to_string()
        );
        HttpError::new(Code::BadArguments, detail)
    })
}
