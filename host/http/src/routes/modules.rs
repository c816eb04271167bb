//! Modules: deploying one, and showing the deployed ones.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use granary_api::modules::{Module, ModuleDetails, ModuleList};
use granary_core::api::Code;
use granary_core::id::GrainType;

use super::documents::{self, about, summary};
use super::invoke::deployed_by;
use crate::api::{Api, Caller, refuse};
use crate::arguments::body;
use crate::arguments::body::Limits;
use crate::arguments::path::grain_type;
use crate::arguments::query;
use crate::backend::{Backend, Deployed};
use crate::error::HttpError;

type Shared<H> = State<Arc<Api<H>>>;

/// `GET /v1/modules`.
pub(crate) async fn list<H: Backend>(
    State(api): Shared<H>,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Response {
    if let Err(refusal) = query::none(&uri) {
        return refuse(refusal.into(), &caller);
    }
    let all = api.types_for(&caller);
    let kinds: Vec<GrainType> = all.iter().map(|deployment| deployment.kind.clone()).collect();
    let figures = documents::upgrades(&api.backend, &kinds).await;
    let one = |(deployment, figures)| Module {
        upgrade: Some(figures),
        ..summary(deployment)
    };
    let modules = all.iter().zip(figures).map(one).collect();
    Json(ModuleList { modules }).into_response()
}

/// `GET /v1/modules/{type}`.
pub(crate) async fn one<H: Backend>(
    State(api): Shared<H>,
    Extension(caller): Extension<Caller>,
    Path(kind): Path<String>,
    uri: Uri,
) -> Response {
    match deployed_by(&api.backend, &kind, &uri).await {
        Ok(deployment) => {
            let description = &deployment.contract.description;
            let mut module = documents::module(&deployment, description.methods.as_slice());
            module.upgrade = documents::upgrades(&api.backend, std::slice::from_ref(&deployment.kind))
                .await
                .pop();
            let shown = ModuleDetails {
                module,
                doc: description.doc.clone(),
                version: description.version,
                topics: description.topics.as_slice(),
                revisions: documents::history(&api.backend, &deployment.kind),
            };
            Json(shown).into_response()
        }
        Err(refusal) => refuse(refusal, &caller),
    }
}

/// `PUT /v1/modules/{type}`.
pub(crate) async fn put<H: Backend>(
    State(api): Shared<H>,
    Extension(caller): Extension<Caller>,
    Path(kind): Path<String>,
    request: Request,
) -> Response {
    let (parts, mut body) = request.into_parts();
    match deploy(&api, &kind, &parts.uri, &mut body).await {
        Ok((deployment, new)) => {
            let status = if new { StatusCode::CREATED } else { StatusCode::OK };
            (status, Extension(about(&deployment)), Json(summary(&deployment))).into_response()
        }
        Err(refusal) => {
            if refusal.code() != Code::SlowClient {
                body::discard(&mut body, &parts.headers, api.config.body_timeout).await;
            }
            refuse(refusal, &caller)
        }
    }
}

async fn deploy<H: Backend>(
    api: &Api<H>,
    kind: &str,
    uri: &Uri,
    body: &mut Body,
) -> Result<(Deployed, bool), HttpError> {
    let kind = grain_type(kind)?;
    let [allow_breaking] = query::flags(uri.query().unwrap_or_default(), ["allow_breaking"], "A deploy")?;
    let read = read_module(api, body).await?;
    Ok(api.backend.deploy(kind, read.bytes.into(), allow_breaking).await?)
}

pub(super) async fn read_module<H: Backend>(api: &Api<H>, body: &mut Body) -> Result<body::Read, HttpError> {
    let limits = Limits {
        bytes: api.config.module_limit,
        what: "the module",
        remedy: ": strip debug information (in Rust, with `-Cstrip=debuginfo`) or start the host with a larger \
         `--http-module-limit`",
        time: api.config.body_timeout,
    };
    let read = body::read(body, limits, &api.body_memory).await?;
    if read.bytes.is_empty() {
        let detail = "the body is empty: send the module's .wasm file as the body";
        return Err(HttpError::new(Code::BadModule, detail));
    }
    Ok(read)
}
