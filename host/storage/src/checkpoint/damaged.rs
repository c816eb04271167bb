//! What the checkpointer does about a grain whose stored state cannot be read.
//!
//! The grain's commits stay in the log for as long as their segments do, because a good replica's state may still make
//! them usable. Then the damaged image and the commits move to the quarantine, and the grain keeps only its head with
//! [`PackedImage::LOST`]. So one grain never pins the log, and it is never mistaken for an older or an absent one.

use std::io;
use std::time::{Duration, Instant};

use granary_base::clock::unix_time;
use granary_core::commit::{Commit, CommitChange};
use granary_core::id::{GrainName, Lsn};
use granary_protocol::replication::body::Body;

use super::{Checkpointer, Chunk, unretryable};
use crate::files::{join, write_atomically};
use crate::grains::merged;
use crate::heads::value::{HeadValue, ImagePlace};
use crate::images::compression::PackedImage;
use crate::index::Entry;
use crate::log::{Incarnation, Records};
use crate::repair::quarantine::QUARANTINE;
use crate::{StorageError, Stored, StoredHead};

const READ_FAULT_LIMIT: Duration = Duration::from_secs(60);

impl Checkpointer {
    /// Gives up a damaged grain's commits if one of them is in the `freed` segments.
    pub(super) fn write_damaged(
        &self,
        grain: &GrainName,
        freed: &[Incarnation],
        chunk: &mut Chunk,
    ) -> Result<(), StorageError> {
        let Some((head, entries)) = self.index.chain(grain) else {
            return Ok(());
        };
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Ok(());
        };
        if !freed.contains(&first.position.incarnation) {
            // The round has taken the grain off the lists of the freed segments only.
            return Ok(());
        }
        self.wait_for(last.position.lsn)?;
        // A restore or a whole copy may have come since the round began, and a read may have failed only once.
        match self.write_grain(grain, &Records::default(), last.position.lsn, chunk) {
            Err(StorageError::Corrupt(cause)) => self.wait_out_read_fault(cause)?,
            written => return written,
        }
        let old = self.sources().head_value(grain)?;
        self.quarantine(grain, old.as_ref(), &entries)?;
        chunk.written.push((grain.clone(), last.position.lsn));
        if head.head.is_nothing() {
            self.remove(grain, old, chunk);
            return Ok(());
        }
        let image = (!head.deleted).then_some(PackedImage::LOST);
        self.put_grain(grain, old, (head, image, None), chunk)
    }

    /// Keeps a grain's image entry and its readable commits in the quarantine.
    fn quarantine(&self, grain: &GrainName, value: Option<&HeadValue>, entries: &[Entry]) -> Result<(), StorageError> {
        let (files, dir) = (&*self.disk.files, join(QUARANTINE, &unix_time().as_secs().to_string()));
        let image = match value.and_then(|value| value.image.as_ref()) {
            Some(ImagePlace::Inline(packed)) => packed.bytes.clone(),
            Some(ImagePlace::File(place)) => self
                .images
                .raw(place)
                .or_else(|error| self.after_failed_read(grain, &error).map(|()| Vec::new()))?,
            None => Vec::new(),
        };
        let mut commits = Vec::new();
        for position in entries.iter().map(|entry| entry.position) {
            let records = match self.log.read(&[position]) {
                Ok(records) => records.unwrap_or_default(),
                Err(error) => self.after_failed_read(grain, &error).map(|()| Records::default())?,
            };
            if let Some((body, _)) = records.at(position.lsn) {
                granary_core::codec::put_bytes(&mut commits, body);
            }
        }
        files.make_dir(&dir)?;
        files.sync_dir(QUARANTINE)?;
        files.sync_dir("")?;
        let name = format!(
            "{}-{}",
            grain.id(),
            entries.first().map_or(0, |entry| entry.position.lsn.0)
        );
        write_atomically(files, &dir, &format!("{name}.image"), &image)?;
        write_atomically(files, &dir, &format!("{name}.commits"), &commits)?;
        tracing::error!(%grain, id = %grain.id(), quarantine = dir, "quarantined a damaged grain's image and commits");
        Ok(())
    }

    /// Keeps a grain whose bytes the disk does not return at all, until that has lasted too long for a passing fault.
    /// The time is shared, so that a bad disk costs one wait and not one for each grain. A complete round resets it.
    fn wait_out_read_fault(&self, cause: String) -> Result<(), StorageError> {
        let mut failing = self.failing_since.lock().expect("no panic under this lock");
        let is_read_fault = cause.contains(&io::Error::from_raw_os_error(libc::EIO).to_string());
        match is_read_fault && failing.get_or_insert_with(Instant::now).elapsed() < READ_FAULT_LIMIT {
            true => Err(StorageError::Corrupt(cause)),
            false => Ok(()),
        }
    }

    fn after_failed_read(&self, grain: &GrainName, error: &dyn std::fmt::Display) -> Result<(), StorageError> {
        self.wait_out_read_fault(error.to_string())?;
        tracing::error!(%grain, %error, "a part of a damaged grain cannot be read, and is missing from the quarantine");
        Ok(())
    }

    /// Makes another replica's state the image of a damaged grain, if it is a state of the history stored here.
    pub(super) fn repair(&self, grain: &GrainName, state: &Body) -> Result<(), StorageError> {
        let commit = Commit::decode(state.as_bytes())
            .ok()
            .filter(|commit| commit.grain == *grain);
        let commit = commit.filter(|commit| matches!(commit.change, CommitChange::Whole { state: Some(_), .. }));
        let mut stored = None;
        // A copy carries the hash of the commit that it copies.
        commit.map(|commit| Stored::apply(&mut stored, commit, [0; 16]));
        let Some(stored) = stored.filter(|_| self.disk.damage.has(grain)) else {
            return Ok(());
        };
        let found = self.sources().head_value(grain).and_then(|old| {
            let place = self.place_in_history(grain, old.as_ref(), stored.stored_head())?;
            Ok(place.map(|place| (old, place)))
        });
        let (old, (head, upto)) = match found {
            Ok(Some(found)) => found,
            // The cluster asks for the state again, and by then this replica or the other has caught up.
            Ok(None) | Err(StorageError::Corrupt(_)) => return Ok(()),
            Err(error) => return Err(error),
        };
        let (image, mut chunk) = (
            PackedImage::pack(&merged(&stored.parts), &stored.system),
            Chunk::default(),
        );
        self.put_grain(grain, old, (head, Some(image), None), &mut chunk)?;
        self.apply(chunk)?;
        self.heads.flush().map_err(unretryable)?;
        self.index.drop_upto(grain, upto);
        self.images.remove_doomed()?;
        // A later commit may be damaged as well. This records the outcome.
        match self.sources().load(grain) {
            Ok(_) | Err(StorageError::Corrupt(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the head to store with an image of the commit `theirs`, and the last place in the log that it covers.
    ///
    /// The last record of a grain tells under which ballot this replica accepted it, so that head must stay as it is.
    fn place_in_history(
        &self,
        grain: &GrainName,
        old: Option<&HeadValue>,
        theirs: StoredHead,
    ) -> Result<Option<(StoredHead, Lsn)>, StorageError> {
        let (last, entries) = match (self.index.chain(grain), old) {
            (Some(chain), _) => chain,
            (None, Some(old)) => (old.stored_head(), Vec::new()),
            (None, None) => return Ok(None),
        };
        let end = entries.last().map_or(Lsn(0), |entry| entry.position.lsn);
        self.wait_for(end)?;
        if last.head.hash == theirs.head.hash {
            return Ok(Some((last, end)));
        }
        let Some(next) = entries.iter().find(|it| !it.whole && it.seq == theirs.head.seq.next()) else {
            return Ok(None);
        };
        // After a crash, the log may hold commits from before the image. Going back to them would be pointless.
        let is_old = old.is_some_and(|old| old.head.seq > theirs.head.seq) && !entries[0].whole;
        let follows = !is_old && self.sources().prev_hash(grain, next)? == Some(theirs.head.hash);
        Ok(follows.then_some((theirs, Lsn(next.position.lsn.0 - 1))))
    }

    /// An image must never cover a commit that is not durable.
    fn wait_for(&self, lsn: Lsn) -> io::Result<()> {
        match self.log.wait_for(lsn) {
            true => Ok(()),
            false => Err(io::Error::other("cannot write the commit log")),
        }
    }
}
