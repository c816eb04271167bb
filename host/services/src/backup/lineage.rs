//! Tells the host that has been writing an archive from a copy of it.
//!
//! Before each manifest, the writer notes its session and the manifest's number in its data directory. A copy of that
//! directory soon finds a manifest in its own name that it knows nothing of, and never writes.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const FILE: &str = "archive-writer";

/// A session, and the highest manifest that it may have written.
type Claim = (u64, u64);

#[derive(Debug)]
pub(super) struct Lineage {
    path: PathBuf,
    /// This process's session.
    pub(super) session: u64,
    /// The claims of earlier processes that may have written the newest manifest.
    earlier: Vec<Claim>,
}

impl Lineage {
    pub(super) fn open(data: &Path) -> Lineage {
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
        } else if !bytes.is_empty() {
            tracing::warn!("ignoring the damaged file {FILE}");
        }
        // Few enough bits for JSON.
        let session = getrandom::u64().expect("the operating system has random bytes") >> 11;
        Lineage { path, session, earlier }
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
        claim.is_some() || session == self.session || self.earlier.is_empty()
    }

    /// Notes durably that this process is about to write the manifest `number`.
    pub(super) fn claim(&self, number: u64) -> io::Result<()> {
        // In place and of one size, so that it needs no new space on a full disk.
        let earlier = self.earlier.first().copied().unwrap_or_default();
        let bytes = [self.session, number, earlier.0, earlier.1].map(u64::to_le_bytes);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_knows_nothing_of_the_manifests_after_it_was_made() {
        let data = tempfile::tempdir().unwrap();
        let original = Lineage::open(data.path());
        original.claim(7).unwrap();
        let mut copy = Lineage::open(data.path());
        assert!(!copy.has_written((original.session, 8)));

        // A restart whose first manifest fails leaves the earlier process's manifest as the newest.
        assert!(copy.has_written((original.session, 7)));
        copy.claim(8).unwrap();
        assert!(Lineage::open(data.path()).has_written((original.session, 7)));
        assert!(Lineage::open(data.path()).has_written((copy.session, 8)));
    }
}
