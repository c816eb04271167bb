//! The handlers of requests, a file for each group of paths. The table of paths is in this folder's parent.
//!
//! [`invoke`] calls a grain, the hot path; [`grains`] shows, lists and deletes grains; [`queries`] read all of a type.
//! [`modules`] deploys a type's next revision, and [`upgrades`] takes its grains there or back. [`cluster`] is for
//! operators, [`logs`] for guests' records, [`activity`] for what hosts do now, [`admin`] for probes, metrics and the
//! dashboard's files.

mod activity;
pub(super) mod admin;
mod backup;
pub(super) mod cluster;
pub(crate) mod conditions;
mod credentials;
mod dead_letters;
mod delete_type;
mod documents;
mod dry_run;
mod effects;
mod footprint;
pub(super) mod grains;
mod history;
mod images;
mod import;
pub(super) mod invoke;
pub(super) mod logs;
pub(super) mod modules;
mod openapi;
pub(super) mod queries;
mod restore;
mod send;
mod states;
mod type_config;
pub(super) mod upgrades;

use std::sync::Arc;

use axum::Router;
use axum::response::Redirect;
use axum::routing::{any, delete, get, post, put};

use super::api::Api;
use super::backend::Backend;
use super::streams::{socket, sse};

/// Routes of everything but grains.
pub(super) fn table<H: Backend>(api: Arc<Api<H>>) -> Router {
    Router::new()
        .route("/v1/modules", get(modules::list::<H>))
        .route(
            "/v1/modules/{type}",
            get(modules::one::<H>)
                .put(modules::put::<H>)
                .delete(delete_type::delete::<H>),
        )
        .route("/v1/modules/{type}/dry-run", post(dry_run::post::<H>))
        .route("/v1/modules/{type}/footprint", get(footprint::get::<H>))
        .route("/v1/modules/{type}/rollback", post(upgrades::rollback::<H>))
        .route(
            "/v1/modules/{type}/upgrade",
            get(upgrades::status::<H>).post(upgrades::start::<H>),
        )
        .route("/v1/config/{type}", get(type_config::show::<H>))
        .route(
            "/v1/config/{type}/{section}/{name}",
            put(type_config::put::<H>).delete(type_config::delete::<H>),
        )
        .route("/v1/cluster", get(cluster::view::<H>))
        .route("/v1/cluster/token", post(cluster::token::<H>))
        .route("/v1/cluster/rotate", post(cluster::rotate::<H>))
        .route("/v1/cluster/drain", post(cluster::drain::<H>))
        .route("/v1/cluster/backup", post(backup::batch::<H>))
        .route("/v1/cluster/resume", post(backup::resume::<H>))
        .route("/v1/cluster/migrate", post(cluster::migrate::<H>))
        .route("/v1/cluster/balance", get(cluster::balance::<H>))
        .route("/v1/cluster/hosts/{host}", get(cluster::host::<H>))
        .route("/v1/cluster/restart", post(cluster::restart::<H>))
        .route("/v1/cluster/move", post(cluster::migrate::<H>))
        .route("/healthz", get(admin::healthz))
        .route("/readyz", get(admin::readyz::<H>))
        .route("/metrics", get(admin::metrics::<H>))
        .route("/v1/logs", get(logs::read::<H>))
        .route("/v1/activity", get(activity::read::<H>))
        .route("/v1/query/{type}/{method}", post(queries::ask::<H>))
        .route("/v1/send/{type}/{key}/{method}", post(send::post::<H>))
        .route("/v1/watch/{type}/{key}/{method}", get(sse::get::<H>))
        .route("/v1/events/{type}/{key}/{topic}", get(sse::get::<H>))
        .route("/v1/socket", get(socket::get::<H>))
        .route("/v1/dead-letters", get(dead_letters::list::<H>))
        .route("/v1/dead-letters/{type}/{key}", delete(dead_letters::resolve::<H>))
        .route("/v1/dead-letters/{type}/{key}/retry", post(dead_letters::resolve::<H>))
        .route("/v1/tickets", post(credentials::ticket::<H>))
        .route("/v1/dev/token", post(credentials::dev_token::<H>))
        .route("/v1/states/{*rest}", any(images::answer::<H>))
        .route("/v1/history/{*rest}", any(images::answer::<H>))
        .route("/v1/restore/{*rest}", post(restore::post::<H>))
        .route("/v1/openapi.json", get(openapi::all::<H>))
        .route("/v1/modules/{type}/openapi.json", get(openapi::one::<H>))
        .route("/", get(admin::dashboard::<H>).options(admin::readyz::<H>))
        .route("/dashboard", get(admin::dashboard::<H>))
        .route("/dashboard/", get(async || Redirect::temporary("../dashboard")))
        .route("/dashboard/{file}", get(admin::dashboard::<H>))
        .fallback(admin::not_found)
        .method_not_allowed_fallback(admin::wrong_verb)
        .with_state(api)
}
