//! Tells the host that has been writing an archive from a copy of it.
//!
//! Before each manifest, the writer notes its session, the manifest's number and the archive's place in its data
//! directory, which also tells it if manifests vanish while it is down. A copy of that
//! directory soon finds a manifest in its own name that it knows nothing of, and never writes. A host that has never
//! written has no such evidence: it is part of a copied cluster if the archive grows without any of its peers knowing.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use granary_archive::{ArchiveError, Writer};
use granary_base::clock::wall_millis;

use super::tapes::{GetArchiveStatus, STATUS_TIMEOUT};
use super::{ArchiveConfig, BackupService};

const FILE: &str = "archive-writer";
/// A host that takes over waits for the last writer's interval and this margin, to see whether that is still at work.
const QUIET_MARGIN: Duration = Duration::from_secs(1);
/// A peer yields to a returning host before it has interrupted that host's wait so often.
const INTERRUPTIONS: u32 = 3;

/// A session, and the highest manifest that it may have written.
type Claim = (u64, u64);

#[derive(Debug)]
pub(super) struct Lineage {
    path: PathBuf,
    /// This process's session.
    pub(super) session: u64,
    /// The claims of earlier processes that may have written the newest manifest.
    earlier: Vec<Claim>,
    /// The highest manifest that this process may have written.
    number: u64,
    /// A hash of the archive's URL.
    place: u64,
    /// The last manifest that was claimed for this place on this directory. All before it were written.
    last_claimed: u64,
    /// How often in a row another host has written while this one waited to take over, and the newest point before that.
    rival: Option<(u32, u64)>,
}

impl Lineage {
    pub(super) fn open(data: &Path, url: &str) -> Lineage {
        let hash = blake3::hash(url.as_bytes());
        let (place, mut last_claimed) = (u64::from_le_bytes(hash.as_bytes().as_chunks().0[0]), 0);
        let path = data.join(FILE);
        let bytes = std::fs::read(&path).inspect_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read {FILE}");
            }
        });
        let (bytes, mut earlier) = (bytes.unwrap_or_default(), Vec::new());
        if let Some((body, _)) = bytes
            .split_last_chunk()
            .filter(|(body, hash)| blake3::hash(body) == **hash)
        {
            let numbers: Vec<u64> = body.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
            earlier.extend(
                numbers
                    .as_chunks()
                    .0
                    .iter()
                    .map(|[session, number]| (*session, *number)),
            );
            if numbers.get(4) == Some(&place) {
                last_claimed = numbers[1];
            }
        } else if !bytes.is_empty() {
            tracing::warn!("ignoring the damaged file {FILE}");
        }
        // Few enough bits for JSON.
        let session = getrandom::u64().expect("the operating system has random bytes") >> 11;
        Lineage {
            path,
            session,
            earlier,
            number: 0,
            place,
            last_claimed,
            rival: None,
        }
    }

    /// Whether a process on this directory has written the manifest `number` of `session`. Without the file, it may have.
    pub(super) fn has_written(&mut self, (session, number): Claim) -> bool {
        let claim = self
            .earlier
            .iter()
            .copied()
            .find(|claim| claim.0 == session && number <= claim.1);
        if let Some(claim) = claim {
            self.earlier = vec![claim];
        }
        match session == self.session {
            // A snapshot of a running machine has the same session.
            true => number <= self.number,
            false => claim.is_some() || self.earlier.is_empty(),
        }
    }

    /// Whether an archive that ends at the manifest `newest` lacks one that this host has written. Says so only once.
    pub(super) fn finds_loss(&mut self, newest: u64) -> bool {
        newest + 1 < std::mem::take(&mut self.last_claimed)
    }

    /// Whether this process has written to the archive, or tried to.
    pub(super) fn has_claimed(&self) -> bool {
        self.number > 0
    }

    /// Notes durably that this process is about to write the manifest `number`.
    pub(super) fn claim(&mut self, number: u64) -> io::Result<()> {
        (self.number, self.last_claimed) = (self.number.max(number), number);
        // In place and of one size, so that it needs no new space on a full disk.
        let earlier = self.earlier.first().copied().unwrap_or_default();
        let bytes = [self.session, number, earlier.0, earlier.1, self.place].map(u64::to_le_bytes);
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&self.path)?;
        let bytes = bytes.as_flattened();
        file.write_all_at(&[bytes, blake3::hash(bytes).as_bytes()].concat(), 0)?;
        file.sync_data()
    }
}

impl BackupService {
    /// Fails if this host or its whole cluster is a copy of the one that writes the archive.
    pub(super) async fn check_lineage(
        self: &Arc<Self>,
        config: &ArchiveConfig,
        writer: &Writer,
        lineage: &mut Lineage,
    ) -> Result<(), ArchiveError> {
        let url = &config.url;
        if writer
            .last_of(self.host.id)
            .is_some_and(|claim| !lineage.has_written(claim))
        {
            return Err(ArchiveError::Invalid(format!(
                "another process has written to {url} as this host, so this data directory is a copy or an older snapshot: \
                 give --archive a new directory or prefix"
            )));
        }
        let Some(owner) = writer
            .last_writer()
            .filter(|owner| owner.session != Some(lineage.session))
        else {
            return Ok(());
        };
        if let Some((INTERRUPTIONS.., since_ms)) = lineage.rival
            && !self.has_heard_of_points_after(since_ms).await
        {
            return Err(ArchiveError::Invalid(format!(
                "host {} has been writing to {url} unknown to this cluster, which therefore is a copy: give --archive a \
                 new directory or prefix. If that host was only cut off and is gone, restart this one",
                owner.host
            )));
        }
        // A copy that was made a moment ago looks like a restart, until the original writes its next point.
        let quiet = match owner.next_within_ms.map_or(config.interval, Duration::from_millis) {
            Duration::ZERO => return Ok(()),
            interval => interval.saturating_add(QUIET_MARGIN),
        };
        let newest_ms = writer.windows().last().map_or(u64::MAX, |window| window.through_ms);
        tokio::time::sleep(quiet.saturating_sub(Duration::from_millis(wall_millis().saturating_sub(newest_ms)))).await;
        let checked = writer.check().await;
        match &checked {
            // A host of an earlier release forgets its points when it yields.
            Err(ArchiveError::Superseded) if owner.session.is_some() && newest_ms < u64::MAX && self.has_majority() => {
                lineage.rival.get_or_insert((0, newest_ms)).0 += 1;
            }
            Ok(()) => lineage.rival = None,
            Err(_) => {}
        }
        checked
    }

    /// A host that is cut off from its cluster hears of no point either.
    fn has_majority(&self) -> bool {
        let Some(config) = self.host.cluster().and_then(|cluster| cluster.config()) else {
            return true;
        };
        let live = self.live_hosts();
        config.voters.iter().filter(|voter| live.contains(voter)).count() >= config.voter_quorum()
    }

    async fn has_heard_of_points_after(self: &Arc<Self>, since_ms: u64) -> bool {
        let peers = self.live_holders().into_iter().filter(|host| *host != self.host.id);
        let responses = self.request_each(peers.map(|host| (host, GetArchiveStatus)), STATUS_TIMEOUT);
        let theirs: Vec<_> = responses.map(|(_, status)| status.ok().flatten()).collect().await;
        let mut statuses = theirs.into_iter().chain([self.archive_status()]).flatten();
        statuses.any(|status| status.newest_ms > Some(since_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_knows_nothing_of_the_manifests_after_it_was_made() {
        let data = tempfile::tempdir().unwrap();
        let mut original = Lineage::open(data.path(), "here");
        original.claim(7).unwrap();
        let mut copy = Lineage::open(data.path(), "here");
        assert!(!copy.has_written((original.session, 8)));
        assert!(!original.has_written((original.session, 8)), "restored with its memory");

        // A restart whose first manifest fails leaves the earlier process's manifest as the newest.
        assert!(copy.has_written((original.session, 7)));
        copy.claim(8).unwrap();
        assert!(Lineage::open(data.path(), "here").has_written((original.session, 7)));
        assert!(Lineage::open(data.path(), "here").has_written((copy.session, 8)));
    }

    #[test]
    fn manifests_are_missed_only_where_they_were_written() {
        let data = tempfile::tempdir().unwrap();
        Lineage::open(data.path(), "here").claim(7).unwrap();
        let finds = |url, newest| Lineage::open(data.path(), url).finds_loss(newest);
        assert!(finds("here", 0) && finds("here", 5));
        assert!(!finds("here", 6), "the claimed manifest may not have been written");
        assert!(!finds("a new prefix", 0));
    }
}
