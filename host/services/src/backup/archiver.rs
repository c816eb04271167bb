//! The thread that writes the continuous archive. In a cluster, the lowest live host that has one writes; the others
//! copy its status, and take over when it goes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use granary_archive::{ArchiveError, Owner, Writer};
use granary_base::clock::wall_millis;
use granary_protocol::format_level::FormatLevel;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::round::Series;
use super::tapes::{ARCHIVE_READER, GetArchiveStatus};
use super::{ArchiveConfig, ArchiveStatus, BackupService, on_own_thread};

/// The longest pause after a failure, and between two looks at the writing host.
const PAUSE: Duration = Duration::from_secs(1);
/// The time between two searches for objects to delete.
const COLLECT_EVERY: Duration = Duration::from_secs(600);
/// How long a standalone host that shuts down tries to archive its last commits.
const LAST_POINT: Duration = Duration::from_secs(5);

/// Ends the archiver when it is dropped.
#[derive(Debug)]
pub struct Archiver {
    stop: oneshot::Sender<()>,
    ended: oneshot::Receiver<()>,
}

/// The state of the host that writes.
struct Writing {
    writer: Writer,
    series: Series,
    collected: Instant,
}

impl BackupService {
    /// Starts the continuous archive, if one is configured. A cluster member must have joined its cluster before.
    pub fn start_archiver(self: &Arc<Self>) -> io::Result<Option<Archiver>> {
        let Some(config) = self.config.clone() else {
            return Ok(None);
        };
        let (this, (stop, stopped)) = (self.clone(), oneshot::channel());
        let ended = on_own_thread(
            "archive",
            move || async move { this.keep_archiving(&config, stopped).await },
        )?;
        Ok(Some(Archiver { stop, ended }))
    }

    async fn keep_archiving(self: &Arc<Self>, config: &ArchiveConfig, mut stopped: oneshot::Receiver<()>) {
        let (mut writing, mut next) = (None, Instant::now());
        let wants_last_point = loop {
            let step = async {
                sleep_until(next).await;
                let began = Instant::now();
                match self.is_archive_writer().await {
                    true => began + self.archive_once(config, &mut writing).await,
                    false => {
                        writing = None;
                        began + config.interval.min(PAUSE)
                    }
                }
            };
            tokio::select! {
                due = step => next = due,
                stop = &mut stopped => break stop.is_ok(),
            }
        };
        if wants_last_point {
            let last = async { while self.archive_once(config, &mut writing).await.is_zero() {} };
            let _ = tokio::time::timeout(LAST_POINT, last).await;
        }
    }

    /// Whether no lower host has an archive. If one has, takes over its status.
    async fn is_archive_writer(self: &Arc<Self>) -> bool {
        let (me, mut lower) = (self.host.id, self.live_holders());
        // The others do not ask a host that is joining or was drained, so it must not write.
        let config = self.host.cluster().map(|cluster| cluster.config());
        let is_member = config.is_none_or(|config| config.is_some_and(|config| config.holders().contains(&me)));
        lower.retain(|host| {
            (*host < me || !is_member) && *host != me && self.host.parts.format_level() >= FormatLevel::EFFECTS
        });
        let mut responses = self.request_each(lower.into_iter().map(|host| (host, GetArchiveStatus)), 2 * PAUSE);
        let mut statuses = Vec::new();
        while let Some(response) = responses.next().await {
            if let (host, Ok(Some(status))) = response {
                statuses.push((host, status));
            }
        }
        let Some((_, status)) = statuses.into_iter().min_by_key(|(host, _)| *host) else {
            return is_member;
        };
        // A host that has just started knows less than this one.
        if status.writer.is_some() {
            self.set_status(status);
        }
        false
    }

    /// Writes one point, and returns the time from its start to the next one's.
    async fn archive_once(self: &Arc<Self>, config: &ArchiveConfig, writing: &mut Option<Writing>) -> Duration {
        let (state, outcome) = match self.resume_archive(config, writing).await {
            Ok(mut state) => match self.write_point(config, &mut state).await {
                Ok(outcome) => (Some(state), outcome),
                Err(error) => (None, Err(error.to_string())),
            },
            Err(error) => (writing.take(), Err(error.to_string())),
        };
        let before = self.archive_status().unwrap_or_default();
        match (&outcome, &before.error) {
            (Err(error), None) => tracing::warn!(error, "cannot write a recovery point; will retry"),
            (Ok(()), Some(_)) => tracing::info!("writing recovery points again"),
            _ => {}
        }
        let mut status = ArchiveStatus {
            writer: Some(self.host.id),
            error: outcome.clone().err(),
            ..before
        };
        if let Some(Writing { writer, series, .. }) = &state {
            let windows = writer.windows();
            status.oldest_ms = windows.first().map(|window| window.from_ms);
            status.newest_ms = windows.last().map(|window| window.through_ms);
            status.age_ms = (status.newest_ms).map_or(status.age_ms, |newest| wall_millis().saturating_sub(newest));
            status.gaps = windows.len().saturating_sub(1) as u64;
            (status.bytes, status.is_imaging) = (writer.bytes(), series.progress.base.is_some());
            self.count(writer.take_requests(), 0);
        }
        self.count(0, outcome.is_err().into());
        let pause = match outcome {
            Ok(()) if status.is_imaging => Duration::ZERO,
            Ok(()) => config.interval,
            Err(_) => config.interval.min(PAUSE),
        };
        self.set_status(status);
        *writing = state;
        pause
    }

    /// Checks the bucket before any host is asked, so that an outage costs them nothing. Takes the state out of
    /// `writing`, so that a point that is cancelled halfway leaves none behind.
    async fn resume_archive(
        &self,
        config: &ArchiveConfig,
        writing: &mut Option<Writing>,
    ) -> Result<Writing, ArchiveError> {
        if let Some(state) = writing {
            match state.writer.check().await {
                Err(ArchiveError::Superseded) => *writing = None,
                checked => checked?,
            }
        }
        if let Some(state) = writing.take() {
            return Ok(state);
        }
        let (ours, cluster) = (
            self.archive_owner(),
            self.host.cluster().and_then(|cluster| cluster.config()),
        );
        let is_ours = |owner: &Owner| match &owner.cluster {
            Some(_) => owner.cluster == ours.cluster,
            // A standalone host may have founded this cluster since.
            None => owner.host == ours.host || cluster.iter().any(|config| config.holders().contains(&owner.host)),
        };
        let writer = Writer::resume(&config.url, &config.options, is_ours).await?;
        let series = Series {
            reader: ARCHIVE_READER,
            // Progress that cannot be read only costs a new base.
            progress: serde_json::from_value(writer.progress().clone()).unwrap_or_default(),
            ..Series::default()
        };
        Ok(Writing {
            writer,
            series,
            collected: Instant::now(),
        })
    }

    /// The outer error is the archive's and spoils `writing`. The inner one is the hosts'.
    async fn write_point(
        self: &Arc<Self>,
        config: &ArchiveConfig,
        writing: &mut Writing,
    ) -> Result<Result<(), String>, ArchiveError> {
        let Writing { writer, series, .. } = writing;
        let ago = |time: Duration| wall_millis().saturating_sub(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        let wants_base = writer
            .base_ms()
            .is_some_and(|base_ms| base_ms <= ago(config.image_interval));
        let batch = match self.collect_point(series, wants_base, &writer.modules()).await {
            Ok(batch) => batch,
            Err(why) => return Ok(Err(why)),
        };
        if batch.follows_gap && !writer.windows().is_empty() {
            tracing::warn!(
                "the archive has a gap, because hosts restarted or their buffers overflowed; writing images"
            );
        }
        writer.append(batch).await?;
        // Not compacting makes reads slower, but must not stop the archive.
        if let Err(error) = writer.compact() {
            tracing::warn!(%error, "cannot compact the archive");
        }
        writer.retain_since(ago(config.retention));
        let progress = serde_json::to_value(&series.progress).expect("progress is JSON");
        writer.publish(Some(self.archive_owner()), progress).await?;
        if writing.collected.elapsed() >= COLLECT_EVERY.min(config.retention) {
            writing.collected = Instant::now();
            if let Err(error) = writing.writer.collect_garbage(config.retention).await {
                tracing::warn!(%error, "cannot delete expired objects of the archive");
            }
        }
        Ok(Ok(()))
    }

    fn archive_owner(&self) -> Owner {
        let config = self.host.cluster().and_then(|cluster| cluster.config());
        Owner {
            cluster: config.map(|config| config.cluster.to_string()),
            host: self.host.id,
        }
    }
}

impl Archiver {
    /// Archives the commits since the last point, and ends.
    pub async fn finish(self) {
        let _ = self.stop.send(());
        let _ = self.ended.await;
    }
}
