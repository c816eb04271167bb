//! Deploys and rollbacks of several types in one step, and their history.
//!
//! A deploy is one request, so that it works through a load balancer and an interrupted one leaves nothing behind.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Request, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use granary_api::deploys::{ChangeReport, Deploy, DeployList, DeployedRevision, TypeChange};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainType, Revision};
use granary_runtime::modules::Fate;
use granary_services::deploy::{Change, ChangeOptions};

use super::documents::{about, summary};
use crate::access::{About, Act};
use crate::api::{Api, Caller, Shared};
use crate::arguments::body::Limits;
use crate::arguments::options::{Options, bad};
use crate::arguments::{body, query};
use crate::error::HttpError;

const MAX_TIMEOUT_MS: usize = 3_600_000;
/// A sample's keys are held in memory.
const MAX_SAMPLE: usize = 100_000;
/// Each type is compiled and kept in memory until all switch.
const MAX_TYPES: usize = 256;

/// `GET /v1/deploys`.
pub(crate) async fn list(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Result<Response, HttpError> {
    query::none(&uri)?;
    let mut deploys = Vec::new();
    for deploy in api.services.deploy.deploys().await? {
        let visible = (deploy.revisions.iter()).filter(|(record, _)| caller.rights.allow(Act::Describe(&record.kind)));
        let revisions = visible.map(|(record, fate)| DeployedRevision {
            r#type: record.kind.as_str().into(),
            revision: record.revision.0,
            blake3: record.module.to_string(),
            follows: Some(record.follows.0).filter(|follows| *follows > 0),
            state: match fate {
                Fate::Current => "current".into(),
                Fate::Replaced => "replaced".into(),
                Fate::RolledBack => "rolled_back".into(),
            },
        });
        let revisions: Vec<_> = revisions.collect();
        deploys.push(Deploy {
            deployed_at_ms: deploy.at_ms,
            hidden: deploy.revisions.len() - revisions.len(),
            revisions,
        });
    }
    deploys.retain(|deploy| !deploy.revisions.is_empty());
    Ok(Json(DeployList { deploys }).into_response())
}

/// `POST /v1/deploys`.
pub(crate) async fn deploy(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, HttpError> {
    let (parts, mut body) = request.into_parts();
    let result = deploy_all(&api, &caller, &parts.uri, &mut body).await;
    api.finish(result, &parts.headers, body).await
}

async fn deploy_all(api: &Api, caller: &Caller, uri: &Uri, body: &mut Body) -> Result<Response, HttpError> {
    let (types, options) = read_query(caller, uri, ("A deploy", "modules"))?;
    let (mut limits, mut lengths) = (module_limits(api), Vec::new());
    for (kind, length) in &types {
        let missing = || {
            bad(format!(
                "`modules` lacks the length of the module of `{kind}`: expected TYPE:BYTES"
            ))
        };
        let length = length.filter(|length| *length > 0).ok_or_else(missing)? as usize;
        if length > limits.bytes {
            let detail = format!(
                "the module of `{kind}` is larger than the limit of {} bytes{}",
                limits.bytes, limits.remedy
            );
            return Err(HttpError::new(Code::TooLarge, detail));
        }
        lengths.push(length);
    }
    let total: usize = lengths.iter().sum();
    (limits.bytes, limits.what) = (api.config.body_memory_limit.max(limits.bytes), "the deploy");
    limits.remedy = ": deploy fewer types at once, or start the host with a larger `--http-memory`";
    let read = body::read(body, limits, &api.body_memory).await?;
    if read.bytes.len() != total {
        let found = read.bytes.len();
        return Err(bad(format!(
            "the body has {found} bytes, but the lengths in `modules` add up to {total}"
        ))
        .into());
    }
    let mut rest = read.bytes.clone();
    let modules = types
        .into_iter()
        .zip(lengths)
        .map(|((kind, _), length)| (kind, rest.split_to(length)));
    let modules: Vec<_> = modules.collect();
    respond(api, api.services.deploy.deploy_all(&modules, &options).await?, &options)
}

pub(super) fn module_limits(api: &Api) -> Limits {
    Limits {
        bytes: api.config.module_limit,
        what: "the module",
        remedy: ": strip debug information (in Rust, with `-Cstrip=debuginfo`) or start the host with a larger \
         `--http-module-limit`",
        time: api.config.body_timeout,
    }
}

/// `POST /v1/deploys/rollback`.
pub(crate) async fn rollback(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Result<Response, HttpError> {
    let (types, options) = read_query(&caller, &uri, ("A rollback", "types"))?;
    let types: Vec<_> = types
        .into_iter()
        .map(|(kind, from)| (kind, from.map(Revision)))
        .collect();
    respond(
        &api,
        api.services.deploy.roll_back_all(&types, &options).await?,
        &options,
    )
}

/// A refusal has the whole report as its `error`.
fn respond(api: &Api, mut change: Change, options: &ChangeOptions) -> Result<Response, HttpError> {
    let changed = change.types.iter().filter(|it| it.is_changed && change.is_applied);
    let about = About(changed.map(|it| about(&it.to).0).collect());
    let types = change.types.into_iter().map(|it| TypeChange {
        module: summary(&it.to),
        from: it.from.map(|from| from.0),
        changed: it.is_changed,
        check: it.check,
    });
    change.apps.iter_mut().for_each(|app| app.url = api.config.app_url());
    let report: ChangeReport = ChangeReport {
        apps: change.apps,
        applied: change.is_applied,
        types: types.collect(),
    };
    match change.objection.filter(|_| !options.is_dry_run) {
        Some(objection) => Err(HttpError::from(CallFailure {
            error: Some(granary_api::encode(&report).into_bytes()),
            ..objection
        })),
        None => Ok((Extension(about), Json(report)).into_response()),
    }
}

/// Types, each with a number if the request gives one.
type Types = Vec<(GrainType, Option<u32>)>;

/// Reads the options, and the parameter `list` with the types, all of which the caller must be allowed to deploy.
fn read_query(caller: &Caller, uri: &Uri, (subject, list): (&str, &str)) -> Result<(Types, ChangeOptions), HttpError> {
    let names = [
        list,
        "dry_run",
        "sample",
        "timeout_ms",
        "allow",
        "allow_breaking",
        "allow_dead_letters",
        "allow_stuck",
        "allow_missing",
    ];
    let given = Options::of(subject, uri.query().unwrap_or_default(), &names)?;
    let types = given.parsed(list, types)?;
    let types = types.ok_or_else(|| bad(format!("`{list}` is required")))?;
    types.iter().try_for_each(|(kind, _)| caller.may(Act::Deploy(kind)))?;
    Ok((types, change_options(&given)?))
}

pub(super) fn change_options(given: &Options) -> Result<ChangeOptions, CallFailure> {
    let timeout_ms = given.number_in("timeout_ms", 1..=MAX_TIMEOUT_MS)?;
    Ok(ChangeOptions {
        is_dry_run: given.flag("dry_run")?,
        is_interface_only: false,
        sample: given.number_in("sample", 1..=MAX_SAMPLE)?,
        timeout: timeout_ms.map(|ms| Duration::from_millis(ms as u64)),
        allowed: given.parsed("allow", allowed)?.unwrap_or_default(),
        allows_breaking: given.flag("allow_breaking")?,
        allows_dead_letters: given.flag("allow_dead_letters")?,
        allows_stuck: given.flag("allow_stuck")?,
        allows_missing: given.flag("allow_missing")?,
    })
}

/// Reads `TYPE[:NUMBER],...`.
fn types(text: &str) -> Result<Types, String> {
    let mut types = Types::new();
    for item in text.split(',') {
        let (kind, number) = item
            .split_once(':')
            .map_or((item, None), |(kind, number)| (kind, Some(number)));
        let kind = GrainType::new(kind).map_err(|error| error.to_string())?;
        let number = number.map(str::parse).transpose();
        let number = number.map_err(|_| format!("expected a whole number after `{kind}:`"))?;
        if types.iter().any(|(other, _)| *other == kind) {
            return Err(format!("the type `{kind}` is given twice"));
        }
        if types.len() == MAX_TYPES {
            return Err(format!("at most {MAX_TYPES} types can change at once"));
        }
        types.push((kind, number));
    }
    Ok(types)
}

/// Reads `TYPE.NAME,...`.
fn allowed(text: &str) -> Result<BTreeSet<(GrainType, String)>, String> {
    let one = |item: &str| {
        let (kind, name) = item
            .split_once('.')
            .ok_or("expected TYPE.NAME, such as cart.checkout")?;
        Ok((
            GrainType::new(kind).map_err(|error| error.to_string())?,
            name.to_owned(),
        ))
    };
    text.split(',').map(one).collect()
}
