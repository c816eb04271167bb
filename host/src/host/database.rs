//! The part of a host's start that `--storage` adds: connecting to PostgreSQL, and its metrics.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use granary_base::telemetry::Figure;
use granary_cluster::{ClusterConfig, Link, has_shared_store};
use granary_postgres::{Postgres, Stats};
use granary_runtime::activation::Parts;
use granary_storage::SharedStore;

use crate::config::{DatabaseConfig, HostConfig};

/// How long a new process waits for a database that may be starting at the same time, or for the heartbeats of older
/// hosts to expire.
const START_WAIT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(250);
/// A grain's image and commits are read as one value, which PostgreSQL limits to 1 GB.
const MEMORY_LIMIT: usize = 256 << 20;

/// The file in the data directory that names the database of the last start.
const ORIGIN: &str = "database-origin";

/// `None` on a host without a database, which reports zeros.
type Watched = Option<(Arc<Postgres>, Arc<Link>)>;

const FIGURES: [Figure<Watched>; 8] = [
    (
        "granary_database_available",
        "1 while the database answers heartbeats and completes commits.",
        |it| it.as_ref().is_some_and(|(_, link)| link.is_available()).into(),
    ),
    (
        "granary_database_pending_bytes",
        "Bytes of commits that the database has not accepted yet.",
        |it| it.as_ref().map_or(0, |(_, link)| link.pending_bytes()),
    ),
    ("granary_database_requests_total", "Requests to the database.", |it| {
        count(it, |stats| &stats.requests)
    }),
    (
        "granary_database_failures_total",
        "Requests to the database that failed.",
        |it| count(it, |stats| &stats.failures),
    ),
    (
        "granary_database_appends_total",
        "Transactions that appended commits.",
        |it| count(it, |stats| &stats.appends),
    ),
    (
        "granary_database_commits_total",
        "Commits stored in the database.",
        |it| count(it, |stats| &stats.commits),
    ),
    (
        "granary_database_fenced_total",
        "Appends rejected because another host had taken the grain.",
        |it| count(it, |stats| &stats.fenced),
    ),
    (
        "granary_database_compactions_total",
        "Images written to replace a grain's commits.",
        |it| count(it, |stats| &stats.compactions),
    ),
];

/// Refuses the settings that cannot work with a database, or without the one that the data directory was used with.
pub(super) fn check(config: &HostConfig) -> Result<(), String> {
    let refusal = match (&config.database, &config.cluster) {
        (None, _) if has_shared_store(&config.data) => format!(
            "{} belongs to a host that keeps its state in PostgreSQL: start it with --storage, or use another directory",
            config.data.display()
        ),
        (None, _) => return Ok(()),
        (Some(_), None) => "--storage cannot be combined with --alone: all hosts of a database form a cluster".into(),
        (Some(_), Some(cluster)) if cluster.join.is_some() || cluster.secret.is_some() => {
            "--storage cannot be combined with --join or --cluster-secret-file: hosts join through the database".into()
        }
        _ if config.archive.is_some() => {
            "--storage cannot be combined with --archive: use the database's own point-in-time recovery".into()
        }
        _ if config.wasm.memory_limit > MEMORY_LIMIT => "with --storage, --memory-limit can be at most 256MiB".into(),
        _ => return Ok(()),
    };
    Err(refusal)
}

/// Connects to the database, if the host has one. A planned restart waits for it indefinitely, as the process that it
/// replaces would have.
pub(super) async fn connect(
    config: &HostConfig,
    cluster: &ClusterConfig,
    parts: &Parts,
    is_restart: bool,
) -> Result<(Option<Arc<Link>>, Origin), String> {
    let Some(url) = &config.database else {
        parts.metrics.watch(&FIGURES, || None);
        return Ok((None, Origin(None)));
    };
    let database = Arc::new(open(url, cluster, is_restart).await?);
    let origin = check_origin(&config.data, url, &database).await?;
    tracing::info!(database = %url, "connected to the database");
    let limit = config.storage.pending_limit_bytes as u64;
    let link = Arc::new(Link::new(database.clone(), parts.clock, limit));
    let watched = Some((database, link.clone()));
    parts.metrics.watch(&FIGURES, move || watched.clone());
    Ok((Some(link), origin))
}

/// What to note about the database, if that has changed.
pub(super) struct Origin(Option<String>);

impl Origin {
    /// Call it only once the database has accepted the data directory, so that a mistaken start leaves no trace.
    pub(super) fn keep(self, data: &Path) -> Result<(), String> {
        let path = data.join(ORIGIN);
        let written = self.0.map_or(Ok(()), |origin| std::fs::write(&path, origin));
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))
    }
}

/// Refuses a copy of the database at another URL, where this host would serve the original's clients from other data. A
/// failover changes only the URL, and a dump that is restored in place only the origin.
async fn check_origin(data: &Path, url: &DatabaseConfig, database: &Postgres) -> Result<Origin, String> {
    let origin = database
        .identity()
        .await
        .map_err(|error| format!("cannot use the database {url}: {error}"))?
        .origin;
    let (path, now) = (data.join(ORIGIN), format!("{origin} {url}"));
    let failed = |error| format!("cannot use {}: {error}", path.display());
    let before = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(failed)?,
    };
    match before.split_once(' ') {
        Some((earlier, at)) if earlier != origin && at != url.to_string() => Err(format!(
            "the data directory was used with another database, {at}: check --storage, or empty the directory, which \
             holds only caches"
        )),
        _ => Ok(Origin(Some(now).filter(|now| *now != before))),
    }
}

pub(super) async fn open(url: &DatabaseConfig, cluster: &ClusterConfig, is_restart: bool) -> Result<Postgres, String> {
    let (began, mut has_waited) = (Instant::now(), false);
    loop {
        let error = match Postgres::open(url).await {
            Ok(database) => return Ok(database),
            Err(error) => error,
        };
        let may_wait = (is_restart || began.elapsed() < START_WAIT) && !cluster.startup.is_cancelled();
        if !error.is_transient() || !may_wait {
            return Err(format!("cannot use the database {url}: {error}"));
        }
        if !std::mem::replace(&mut has_waited, true) {
            tracing::info!(database = %url, %error, "waiting for the database");
        }
        tokio::time::sleep(RETRY).await;
    }
}

fn count(watched: &Watched, counter: fn(&Stats) -> &AtomicU64) -> u64 {
    watched
        .as_ref()
        .map_or(0, |(database, _)| counter(database.stats()).load(Ordering::Relaxed))
}
