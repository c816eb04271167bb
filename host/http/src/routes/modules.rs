//! Modules: deploying one, and showing the deployed ones.

use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use granary_api::modules::{Module, ModuleDetails, ModuleList};
use granary_core::api::Code;
use granary_core::id::GrainType;
use granary_services::deploy::Deployed;

use super::deploys::{change_options, module_limits};
use super::documents::{self, about, summary};
use super::invoke::deployed_by;
use crate::api::{Api, Caller, Shared};
use crate::arguments::body;
use crate::arguments::options::Options;
use crate::arguments::path::grain_type;
use crate::arguments::query;
use crate::error::HttpError;

/// `GET /v1/modules`.
pub(crate) async fn list(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Result<Response, HttpError> {
    query::none(&uri)?;
    let all = api.types_for(&caller);
    let kinds: Vec<GrainType> = all.iter().map(|deployment| deployment.kind.clone()).collect();
    let figures = documents::upgrades(&api, &kinds).await;
    let one = |(deployment, figures)| Module {
        upgrade: Some(figures),
        ..summary(deployment)
    };
    let modules = all.iter().zip(figures).map(one).collect();
    Ok(Json(ModuleList { modules }).into_response())
}

/// `GET /v1/modules/{type}`.
pub(crate) async fn one(State(api): Shared, Path(kind): Path<String>, uri: Uri) -> Result<Response, HttpError> {
    let deployment = deployed_by(&api, &kind, &uri).await?;
    let (kind, description) = (&deployment.kind, &deployment.contract.description);
    let mut module = documents::module(&deployment, description.methods.as_slice());
    module.upgrade = documents::upgrades(&api, std::slice::from_ref(kind)).await.pop();
    let shown = ModuleDetails {
        module,
        doc: description.doc.clone(),
        version: description.version,
        topics: description.topics.as_slice(),
        row: description.row.as_ref().map(|row| serde_json::json!(row)),
        idempotency_window: description.idempotency_window.clone(),
        revisions: documents::history(&api, kind),
    };
    Ok(Json(shown).into_response())
}

/// `PUT /v1/modules/{type}`.
pub(crate) async fn put(State(api): Shared, Path(kind): Path<String>, request: Request) -> Result<Response, HttpError> {
    let (parts, mut body) = request.into_parts();
    let result = deploy(&api, &kind, &parts.uri, &mut body).await;
    let (deployment, new) = api.finish(result, &parts.headers, body).await?;
    let status = if new { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Extension(about(&deployment)), Json(summary(&deployment))).into_response())
}

async fn deploy(api: &Api, kind: &str, uri: &Uri, body: &mut Body) -> Result<(Deployed, bool), HttpError> {
    let kind = grain_type(kind)?;
    let given = Options::of(
        "A deploy",
        uri.query().unwrap_or_default(),
        &["allow", "allow_breaking"],
    )?;
    let options = change_options(&given)?;
    let read = read_module(api, body).await?;
    let deployed = api.services.deploy.deploy(kind, read.bytes.into(), options);
    Ok(deployed.await?)
}

async fn read_module(api: &Api, body: &mut Body) -> Result<body::Read, HttpError> {
    let read = body::read(body, module_limits(api), &api.body_memory).await?;
    if read.bytes.is_empty() {
        let detail = "the body is empty: send the module's .wasm file as the body";
        return Err(HttpError::new(Code::BadModule, detail));
    }
    Ok(read)
}
