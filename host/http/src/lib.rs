//! A request comes in, a reply goes out.
//!
//! | path | verbs | file |
//! |---|---|---|
//! | `/v1/grains/{type}/{key}/{method}` | POST; GET for `#[read]` methods | `invoke` |
//! | `/v1/grains/{type}/{key}` | GET, DELETE | `grains` |
//! | `/v1/grains/{type}` | GET | `grains` |
//! | `/v1/query/{type}/{method}` | POST | `queries` |
//! | `/v1/find/{type}/{index}[/count]`, `/v1/indexes/{type}`, `/v1/changes/{type}` | GET, POST | `rows` |
//! | `/v1/watch/...`, `/v1/events/...`, `/v1/socket` | GET | `streams` |
//! | `/v1/states/...`, `/v1/history/...`, `/v1/restore/...` | GET, POST, PUT | `states`, `import`, `history`, `restore` |
//! | `/v1/modules`, `/v1/modules/{type}` | GET, PUT | `modules` |
//! | `/v1/modules/{type}/footprint` | GET | `footprint` |
//! | `/v1/modules/{type}/upgrade` | POST, GET | `upgrades` |
//! | `/v1/cluster`, `/v1/cluster/token`, `.../rotate`, `.../migrate`, `.../restart` | GET, POST | `cluster` |
//! | `/v1/cluster/drain`, `.../recover`, `.../hosts/{host}` | POST, DELETE | `members` |
//! | `/v1/tickets`, `/v1/dev/token` | POST, DELETE | `credentials`, `sessions` |
//! | `/v1/visitors`, `/v1/resume/...`, on the application's listener | POST | `app` |
//! | `/v1/mounts`, `/v1/mounts/{path}` | GET, PUT, DELETE | `mounts` |
//! | `/v1/apps`, `/v1/grants` | GET, POST | `apps` |
//! | `/v1/cluster/backup`, `/v1/cluster/resume` | POST | `backup` |
//! | `/v1/cluster/settle` | POST | `settle` |
//! | `/v1/blobs/...`, `/v1/cluster/blobs[/sweep, /adopt]` | GET, POST, DELETE | `blobs` |
//! | `/healthz`, `/readyz`, `/metrics` | GET | `admin` |
//! | `/v1/logs`, `/v1/activity` | GET | `logs`, `activity` |
//! | `/v1/openapi.json`, `/v1/modules/{type}/openapi.json` | GET | `openapi` |
//! | `/`, `/dashboard/{file}` | GET | `admin`, with the files of `dashboard` |
//!
//! A connection (`server`) hands each request to `exchange`, which checks the caller and its rights (`access`) and
//! finds the handler. `exchange` also adds the headers that every reply has. Paths of grains are taken apart by `path`,
//! since a key may hold any character and calls are the hot path; axum routes the rest. Code that refuses a request
//! returns a `CallFailure`; `error` alone turns that into a status and a document.
//!
//! Requests to the application's listener go to `app` first, which passes only the routes for end users on.
//!
//! **Not here:** what a call does. This module knows calls, operations and modules by their interfaces, and nothing of
//! guests or storage.

mod access;
mod api;
mod app;
mod arguments;
mod blobs;
mod config;
mod connection;
mod cors;
mod dashboard;
mod error;
mod exchange;
mod facts;
mod file_response;
#[doc(hidden)]
pub mod fuzzing;
mod headers;
mod intended_wait;
mod memory;
mod metrics;
mod openapi;
mod redirect;
mod reload;
mod routes;
mod server;
mod services;
pub mod state_lines;
mod static_files;
mod streams;
#[cfg(test)]
mod tests;
mod waiting;
mod wakeups;

use std::sync::Arc;

use axum::body::Bytes;
use http_body_util::{Either, Full};

pub use access::{OwnerSocket, SecurityError, TokenFileError};
pub use config::{AppConfig, DevKey, HttpConfig, KeySource, UserConfig};
pub use connection::Ending;
pub use connection::tls::TlsFiles;
pub use facts::HostFacts;
pub use reload::reloader;
pub use reload::{Reloader, Reloads};
pub use server::{ServeError, Server, Sockets};
pub use waiting::WaitingServer;

use granary_base::audit::Audit;
use granary_services::Services;

/// The parts of a host that the HTTP side works with.
pub struct HttpParts {
    /// What the routes call.
    pub services: Arc<Services>,
    /// The host's facts about itself.
    pub facts: Arc<HostFacts>,
    /// The registry of all metrics, which `/metrics` shows.
    pub metrics: prometheus::Registry,
    /// Limits, and the rules on who may call.
    pub config: HttpConfig,
    /// The log of administrative acts.
    pub audit: Arc<Audit>,
    /// Orders to read files again.
    pub reloads: Reloads,
}

/// A reply's body: in one piece on the hot path, whatever axum makes elsewhere.
type ReplyBody = Either<Full<Bytes>, axum::body::Body>;
type Response = axum::http::Response<ReplyBody>;

fn full(bytes: impl Into<Bytes>) -> ReplyBody {
    Either::Left(Full::new(bytes.into()))
}
