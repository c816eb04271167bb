//! The host and its cluster: their state, and the acts of an operator.

use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Extension, Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use granary_api::cluster::{self as body, HostStatus, JoinTokenRequest, MigrateRequest, RestartRequest};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainName, GrainType, HostId};
use granary_protocol::format_level::FormatLevel;
use granary_protocol::membership::{BrokenLink, MemberStatus};
use granary_protocol::placement::Health;
use granary_services::Services;
use granary_services::balance::Migration;
use granary_services::cluster::{ClusterView, HostView, HttpAddress};
use rustix::time::{ClockId, clock_gettime};
use serde_json::json;

use crate::access::{About, Principal};
use crate::api::{Caller, Shared};
use crate::arguments::encoding;
use crate::arguments::options::{Options, bad};
use crate::arguments::query;
use crate::error::HttpError;

/// How long a join token holds when nobody says. [`TOKEN_HOLDS_MOST`] is the most.
const TOKEN_HOLDS: Duration = Duration::from_secs(60 * 60);
const TOKEN_HOLDS_MOST: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// `GET /v1/cluster`: this host, and the cluster as it sees it. Only `http_addresses=true` makes it wait for peers.
pub(crate) async fn view(State(api): Shared, RawQuery(query): RawQuery) -> Response {
    let mut options = query::pairs(query.as_deref().unwrap_or_default()).flatten();
    let wants_addresses = options.any(|(name, value)| name == "http_addresses" && value == "true");
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    let facts = &api.facts;
    let mut shown = HostStatus {
        host: facts.host.to_string(),
        address: facts.address.to_string(),
        url: api.config.url(facts.address).to_string(),
        version: env!("CARGO_PKG_VERSION").into(),
        uptime_ms: facts.started.elapsed().as_millis() as u64,
        cpu_ms: cpu.tv_sec * 1000 + cpu.tv_nsec / 1_000_000,
        processors: facts.processors,
        dirty_tracking: facts.dirty_tracking.into(),
        dirty_tracking_reason: facts.dirty_tracking_reason.clone(),
        memory: api.services.inspect.memory(),
        disk: disk(&api.services),
        stalled: api.services.cluster.stall().map(|cause| cause.as_str().into()),
        withdrawn: api.services.cluster.joined().is_some_and(|it| it.is_withdrawn()),
        clock: clock(&api.services),
        secrets_without_key: api.services.configs.secrets_without_key(),
        ambiguous_mounts: super::mounts::ambiguous(&api).await,
        ..HostStatus::default()
    };
    super::backup::add_status(&api, &mut shown);
    if let Some(link) = api.services.cluster.joined().and_then(|cluster| cluster.link()) {
        shown.database = Some(body::Database {
            url: link.store().location(),
            available: link.is_available(),
            error: link.last_error(),
        });
    }
    match api.services.cluster.view().await {
        None => shown.members.push(body::Member {
            host: shown.host.clone(),
            address: Some(shown.address.clone()),
            ..Default::default()
        }),
        Some(view) => {
            shown.cluster = Some(cluster(&view));
            let addresses = match wants_addresses {
                true => Some(api.services.cluster.http_addresses().await),
                false => None,
            };
            let members = view.hosts.iter().map(|host| body::Member {
                host: host.host.to_string(),
                address: host.address.map(|address| address.to_string()),
                status: Some(member(host, api.services.cluster.health(host.host))),
                http: addresses.as_ref().map(|addresses| {
                    let http = addresses.get(&host.host).map(|http| reachable(*http, host));
                    body::MemberHttp {
                        http_address: http.map(|http| http.socket.to_string()),
                        url: http.map(|http| http.to_string()),
                    }
                }),
            });
            shown.members = members.collect();
        }
    }
    Json(shown).into_response()
}

fn disk(services: &Services) -> body::Disk {
    const LISTED: usize = 20;
    let (storage, scrub) = (services.store.local(), services.scrub.status());
    let (stats, damage) = (storage.stats(), storage.damage());
    body::Disk {
        free_bytes: stats.free_bytes,
        reserve_bytes: stats.reserve_bytes,
        damaged_grains: damage.count(),
        damaged: damage.grains(LISTED).iter().map(ToString::to_string).collect(),
        damaged_modules: damage.modules().iter().map(ToString::to_string).collect(),
        scrubbed_ago_ms: scrub.completed.map(|at| at.elapsed().as_millis() as u64),
        scrub_error: scrub.error,
    }
}

fn clock(services: &Services) -> body::Clock {
    let status = services.clocks.status();
    body::Clock {
        steps: status.steps,
        skew_ms: status.skew_ms,
        correction_ms: status.correction_ms,
        disputed: status.is_disputed,
    }
}

fn cluster(view: &ClusterView) -> body::Cluster {
    body::Cluster {
        id: view.cluster.to_string(),
        configuration: view.configuration,
        format_level: view.format_level.0,
        format_level_supported: FormatLevel::NEWEST.0,
        slots_served: view.serving,
        slots_arriving: view.installing,
        slots_degraded: view.degraded,
        slots_without_quorum: view.without_quorum,
        conflicting_hosts: view.conflicting.iter().map(ToString::to_string).collect(),
        skewed_hosts: view.skewed.iter().map(ToString::to_string).collect(),
        replicas: Some(view.replicas).filter(|count| *count > 0),
        copies: view.copies,
        activations: view.activations,
        activations_without_quorum: view.isolated,
        requests_served: view.requests.served,
        requests_forwarded: view.requests.forwarded,
        requests_strayed: view.requests.strayed,
        directory_questions: view.requests.asked,
        grains_remembered: view.remembered,
        connections_refused: view.refused,
        broken_links: view.broken_links.iter().map(broken_link).collect(),
    }
}

fn broken_link(link: &BrokenLink) -> body::BrokenLink {
    body::BrokenLink {
        from: link.from.to_string(),
        to: link.to.to_string(),
        via: link.via.map(|via| via.to_string()),
    }
}

/// Replaces the IP address of a listener on all interfaces with the one that the host advertises to its peers.
fn reachable(mut http: HttpAddress, host: &HostView) -> HttpAddress {
    if let Some(advertised) = host.address.filter(|_| http.socket.ip().is_unspecified()) {
        http.socket.set_ip(advertised.ip());
    }
    http
}

fn member(host: &HostView, health: Health) -> body::MemberStatus {
    let state = match host.status {
        MemberStatus::Alive if host.load_report.is_some_and(|load_report| load_report.draining) => "draining",
        MemberStatus::Alive => "alive",
        MemberStatus::Suspect => "suspect",
        MemberStatus::Down => "down",
        MemberStatus::Left => "left",
    };
    let load = host.load_report;
    body::MemberStatus {
        state: state.into(),
        stalled: host.stall.map(|cause| cause.as_str().into()),
        safe_to_stop: host.is_safe_to_stop,
        low_disk: health.low_disk,
        compiling: health.compiling,
        in_configuration: host.is_member,
        zone: host.share.as_ref().map(|share| share.zone.clone()),
        weight: host.share.as_ref().map(|share| share.weight),
        slots: host.slots,
        slots_needed: host.slots_needed,
        slots_handing_over: host.slots_handing_over,
        cpu_permille: load.map(|load| load.cpu_permille),
        memory_permille: load.map(|load| load.memory_permille),
        queue_wait_ms: load.map(|load| load.queue_wait_ms),
        activations: load.map(|load| load.activations),
        processors: load.map(|load| f64::from(load.cpu_micros) / 1e6),
        memory_mib: load.map(|load| load.memory_mib),
        version: load.and_then(|load| Some(load.release?.to_string())),
    }
}

/// `POST /v1/cluster/token`: lets one more host join. The body may say for how long: `{"valid_s": 600}`.
pub(crate) async fn token(State(api): Shared, body: Bytes) -> Result<Response, HttpError> {
    let holds = holds(&body)?;
    let (token, valid_s) = (api.services.cluster.token(holds).await?, holds.as_secs());
    let about = About(json!({ "valid_s": valid_s }));
    Ok((Extension(about), Json(body::JoinToken { token, valid_s })).into_response())
}

fn holds(body: &[u8]) -> Result<Duration, CallFailure> {
    if body.is_empty() {
        return Ok(TOKEN_HOLDS);
    }
    let options: JoinTokenRequest = encoding::parse(body)
        .map_err(|error| bad(format!("invalid body, expected {{\"valid_s\": SECONDS}}: {error}")))?;
    let holds = Duration::from_secs(options.valid_s);
    if holds.is_zero() || holds > TOKEN_HOLDS_MOST {
        return Err(bad(format!(
            "`valid_s` must be from 1 to {}",
            TOKEN_HOLDS_MOST.as_secs()
        )));
    }
    Ok(holds)
}

/// `POST /v1/cluster/rotate`: the cluster goes over to a new authority.
pub(crate) async fn rotate(State(api): Shared) -> Result<Response, HttpError> {
    let hosts = api.services.cluster.rotate().await?;
    Ok(Json(body::Rotated { rotated: true, hosts }).into_response())
}

/// `POST /v1/cluster/migrate` (or `/move`) with `{"type": ..., "key": ..., "host": ...}`: a grain migrates to another
/// host.
pub(crate) async fn migrate(State(api): Shared, body: Bytes) -> Result<Response, HttpError> {
    let invalid = |error| bad(format!(r#"invalid body, expected {{"type", "key", "host"}}: {error}"#));
    let options: MigrateRequest = encoding::parse(&body).map_err(invalid)?;
    let kind = GrainType::new(&options.r#type).map_err(|error| bad(error.to_string()))?;
    let key = GrainKey::new(&options.key).map_err(|error| bad(error.to_string()))?;
    let (grain, host) = (GrainName::new(kind, key), host_id(&options.host)?);
    let pause_us = api.services.balance.migrate(&grain, host).await?;
    let about = About(json!({ "type": grain.kind, "key": grain.key, "host": host.to_string() }));
    Ok((Extension(about), Json(body::Migrated { moved: true, pause_us })).into_response())
}

/// `GET /v1/cluster/balance`: which grains have left their hosts for balance, or with `?planned=true` would now.
pub(crate) async fn balance(State(api): Shared, RawQuery(query): RawQuery) -> Result<Response, HttpError> {
    let planned = Options::read(query.as_deref().unwrap_or_default(), &["planned"])?.flag("planned")?;
    let found = api.services.balance.migrations(planned).await;
    let grain = |(from, migration): (HostId, Migration)| body::Migration {
        r#type: migration.kind,
        key: migration.key,
        from: from.to_string(),
        to: migration.to.to_string(),
        why: migration.why,
        ago_ms: (!planned).then_some(migration.ago.as_millis() as u64),
    };
    let grains = found.grains.into_iter().map(grain).collect();
    let silent = found.silent.iter().map(HostId::to_string).collect();
    Ok(Json(body::Balance { grains, silent }).into_response())
}

/// `GET /v1/cluster/hosts/{host}`: the program that a host runs, and whether it takes calls.
pub(crate) async fn host(State(api): Shared, Path(host): Path<String>) -> Result<Response, HttpError> {
    let host = host_id(&host)?;
    let binary = api.services.restart.binary(host).await?;
    let status = body::BinaryStatus {
        host: host.to_string(),
        version: binary.release.to_string(),
        uptime_ms: binary.uptime.as_millis() as u64,
        restart_failed: binary.is_back,
        ready: binary.not_ready.is_none(),
        not_ready: binary.not_ready,
    };
    Ok(Json(status).into_response())
}

/// `GET /v1/cluster/hosts/{host}/url`: where backend clients may call a host.
pub(crate) async fn direct_url(State(api): Shared, Path(host): Path<String>) -> Result<Response, HttpError> {
    let url = api.services.cluster.direct_url(host_id(&host)?).await?;
    Ok(Json(body::DirectUrl { url }).into_response())
}

pub(super) fn host_id(text: &str) -> Result<HostId, HttpError> {
    text.parse()
        .map_err(|error| HttpError::new(Code::BadArguments, format!("invalid host id `{text}`: {error}")))
}

/// `POST /v1/cluster/restart`: another program takes over the `host`, this one by default. It's the host's own program,
/// or what has taken its place on the disk. Only the data folder's owner may name one: `{"binary": FILE}`.
pub(crate) async fn restart(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Result<Response, HttpError> {
    let expected = r#"{"host": ID, "binary": FILE} (both optional)"#;
    let options: RestartRequest = match &body[..] {
        [] => RestartRequest::default(),
        body => encoding::parse(body).map_err(|error| bad(format!("invalid body, expected {expected}: {error}")))?,
    };
    if options.binary.is_some() && caller.by != Principal::Owner {
        let detail = "only the owner of the data directory may specify a binary, and only on the host's machine";
        return Err(HttpError::new(Code::Forbidden, detail));
    }
    let host = options.host.as_deref().map(host_id).transpose()?;
    let checked = api.services.restart.restart(host, options.binary).await?;
    let (binary, keeps_memories) = (checked.program.display().to_string(), checked.keeps_memories);
    let about = About(json!({ "host": host.map(|host| host.to_string()), "binary": binary }));
    let shown = body::Restarting { binary, keeps_memories };
    Ok((StatusCode::ACCEPTED, Extension(about), Json(shown)).into_response())
}
