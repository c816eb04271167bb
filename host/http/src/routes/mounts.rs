//! `/v1/mounts`: the paths at which HTTP handlers are public.

use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, State};
use axum::response::{IntoResponse, Response};
use granary_api::mounts::{self, MountList, MountRequest};
use granary_core::api::Code;
use granary_runtime::type_config::{Mount, Pattern};
use granary_services::deploy::Deployed;
use serde_json::json;

use super::invoke::deployed;
use super::type_config::parse;
use crate::access::About;
use crate::api::{Api, Shared};
use crate::arguments::body;
use crate::arguments::path::grain_type;
use crate::error::HttpError;

/// The key of a stateless type's mount that names none.
const ANY_KEY: &str = "any";

/// `GET /v1/mounts`.
pub(super) async fn list(State(api): Shared) -> Response {
    api.services.configs.refresh().await;
    let mounts = api.services.configs.mounts();
    Json(document(&api, mounts.iter())).into_response()
}

/// `PUT /v1/mounts/{path}`. The response lists the new mount.
pub(super) async fn put(State(api): Shared, Path(path): Path<String>, mut body: Body) -> Result<Response, HttpError> {
    let body = body::read(&mut body, api.body_limits(), &api.body_memory).await?;
    let request: MountRequest = parse(&body.bytes, r#"{"type": "TYPE", "key": "KEY", "handler": "METHOD"}"#)?;
    let (pattern, kind) = (pattern(&path)?, grain_type(&request.r#type)?);
    let deployment = deployed(&api, &kind).await?;
    let handler = handler(&deployment, request.handler.as_deref())?;
    let bad = |why| HttpError::new(Code::BadArguments, why);
    let any_key = deployment.contract.description.stateless.then_some(ANY_KEY);
    let key = request.key.as_deref().or(any_key);
    let key = key.ok_or_else(|| {
        bad(format!(
            "`{kind}` has state, so the mount needs a key: write `{kind}/KEY`"
        ))
    })?;
    let mount = Mount::new(pattern, kind, key, handler).map_err(|why| bad(format!("invalid key: {why}")))?;
    let configs = &api.services.configs;
    configs.set_mount(&mount.pattern, Some(&mount)).await?;
    let about = About(json!({"type": request.r#type, "key": key, "handler": mount.handler}));
    Ok((Extension(about), Json(document(&api, [&mount]))).into_response())
}

/// `DELETE /v1/mounts/{path}`.
pub(super) async fn delete(State(api): Shared, Path(path): Path<String>) -> Result<Response, HttpError> {
    api.services.configs.set_mount(&pattern(&path)?, None).await?;
    Ok(Json(document(&api, [])).into_response())
}

/// The paths of the mounts whose keys can collide.
pub(super) fn ambiguous(api: &Api) -> Vec<String> {
    let mounts = api.services.configs.mounts();
    let found = mounts.iter().filter(|mount| mount.ambiguity().is_some());
    found.map(|mount| mount.pattern.to_string()).collect()
}

fn pattern(path: &str) -> Result<Pattern, HttpError> {
    Pattern::parse(path).map_err(|why| HttpError::new(Code::BadArguments, format!("invalid path `{path:.80}`: {why}")))
}

/// The handler is chosen now, so that a deploy which adds another one changes nothing.
fn handler(deployment: &Deployed, named: Option<&str>) -> Result<String, HttpError> {
    let (kind, contract) = (&deployment.kind, &deployment.contract);
    let handlers = contract.description.methods.iter().filter(|method| method.http);
    let names = Vec::from_iter(handlers.map(|method| method.name.as_str()));
    let detail = match (named, &names[..]) {
        (Some(name), _) if contract.handler(name).is_some() => return Ok(contract.current_name(name).to_owned()),
        (None, [only]) => return Ok((*only).to_owned()),
        (_, []) => format!("`{kind}` has no HTTP handler: mark a method with `#[http]` or `@http`, and deploy it"),
        (Some(name), _) => format!(
            "`{kind}` has no HTTP handler `{name:.80}`; its handlers: {}",
            names.join(", ")
        ),
        (None, _) => format!(
            "`{kind}` has several HTTP handlers; name one of them: {}",
            names.join(", ")
        ),
    };
    Err(HttpError::new(Code::UnknownMethod, detail))
}

fn document<'a>(api: &Api, mounts: impl IntoIterator<Item = &'a Mount>) -> MountList {
    let entry = |mount: &Mount| {
        let current = api.services.modules.current(&mount.kind);
        let problem = match current.filter(|current| !current.is_tombstone()) {
            None => Some("the type is not deployed"),
            Some(current) if current.contract.handler(&mount.handler).is_none() => Some("the type has no such handler"),
            Some(_) => None,
        };
        mounts::Mount {
            path: mount.pattern.to_string(),
            r#type: mount.kind.as_str().to_owned(),
            key: mount.key_template(),
            handler: mount.handler.clone(),
            problem: problem.map(str::to_owned),
            warning: mount.ambiguity(),
        }
    };
    let mut mounts = Vec::from_iter(mounts.into_iter().map(entry));
    mounts.sort_by(|first, second| first.path.cmp(&second.path));
    let url = api.config.app_url();
    MountList { url, mounts }
}
