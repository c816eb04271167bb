//! The thread that writes the continuous archive. In a cluster, the lowest live host that has one writes; the others
//! copy its status, and take over when it goes.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use granary_archive::{ArchiveError, Owner, Writer};
use granary_base::boxed;
use granary_base::clock::wall_millis;
use granary_protocol::archive::Progress;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::checks::Checks;
use super::lineage::Lineage;
use super::round::Series;
use super::tapes::{ARCHIVE_READER, GetArchiveStatus, STATUS_TIMEOUT};
use super::{ArchiveConfig, ArchiveStatus, BackupService, on_own_thread};

/// The longest pause after a failure, and between two looks at the writing host.
const PAUSE: Duration = Duration::from_secs(1);

/// How often to look for new hosts between two points.
const HOSTS_POLL: Duration = Duration::from_millis(250);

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
    /// When the archive's age was last advanced.
    aged: Instant,
}

/// What outlives a [`Writing`].
struct Upkeep {
    lineage: Lineage,
    checks: Checks,
    /// Why the newest point cannot be restored, until a new base is complete.
    damage: Option<String>,
    /// Whether the last point could not be written.
    is_failing: bool,
    /// The time until this process writes its next point; zero once it shuts down.
    interval: Duration,
}

impl BackupService {
    /// Starts the continuous archive, if one is configured. A cluster member must have joined its cluster before.
    pub fn start_archiver(self: &Arc<Self>, data: &Path) -> io::Result<Option<Archiver>> {
        let Some(config) = self.config.clone() else {
            return Ok(None);
        };
        let (this, (stop, stopped)) = (self.clone(), oneshot::channel());
        let upkeep = Upkeep {
            lineage: Lineage::open(data, &config.url),
            checks: Checks::new(),
            damage: None,
            is_failing: false,
            interval: config.interval,
        };
        let ended = on_own_thread("archive", move || async move {
            this.keep_archiving(&config, upkeep, stopped).await
        })?;
        Ok(Some(Archiver { stop, ended }))
    }

    async fn keep_archiving(
        self: &Arc<Self>,
        config: &ArchiveConfig,
        mut upkeep: Upkeep,
        mut stopped: oneshot::Receiver<()>,
    ) {
        let (mut writing, mut next, mut known) = (None, Instant::now(), BTreeSet::new());
        let wants_last_point = loop {
            let step = async {
                // Only a point before a new host gets its slots can trust it without a base.
                while Instant::now() < next && self.live_hosts().is_subset(&known) {
                    sleep_until(next.min(Instant::now() + HOSTS_POLL)).await;
                }
                known = self.live_hosts();
                let began = Instant::now();
                match self.is_archive_writer().await {
                    true => began + self.archive_once(config, &mut writing, &mut upkeep).await,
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
            upkeep.interval = Duration::ZERO;
            let last = async { while self.archive_once(config, &mut writing, &mut upkeep).await.is_zero() {} };
            if tokio::time::timeout(LAST_POINT, last).await.is_err() {
                tracing::warn!("the last commits are not archived yet; they will be after the next start");
            }
        }
    }

    /// Whether no lower host has an archive. If one has, takes over its status.
    async fn is_archive_writer(self: &Arc<Self>) -> bool {
        let (me, mut lower) = (self.host.id, self.live_holders());
        // The others do not ask a host that is joining or was drained, so it must not write.
        let config = self.host.cluster().map(|cluster| cluster.config());
        let is_member = config.is_none_or(|config| config.is_some_and(|config| config.holders().contains(&me)));
        lower.retain(|host| (*host < me || !is_member) && *host != me);
        let mut responses = self.request_each(lower.into_iter().map(|host| (host, GetArchiveStatus)), STATUS_TIMEOUT);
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
            let known = self.archive_status().and_then(|own| own.newest_ms);
            let newest_ms = status.newest_ms.or(known);
            self.set_status(ArchiveStatus { newest_ms, ..status });
        }
        false
    }

    /// Writes one point, and returns the time from its start to the next one's.
    async fn archive_once(
        self: &Arc<Self>,
        config: &ArchiveConfig,
        writing: &mut Option<Writing>,
        upkeep: &mut Upkeep,
    ) -> Duration {
        let (state, outcome) = match self.resume_archive(config, writing, &mut upkeep.lineage).await {
            Ok(mut state) => match self.write_point(config, &mut state, upkeep).await {
                Ok(outcome) => (Some(state), outcome),
                Err(error) => (None, Err(error.to_string())),
            },
            Err(error) => (writing.take(), Err(error.to_string())),
        };
        let before = self.archive_status().unwrap_or_default();
        match (&outcome, std::mem::replace(&mut upkeep.is_failing, outcome.is_err())) {
            (Err(error), false) => tracing::warn!(error, "cannot write a recovery point; will retry"),
            (Ok(()), true) => tracing::info!("writing recovery points again"),
            _ => {}
        }
        let mut status = ArchiveStatus {
            writer: Some(self.host.id),
            error: (outcome.clone().err())
                .or(upkeep.damage.clone())
                .or_else(|| upkeep.checks.failure()),
            ..before
        };
        if let Some(Writing { writer, series, .. }) = &state {
            let windows = writer.windows();
            status.oldest_ms = windows.first().map(|window| window.from_ms);
            let newest_ms = windows.last().map(|window| window.through_ms);
            // Otherwise the age keeps growing by the monotonic clock, whatever the wall clock does.
            if std::mem::replace(&mut status.newest_ms, newest_ms) != newest_ms {
                status.age_ms = newest_ms.map_or(status.age_ms, |newest| wall_millis().saturating_sub(newest));
            }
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
        self: &Arc<Self>,
        config: &ArchiveConfig,
        writing: &mut Option<Writing>,
        lineage: &mut Lineage,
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
            self.archive_owner(lineage),
            self.host.cluster().and_then(|cluster| cluster.config()),
        );
        let is_ours = |owner: &Owner| match &owner.cluster {
            Some(_) => owner.cluster == ours.cluster,
            // A standalone host may have founded this cluster since.
            None => owner.host == ours.host || cluster.iter().any(|config| config.holders().contains(&owner.host)),
        };
        let writer = Writer::resume(&config.url, &config.options, is_ours).await?;
        let emptied = (self.archive_status()).filter(|it| it.newest_ms.is_some() && writer.number() == 0);
        // A status that was copied from a peer may be about another URL.
        if lineage.finds_loss(writer.number()) || (emptied.is_some() && lineage.has_claimed()) {
            tracing::error!(
                "the archive has been emptied or replaced, and its recovery points are lost; writing new ones"
            );
            self.damage.fetch_add(1, Ordering::Relaxed);
        } else if emptied.is_some() {
            tracing::warn!("the archive is empty, unlike the one that another host wrote; starting a new one");
        }
        if let Some(status) = emptied {
            self.set_status(ArchiveStatus {
                oldest_ms: None,
                newest_ms: None,
                ..status
            });
        }
        self.check_lineage(config, &writer, lineage).await?;
        let series = Series {
            reader: ARCHIVE_READER,
            // Progress that cannot be read only costs a new base.
            progress: serde_json::from_value(writer.progress().clone()).unwrap_or_default(),
            ..Series::default()
        };
        Ok(Writing {
            writer,
            series,
            aged: Instant::now(),
        })
    }

    /// The outer error is the archive's and spoils `writing`. The inner one is the hosts'.
    async fn write_point(
        self: &Arc<Self>,
        config: &ArchiveConfig,
        Writing { writer, series, aged }: &mut Writing,
        upkeep: &mut Upkeep,
    ) -> Result<Result<(), String>, ArchiveError> {
        writer.pass_time(std::mem::replace(aged, Instant::now()).elapsed());
        if writer.is_broken() {
            series.progress = Progress::default();
        }
        // A damaged grain without replicas has no image. The last base still has it, and stays until it is restored.
        let can_image = self.store.has_replicas() || self.store.local().damage().count() == 0;
        let base_age = writer.newest_base().map(|(_, age)| age);
        if !can_image && writer.continues_base() {
            series.progress.base = None;
        }
        let wants_base = can_image && base_age.is_some_and(|age| age >= config.image_interval);
        let batch = match self.collect_point(series, wants_base, &writer.modules()).await {
            Ok(batch) => batch,
            Err(why) => return Ok(Err(why)),
        };
        let ends_base = batch.ends_base;
        if batch.follows_gap && !writer.windows().is_empty() {
            tracing::warn!(
                "the archive has a gap, because hosts crashed, were replaced or founded a cluster, or their buffers overflowed; writing images"
            );
        }
        writer.append(batch).await?;
        let unreadable = match writer.compact() {
            Ok(()) => None,
            Err(damage @ ArchiveError::Damaged(_)) => Some(damage),
            // Not compacting makes reads slower, but must not stop the archive.
            Err(error) => {
                tracing::warn!(%error, "cannot compact the archive");
                None
            }
        };
        writer.retain_for(config.retention);
        let progress = serde_json::to_value(&series.progress).expect("progress is JSON");
        let unclaimed =
            |error| ArchiveError::Store(format!("cannot write archive-writer in the data directory: {error}"));
        upkeep.lineage.claim(writer.number()).map_err(unclaimed)?;
        let owner = Owner {
            next_within_ms: u64::try_from(upkeep.interval.as_millis()).ok(),
            ..self.archive_owner(&upkeep.lineage)
        };
        writer.publish(Some(owner), progress).await?;
        upkeep.damage.take_if(|_| ends_base);
        if let Some(damage) = upkeep.checks.run(writer, config.retention).await.or(unreadable) {
            tracing::error!(%damage, "recovery points are lost: check the bucket's lifecycle rules, and who else can write to it");
            self.damage.fetch_add(1, Ordering::Relaxed);
            upkeep.damage = writer.is_broken().then(|| format!("{damage}; writing new images"));
            return Ok(Err(damage.to_string()));
        }
        Ok(Ok(()))
    }

    fn archive_owner(&self, lineage: &Lineage) -> Owner {
        let config = self.host.cluster().and_then(|cluster| cluster.config());
        Owner {
            cluster: config.map(|config| config.cluster.to_string()),
            host: self.host.id,
            session: Some(lineage.session),
            next_within_ms: None,
        }
    }
}

impl Archiver {
    /// Archives the commits since the last point, and ends.
    #[boxed]
    pub async fn finish(self) {
        let _ = self.stop.send(());
        let _ = self.ended.await;
    }
}
