//! The handlers of requests, a file for each group of paths. The table of paths is in this folder's parent.
//!
//! [`invoke`] calls a grain, the hot path; [`grains`] shows, lists and deletes grains; [`queries`] read all of a type.
//! [`modules`] deploys a type's next revision, and [`upgrades`] takes its grains there or back. [`cluster`] is for
//! operators, [`logs`] for guests' records, [`activity`] for what hosts do now, [`admin`] for probes, metrics and the
//! dashboard's files.

mod activity;
pub(super) mod admin;
mod apps;
mod backup;
mod blobs;
pub(super) mod cluster;
pub(crate) mod conditions;
mod credentials;
mod dead_letters;
mod delete_type;
mod deliveries;
mod deploys;
mod documents;
mod effects;
mod footprint;
pub(super) mod grains;
mod history;
mod images;
mod import;
pub(super) mod invoke;
pub(super) mod logs;
mod members;
pub(super) mod modules;
mod mounts;
mod openapi;
pub(super) mod queries;
mod restore;
pub(super) mod rows;
mod send;
mod sessions;
mod settle;
mod states;
mod tasks;
mod type_config;
pub(super) mod upgrades;

use std::sync::Arc;

use axum::Router;
use axum::response::Redirect;
use axum::routing::{any, delete, get, post, put};

use super::api::Api;
use super::streams::{socket, sse};

/// Routes of everything but grains.
pub(super) fn table(api: Arc<Api>) -> Router {
    Router::new()
        .route("/v1/modules", get(modules::list))
        .route(
            "/v1/modules/{type}",
            get(modules::one).put(modules::put).delete(delete_type::delete),
        )
        .route("/v1/modules/{type}/footprint", get(footprint::get))
        .route(
            "/v1/modules/{type}/upgrade",
            get(upgrades::status).post(upgrades::start),
        )
        .route("/v1/deploys", get(deploys::list).post(deploys::deploy))
        .route("/v1/deploys/rollback", post(deploys::rollback))
        .route("/v1/config/{type}", get(type_config::show))
        .route(
            "/v1/config/{type}/{section}/{name}",
            put(type_config::put).delete(type_config::delete),
        )
        .route("/v1/apps", get(apps::list))
        .route("/v1/grants", post(apps::grant))
        .route("/v1/mounts", get(mounts::list))
        .route("/v1/mounts/{path}", put(mounts::put).delete(mounts::delete))
        .merge(of_cluster())
        .route("/healthz", get(admin::healthz))
        .route("/readyz", get(admin::readyz))
        .route("/metrics", get(admin::metrics))
        .route("/v1/logs", get(logs::read))
        .route("/v1/activity", get(activity::read))
        .merge(of_reads())
        .route("/v1/send/{type}/{key}/{method}", post(send::post))
        .route("/v1/events/{type}/{key}/{topic}", get(sse::get))
        .route("/v1/socket", get(socket::get))
        .route("/v1/dead-letters", get(dead_letters::list))
        .route(
            "/v1/dead-letters/{type}",
            post(dead_letters::resolve_page).delete(dead_letters::resolve_page),
        )
        .route("/v1/dead-letters/{type}/{key}", delete(dead_letters::resolve))
        .route("/v1/dead-letters/{type}/{key}/retry", post(dead_letters::resolve))
        .route("/v1/deliveries", get(deliveries::stuck))
        .route("/v1/deliveries/{type}/{key}", delete(deliveries::drop_messages))
        .route("/v1/deliveries/{type}/{key}/pause", post(deliveries::set_paused))
        .route("/v1/deliveries/{type}/{key}/resume", post(deliveries::set_paused))
        .route("/v1/stalled-tasks", get(tasks::stalled))
        .route("/v1/tasks/{*rest}", get(tasks::answer).post(tasks::answer))
        .merge(of_credentials())
        .route("/v1/states/{*rest}", any(images::answer))
        .route("/v1/history/{*rest}", any(images::answer))
        .route("/v1/blobs/{*rest}", get(blobs::get).delete(blobs::delete))
        .route("/v1/restore/{*rest}", post(restore::post))
        .route("/v1/openapi.json", get(openapi::all))
        .route("/v1/modules/{type}/openapi.json", get(openapi::one))
        .route("/", get(admin::dashboard).options(admin::readyz))
        .route("/dashboard", get(admin::dashboard))
        .route("/dashboard/", get(async || Redirect::temporary("../dashboard")))
        .route("/dashboard/{file}", get(admin::dashboard))
        .fallback(admin::not_found)
        .method_not_allowed_fallback(admin::wrong_verb)
        .with_state(api)
}

/// Routes for operators.
fn of_cluster() -> Router<Arc<Api>> {
    Router::new()
        .route("/v1/cluster", get(cluster::view))
        .route("/v1/cluster/settle", post(settle::post))
        .route("/v1/cluster/token", post(cluster::token))
        .route("/v1/cluster/rotate", post(cluster::rotate))
        .route("/v1/cluster/drain", post(members::drain).delete(members::cancel_drain))
        .route("/v1/cluster/recover", post(members::recover))
        .route("/v1/cluster/backup", post(backup::batch))
        .route("/v1/cluster/backup/piece", get(backup::piece))
        .route("/v1/cluster/resume", post(backup::resume))
        .route("/v1/cluster/blobs", get(blobs::status))
        .route("/v1/cluster/blobs/sweep", post(blobs::sweep))
        .route("/v1/cluster/blobs/adopt", post(blobs::adopt))
        .route("/v1/cluster/migrate", post(cluster::migrate))
        .route("/v1/cluster/balance", get(cluster::balance))
        .route("/v1/cluster/hosts/{host}", get(cluster::host).delete(members::remove))
        .route("/v1/cluster/hosts/{host}/url", get(cluster::direct_url))
        .route("/v1/cluster/restart", post(cluster::restart))
        .route("/v1/cluster/move", post(cluster::migrate))
}

/// Routes that issue credentials, or end them.
fn of_credentials() -> Router<Arc<Api>> {
    Router::new()
        .route("/v1/revocations", get(sessions::count).post(sessions::revoke))
        .route("/v1/tickets", post(credentials::ticket).delete(sessions::sign_out))
        .route("/v1/dev/token", post(credentials::dev_token))
}

/// Routes that read many grains, or one again and again.
fn of_reads() -> Router<Arc<Api>> {
    Router::new()
        .route("/v1/query/{type}/{method}", post(queries::ask))
        .route("/v1/find/{type}/{index}", get(rows::find).post(rows::find))
        .route("/v1/find/{type}/{index}/count", get(rows::count).post(rows::count))
        .route("/v1/indexes/{type}", get(rows::status))
        .route("/v1/changes/{type}", get(rows::changes))
        .route("/v1/watch/{type}/{index}", get(sse::get))
        .route("/v1/watch/{type}/{key}/{method}", get(sse::get))
}
