//! The archive's part in a host's start, and its metrics.

use std::sync::Arc;

use granary_archive::UNFINISHED;
use granary_base::telemetry::Figure;
use granary_services::Services;
use granary_services::backup::ArchiveStatus;

use crate::config::HostConfig;

#[derive(Default)]
struct Figures {
    status: Option<ArchiveStatus>,
    requests: u64,
    failures: u64,
    damage: u64,
    buffer_bytes: u64,
    is_paused: bool,
}

const FIGURES: [Figure<Figures>; 9] = [
    (
        "granary_archive_failing",
        "1 while the archive cannot be written, or its newest point cannot be restored.",
        |figures| {
            figures
                .status
                .as_ref()
                .is_some_and(|status| status.error.is_some())
                .into()
        },
    ),
    (
        "granary_archive_damage_total",
        "Times that this host has found objects of the archive missing or damaged.",
        |figures| figures.damage,
    ),
    (
        "granary_archive_recovery_point_age_seconds",
        "Age of the archive's newest recovery point; 0 without an archive.",
        |figures| figures.status.as_ref().map_or(0, |status| status.age_ms / 1000),
    ),
    (
        "granary_archive_gaps",
        "Gaps in the archive's retained history.",
        |figures| figures.status.as_ref().map_or(0, |status| status.gaps),
    ),
    (
        "granary_archive_bytes",
        "Bytes of commits and images that the archive retains.",
        |figures| figures.status.as_ref().map_or(0, |status| status.bytes),
    ),
    (
        "granary_archive_buffer_bytes",
        "Bytes of commits that this host holds in memory for the archive and for backups.",
        |figures| figures.buffer_bytes,
    ),
    (
        "granary_archive_requests_total",
        "Requests that this host has made to write the archive.",
        |figures| figures.requests,
    ),
    (
        "granary_archive_failures_total",
        "Recovery points that this host failed to write.",
        |figures| figures.failures,
    ),
    (
        "granary_restore_paused",
        "1 while schedules and outgoing HTTP are paused after a restore.",
        |figures| figures.is_paused.into(),
    ),
];

/// Refuses an unfinished restore, and an archive that can never work. An unreachable one does not stop a start.
pub(super) fn check(config: &HostConfig) -> Result<(), String> {
    if config.data.join(UNFINISHED).exists() {
        let data = config.data.display();
        return Err(format!(
            "{data} holds a restore that is running or was interrupted: wait for it, or empty the directory and run \
             `granary restore` again"
        ));
    }
    let checked = config
        .archive
        .iter()
        .try_for_each(|archive| archive.options.check(&archive.url));
    checked.map_err(|error| format!("--archive: {error}"))
}

/// Registers the metrics of the archive.
pub(super) fn watch(services: &Arc<Services>) {
    let watched = Arc::downgrade(services);
    services.calls.catalog.parts.metrics.watch(&FIGURES, move || {
        let figures = watched.upgrade().map(|services| {
            let (requests, failures) = services.backup.archive_counts();
            Figures {
                status: services.backup.archive_status(),
                requests,
                failures,
                damage: services.backup.archive_damage(),
                buffer_bytes: services.store.local().tape().bytes(),
                is_paused: services.configs.paused_since_ms().is_some(),
            }
        });
        figures.unwrap_or_default()
    });
}
