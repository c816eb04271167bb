//! Reads a whole archive back.

use std::collections::BTreeSet;

use granary_base::boxed;
use granary_core::commit::Commit;
use serde::Serialize;

use crate::manifest::Manifest;
use crate::replay::Replay;
use crate::run::{Cursor, Index, Run, decode_block};
use crate::{Archive, ArchiveError, Batch, Catalog, Window, seal};

/// What [`Archive::verify`] has read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Verified {
    /// The periods that can be restored.
    pub windows: Vec<Window>,
    /// The number of objects.
    pub objects: u64,
    /// The stored bytes of all runs.
    pub bytes: u64,
    /// The number of commits and images.
    pub commits: u64,
    /// The number of grains at the newest recovery point.
    pub grains: u64,
}

/// What [`Archive::read_back`] has read so far.
#[derive(Clone, Debug, Default)]
pub struct ReadBack {
    base: Option<u64>,
    runs: BTreeSet<String>,
}

impl Archive {
    /// Checks every object, and rebuilds every grain at the last point of each base. Reports the bytes of runs that it
    /// has checked, and their total.
    pub async fn verify(&self, mut progress: impl FnMut(u64, u64)) -> Result<Verified, ArchiveError> {
        self.recovery_point(None).await?;
        let total = self.manifest.runs().map(|run| run.bytes).sum();
        let mut verified = Verified {
            windows: self.windows(),
            objects: self.manifest.objects().len() as u64,
            ..Verified::default()
        };
        let shared: BTreeSet<_> = self
            .manifest
            .segments
            .iter()
            .flat_map(|segment| &segment.objects)
            .collect();
        for name in shared {
            self.object(name).await?;
        }
        for run in self.manifest.runs() {
            verified.commits += self
                .verify_run(run, |done| progress(verified.bytes + done, total))
                .await?;
            verified.bytes += run.bytes;
        }
        let points = self.recovery_points().await?;
        for point in points.chunk_by(|a, b| a.base == b.base).filter_map(<[_]>::last) {
            let catalog = self.catalog(point).await?;
            let mut grains = self.grains(point, None).await?;
            verified.grains = 0;
            while let Some(rebuilt) = grains.next().await? {
                catalog.check(&rebuilt)?;
                verified.grains += u64::from(rebuilt.stored.exists());
            }
        }
        Ok(verified)
    }

    /// Returns the number of the run's commits.
    async fn verify_run(&self, run: &Run, mut progress: impl FnMut(u64)) -> Result<u64, ArchiveError> {
        let (index, mut commits) = (self.index(run).await?, 0);
        let mut cursor = Cursor::new(&self.bucket, run, index.clone(), 0..index.block_count());
        while let Some((summary, record)) = cursor.next_if(|_| true).await? {
            let decoded = Commit::decode(record.entry.commit.as_bytes());
            decoded.map_err(|error| ArchiveError::damaged(summary.grain, error))?;
            commits += 1;
            progress(cursor.done_bytes);
            // The writer may share this thread.
            tokio::task::coop::consume_budget().await;
        }
        Ok(commits)
    }

    /// Reads what the newest point needs and `read` does not have: everything for a new base, and otherwise the runs that
    /// were written since. An error comes with a point of the segment at fault.
    #[boxed]
    pub async fn read_back(&self, read: &ReadBack) -> Result<ReadBack, (u64, ArchiveError)> {
        let segments = &self.manifest.segments;
        let Some(first) = segments.iter().rposition(|segment| segment.sound_base().is_some()) else {
            return Ok(ReadBack::default());
        };
        let base = segments[first].base.map_or(0, |(number, _)| number);
        let runs = segments[first..]
            .iter()
            .filter(|it| !it.is_broken)
            .flat_map(|it| &it.runs);
        if read.base != Some(base) {
            self.verify_newest().await.map_err(|error| (base, error))?;
        } else {
            for run in runs.clone().filter(|run| !read.runs.contains(&run.id)) {
                self.verify_run(run, drop)
                    .await
                    .map_err(|error| (run.first_point, error))?;
            }
        }
        Ok(ReadBack {
            base: Some(base),
            runs: runs.map(|run| run.id.clone()).collect(),
        })
    }

    /// Reads all that a restore of the newest point would.
    async fn verify_newest(&self) -> Result<(), ArchiveError> {
        let point = self.recovery_point(None).await?;
        let catalog = self.catalog(&point).await?;
        for module in catalog
            .revisions
            .iter()
            .map(|record| record.module)
            .collect::<BTreeSet<_>>()
        {
            self.module(&module).await?;
        }
        let mut grains = self.grains(&point, None).await?;
        while let Some(rebuilt) = grains.next().await? {
            catalog.check(&rebuilt)?;
            // The writer shares this thread.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

impl Catalog {
    /// Fails unless the catalog has the module whose memory a grain holds.
    pub(crate) fn check(&self, rebuilt: &crate::Rebuilt) -> Result<(), ArchiveError> {
        let module = rebuilt.stored.head.module;
        match rebuilt.stored.exists() && self.revisions.iter().all(|record| record.module != module) {
            true => Err(ArchiveError::damaged(
                &rebuilt.grain,
                format!("its module {module} is missing"),
            )),
            false => Ok(()),
        }
    }
}

/// Reads any bytes as each of the archive's encodings, behind their checksums. Panics if an invariant fails.
pub fn fuzz_archive(bytes: &[u8]) {
    for key in [None, Some(crate::Key::new([7; 32]))] {
        let _ = seal::unseal(key.as_ref(), "fuzz", bytes);
        let opened = seal::unseal(key.as_ref(), "fuzz", &seal::seal(key.as_ref(), "fuzz", bytes));
        assert_eq!(opened.ok().as_deref(), Some(bytes));
    }
    let _ = (
        seal::decompress(bytes),
        crate::credentials::parse(&String::from_utf8_lossy(bytes), "default"),
        Batch::decode(bytes),
        postcard::from_bytes::<Catalog>(bytes),
    );
    if let Ok(mut manifest) = serde_json::from_slice::<Manifest>(bytes) {
        let segment = manifest.segment_of(manifest.number);
        let base = segment.and_then(|at| manifest.base_before(at, manifest.number));
        base.map(|base| manifest.runs_between(base, manifest.number));
        let had_point = !manifest.windows().is_empty();
        manifest.retain_for(0);
        assert_eq!(
            !manifest.windows().is_empty(),
            had_point,
            "retention keeps the newest base"
        );
    }
    let index = postcard::from_bytes::<Index>(bytes).unwrap_or_default();
    let records = decode_block(bytes).unwrap_or_default();
    let Some((first, _)) = records.front() else { return };
    assert!(index.blocks_of(&first.grain, u64::MAX).end <= index.block_count());
    let mut replay = Replay::default();
    if records
        .iter()
        .all(|(_, record)| replay.apply(&first.grain, record).is_ok())
    {
        let _ = replay.finish(first.grain.clone());
    }
}
