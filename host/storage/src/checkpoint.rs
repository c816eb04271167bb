//! Moves grains' states from the log into the snapshot store, so that the log can be freed.
//!
//! A round takes the oldest segments of the log and every grain whose oldest commit is in one of them. Each grain gets
//! *one* new image: the old one merged with all durable commits, those in newer segments too. Then come, in this order:
//! sync of the image files, heads into the snapshot store, its flush. Only then does the round drop the commits from
//! the index and free the segments. A crash in between leaves commits in the log that an image already covers; readers
//! skip them by their numbers.
//!
//! Rounds start when the log is a third full or holds commits of very many grains, and at close. A grain with so many
//! commits that its activation would be slow starts one, too. So does a pause in commits while many grains are in the
//! log: the next callers, or the next start, would pay for them. Rounds never touch activations or memories.
//!
//! **Not here:** when a round starts (`schedule`), what becomes of damaged grains (`damaged`).

mod damaged;
mod pace;
mod schedule;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

use granary_core::id::{GrainName, Lsn};
use granary_core::system::SystemState;

use self::pace::{LogExtent, Pace};
use self::schedule::Wanted;
use super::config::StorageConfig;
use super::fatal::Fatal;
use super::files::Files;
use super::folder::space::Room;
use super::grains::{Sources, merged};
use super::heads::value::{BeforeImage, HeadValue, ImagePlace, ImageRef};
use super::heads::{HeadChange, Heads, Table, grain_in_key, grain_key};
use super::images::ImageFiles;
use super::images::compression::PackedImage;
use super::images::rollback::RollbackImages;
use super::index::Index;
use super::log::{CommitLog, Incarnation, Records};
use super::rows::LocalRows;
use super::{Before, Damage, StorageError, StoredHead};

/// Writes checkpoints. One thread runs it.
pub(crate) struct Checkpointer {
    /// Since when reads of damaged grains have been failing with an I/O error.
    failing_since: Mutex<Option<Instant>>,
    pub(crate) log: Arc<CommitLog>,
    pub(crate) index: Arc<Index>,
    pub(crate) heads: Arc<dyn Heads>,
    pub(crate) images: Arc<ImageFiles>,
    pub(crate) fatal: Fatal,
    pub(crate) disk: Disk,
    /// The log's bytes from which on segments are freed.
    free_from_bytes: u64,
    limit_bytes: u64,
    /// The number of grains in the log from which on segments are freed.
    free_from_grains: u64,
    /// Whether freeing has been asked for.
    is_asked: AtomicBool,
    /// Whether a grain was deleted since space was last reclaimed.
    has_deleted: AtomicBool,
    batch_grains: usize,
    inline_limit: usize,
    rounds: AtomicU64,
    held: RollbackImages,
    wanted: Mutex<Wanted>,
    changed: Condvar,
}

/// The disk that the checkpoints go to.
pub(crate) struct Disk {
    pub(crate) files: Arc<dyn Files>,
    pub(crate) room: Arc<Room>,
    pub(crate) damage: Arc<Damage>,
    pub(crate) rows: LocalRows,
}

/// The changes of a batch.
#[derive(Default)]
struct Chunk {
    /// Changes that hang together: references to image files with the files' counts, heads with their tombstones.
    together: Vec<HeadChange>,
    added: Vec<ImageRef>,
    dropped: Vec<ImageRef>,
    /// The rise in the number of images from before an upgrade.
    held: i64,
    /// The batch's grains, and the last commit that each image covers.
    written: Vec<(GrainName, Lsn)>,
}

impl Checkpointer {
    pub(crate) fn new(
        log: Arc<CommitLog>,
        index: Arc<Index>,
        heads: Arc<dyn Heads>,
        images: Arc<ImageFiles>,
        (disk, fatal): (Disk, Fatal),
        config: &StorageConfig,
    ) -> Result<Checkpointer, StorageError> {
        Ok(Checkpointer {
            failing_since: Mutex::default(),
            held: RollbackImages::read(&*heads)?,
            log,
            index,
            heads,
            images,
            fatal,
            disk,
            // Deletions from before the start may be in the log.
            has_deleted: AtomicBool::new(true),
            // The rest is room for what is appended while a checkpoint runs.
            free_from_bytes: config.log_limit_bytes / 3,
            limit_bytes: config.log_limit_bytes,
            free_from_grains: config.log_grains,
            is_asked: AtomicBool::new(false),
            batch_grains: config.checkpoint_batch_grains,
            inline_limit: config.inline_limit_bytes,
            rounds: AtomicU64::new(0),
            wanted: Mutex::default(),
            changed: Condvar::new(),
        })
    }

    /// Rounds done.
    pub(crate) fn rounds(&self) -> u64 {
        self.rounds.load(Ordering::Relaxed)
    }

    /// Grains whose image from before an upgrade is kept.
    pub(crate) fn held(&self) -> u64 {
        self.held.count()
    }

    /// Writes images of all grains with commits in the log and frees the whole log. Nothing is appended any more.
    pub(crate) fn finish(&self) {
        if !self.log.drain() {
            return;
        }
        self.round_or_die(&self.all_segments(), Vec::new());
    }

    /// Runs a round; false when there can't be another.
    fn round_or_die(&self, segments: &[Incarnation], grains: Vec<GrainName>) -> bool {
        let mut listed: Vec<(GrainName, Incarnation)> = Vec::new();
        for segment in segments {
            if !self.log.settle(*segment) {
                return false;
            }
            let grains = self.index.take_oldest_in(*segment);
            listed.extend(grains.into_iter().map(|grain| (grain, *segment)));
        }
        // In the snapshot store's order, so that neighbours are written together; each grain once.
        let mut all: Vec<_> = listed.iter().map(|(grain, _)| grain).chain(&grains).collect();
        all.sort_unstable();
        all.dedup();
        match self.round(segments, &all, &listed) {
            Ok(stuck) if stuck.is_empty() => {
                *self.failing_since.lock().expect("no panic under this lock") = None;
                true
            }
            Ok(stuck) => {
                let again = listed.iter().filter(|(grain, _)| stuck.contains(&grain));
                again.for_each(|(grain, segment)| self.index.enlist(grain, *segment));
                self.wait_for_space(Vec::new())
            }
            Err(StorageError::Io(error)) if error.kind() == io::ErrorKind::StorageFull => {
                tracing::warn!(%error, "not enough disk space for a checkpoint; will retry");
                listed
                    .iter()
                    .for_each(|(grain, segment)| self.index.enlist(grain, *segment));
                self.wait_for_space(grains)
            }
            Err(error) => {
                (self.fatal)(&format!("checkpoint failed: {error}"));
                false
            }
        }
    }

    /// Returns the grains whose record in the snapshot store cannot be read. Their commits stay in the log, and so do the
    /// segments from the first that has one.
    fn round<'a>(
        &self,
        segments: &[Incarnation],
        grains: &[&'a GrainName],
        listed: &[(GrainName, Incarnation)],
    ) -> Result<Vec<&'a GrainName>, StorageError> {
        let mut stuck = Vec::new();
        // Read once: an image never covers a commit that isn't durable.
        let durable = self.log.durable();
        let mut written = Vec::new();
        let mut chunk = Chunk::default();
        let mut give_way = self.pacing();
        let mut rest = grains;
        while !rest.is_empty() {
            let (gathered, count) = self.sources().gather(rest, durable, &mut give_way)?;
            let (now, later) = rest.split_at(count);
            for grain in now {
                give_way();
                let written_or_lost = match self.write_grain(grain, &gathered, durable, &mut chunk) {
                    Err(StorageError::Corrupt(cause)) => {
                        self.sources().record_damage(grain, &cause, durable);
                        self.write_damaged(grain, segments, &mut chunk)
                    }
                    written => written,
                };
                match written_or_lost {
                    Err(StorageError::Corrupt(what)) => {
                        tracing::error!(%grain, what, "cannot checkpoint a grain; stop the host and run `granary repair`");
                        stuck.push(*grain);
                    }
                    written => written?,
                }
                if chunk.written.len() >= self.batch_grains {
                    written.append(&mut self.apply(std::mem::take(&mut chunk))?);
                }
            }
            rest = later;
        }
        written.append(&mut self.apply(chunk)?);
        self.heads.flush().map_err(unretryable)?;
        for (grain, upto) in &written {
            give_way();
            self.index.drop_upto(grain, *upto);
        }
        if !segments.is_empty() {
            // A start finds the rest of the rows in the log.
            self.disk.rows.persist().map_err(unretryable)?;
        }
        let first_kept = listed.iter().filter(|(grain, _)| stuck.contains(&grain));
        let first_kept = first_kept.map(|(_, segment)| *segment).min();
        segments
            .iter()
            .filter(|segment| first_kept.is_none_or(|kept| **segment < kept))
            .try_for_each(|segment| self.log.free(*segment))
            .map_err(unretryable)?;
        self.images.remove_doomed()?;
        let is_full = self.disk.room.check().is_err();
        self.images.retire_sparse(is_full);
        while let Some(sparse) = self.images.sparse(is_full) {
            self.empty_or_leave(sparse)?;
        }
        self.rounds.fetch_add(1, Ordering::Relaxed);
        Ok(stuck)
    }

    /// Empties an image file. One with a damaged image stays until all its grains have newer images.
    fn empty_or_leave(&self, number: u64) -> Result<(), StorageError> {
        match self.empty_image_file(number) {
            Err(StorageError::Corrupt(what)) => {
                tracing::warn!(what, "cannot compact a damaged image file");
                self.images.leave(number);
                Ok(())
            }
            emptied => emptied,
        }
    }

    /// Returns what a round calls between its steps, with no lock held, to leave the processor to calls.
    fn pacing(&self) -> impl FnMut() {
        let extent = || LogExtent {
            durable: self.log.durable(),
            bytes: self.log.live_bytes(),
            committed_bytes: self.log.committed_bytes(),
        };
        let mut pace = Pace::new(Instant::now(), extent(), self.limit_bytes);
        move || {
            if let Some(pause) = pace.pause(Instant::now(), extent())
                && self.index.grains() <= self.free_from_grains
            {
                std::thread::sleep(pause);
            }
        }
    }

    /// Adds a grain's next image to `chunk`.
    fn write_grain(
        &self,
        grain: &GrainName,
        gathered: &Records,
        durable: Lsn,
        chunk: &mut Chunk,
    ) -> Result<(), StorageError> {
        // Checkpointed in the meantime.
        if self.index.entries(grain).is_empty() {
            return Ok(());
        }
        let mut assembled = self.sources().assemble_of(gathered, grain, durable)?;
        // A rollback can do without this image, so damage to it must not keep the grain's commits in the log.
        let before = match self.sources().take_before(grain, &mut assembled) {
            Err(StorageError::Corrupt(_)) => None,
            before => before?.flatten(),
        };
        let (old, is_unchanged) = (assembled.old_value, assembled.has_image_memory);
        chunk.written.push((grain.clone(), assembled.upto));
        let Some(stored) = assembled.stored else {
            self.remove(grain, old, chunk);
            return Ok(());
        };
        // Whole heads are compared: another history may have used the same number. A copy of the whole state is written
        // even under the same head, because it may replace a damaged image.
        let head = stored.stored_head();
        if is_unchanged && old.as_ref().is_some_and(|old| old.stored_head() == head) {
            return Ok(());
        }
        if !stored.system.replies.is_empty() {
            self.index.note_replies(grain, stored.system.replies.bytes());
        }
        let image = (!stored.deleted).then(|| PackedImage::pack(&merged(&stored.parts), &stored.system));
        self.put_grain(grain, old, (head, image, before), chunk)
    }

    /// Adds a grain's new value to `chunk`. Without an image, that is a tombstone.
    fn put_grain(
        &self,
        grain: &GrainName,
        old: Option<HeadValue>,
        (head, image, before): (StoredHead, Option<PackedImage>, Option<Before>),
        chunk: &mut Chunk,
    ) -> Result<(), StorageError> {
        if image.is_none() {
            chunk
                .together
                .push((grain_key(Table::Tombstone, grain), Some(Vec::new())));
        } else if old.as_ref().is_some_and(|old| old.image.is_none()) {
            chunk.together.push((grain_key(Table::Tombstone, grain), None));
        }
        let key = grain_key(Table::Grain, grain);
        let image = image.map(|packed| self.place(&key, packed, self.inline_limit, chunk));
        let image = image.transpose()?;
        let before = before.map(|before| self.place_before(grain, before, image.as_ref(), chunk));
        let value = HeadValue {
            vacant: head.vacant,
            agenda: head.agenda,
            head: head.head,
            image,
            before: before.transpose()?,
        };
        self.replace(key, old.as_ref(), &value, chunk)
    }

    /// Removes a grain from the snapshot store.
    fn remove(&self, grain: &GrainName, old: Option<HeadValue>, chunk: &mut Chunk) {
        let Some(old) = old else { return };
        chunk.held -= i64::from(old.before.is_some());
        chunk.dropped.extend(old.places().filter_map(ImagePlace::in_file));
        if old.image.is_none() {
            chunk.together.push((grain_key(Table::Tombstone, grain), None));
        }
        chunk.together.push((grain_key(Table::Grain, grain), None));
    }

    /// Puts a grain's new value in the place of its old one.
    fn replace(
        &self,
        key: Vec<u8>,
        old: Option<&HeadValue>,
        new: &HeadValue,
        chunk: &mut Chunk,
    ) -> Result<(), StorageError> {
        let upgraded = |value: Option<&HeadValue>| i64::from(value.is_some_and(|value| value.before.is_some()));
        let held = upgraded(Some(new)) - upgraded(old);
        let is_alone = |value: &HeadValue| match &value.image {
            Some(ImagePlace::Inline(_)) => value.before.is_none(),
            _ => false,
        };
        if is_alone(new) && old.is_none_or(is_alone) {
            return self.heads.put(key, new.encode()).map_err(unretryable);
        }
        chunk.held += held;
        let places = old.into_iter().flat_map(HeadValue::places);
        chunk.dropped.extend(places.filter_map(ImagePlace::in_file));
        chunk.together.push((key, Some(new.encode())));
        Ok(())
    }

    /// Finds a place for an image: in the value up to `inline_limit` bytes, else in an image file.
    fn place(&self, key: &[u8], packed: PackedImage, inline_limit: usize, chunk: &mut Chunk) -> io::Result<ImagePlace> {
        if packed.bytes.len() <= inline_limit {
            return Ok(ImagePlace::Inline(packed));
        }
        let place = self.images.append(key, &packed)?;
        chunk.added.push(place);
        Ok(ImagePlace::File(place))
    }

    /// Finds a place for an image from before an upgrade, beside the newer image.
    fn place_before(
        &self,
        grain: &GrainName,
        before: Before,
        after: Option<&ImagePlace>,
        chunk: &mut Chunk,
    ) -> io::Result<BeforeImage> {
        let taken = match after {
            Some(ImagePlace::Inline(after)) => after.bytes.len(),
            _ => 0,
        };
        let packed = PackedImage::pack(&merged(&before.parts), &SystemState::default());
        let key = grain_key(Table::Before, grain);
        Ok(BeforeImage {
            module: before.module,
            revision: before.revision,
            place: self.place(&key, packed, self.inline_limit - taken, chunk)?,
        })
    }

    /// Puts a batch into the snapshot store and returns its grains.
    fn apply(&self, mut chunk: Chunk) -> Result<Vec<(GrainName, Lsn)>, StorageError> {
        self.images.sync()?;
        chunk
            .together
            .append(&mut self.images.count(&chunk.added, &chunk.dropped));
        chunk.together.extend(self.held.change(chunk.held));
        if !chunk.together.is_empty() {
            self.heads.apply(chunk.together).map_err(unretryable)?;
        }
        Ok(chunk.written)
    }

    /// Moves the live images of an image file to another and removes the file.
    fn empty_image_file(&self, number: u64) -> Result<(), StorageError> {
        let mut chunk = Chunk::default();
        // By grain: two entries of the file may be one grain's.
        let mut values: BTreeMap<GrainName, HeadValue> = BTreeMap::new();
        for (key, place) in self.images.entries(number)? {
            let grain = grain_in_key(&key);
            let grain =
                grain.ok_or_else(|| StorageError::Corrupt("an image file entry has an invalid grain key".into()))?;
            let mut read;
            let value = match values.get_mut(&grain) {
                Some(value) => value,
                None => {
                    let Some(value) = self.sources().head_value(&grain)? else {
                        continue;
                    };
                    read = value;
                    &mut read
                }
            };
            if let Some(found) = value.place_mut(&place) {
                let packed = self.images.read(&place)?;
                let packed = packed.ok_or_else(|| StorageError::Corrupt("a live image file is missing".into()))?;
                // Not into the value: the grain's other image may have taken the room there.
                let moved = self.images.append(&key, &packed)?;
                *found = ImagePlace::File(moved);
                chunk.added.push(moved);
                chunk.dropped.push(place);
                let value = value.clone();
                values.insert(grain, value);
            }
        }
        let changed = values.into_iter();
        let changed = changed.map(|(grain, value)| (grain_key(Table::Grain, &grain), Some(value.encode())));
        chunk.together.extend(changed);
        self.apply(chunk)?;
        self.heads.flush().map_err(unretryable)?;
        self.images.remove_doomed()?;
        if self.images.has_live(number) {
            // A key or a hash there has changed, so the value that refers to the image wasn't found.
            let what = format!("a live image is missing from image file {number}");
            return Err(StorageError::Corrupt(what));
        }
        Ok(())
    }

    fn sources(&self) -> Sources<'_> {
        Sources {
            log: &self.log,
            index: &self.index,
            heads: &*self.heads,
            images: &self.images,
            damage: &self.disk.damage,
        }
    }
}

/// Makes an error final, even one for want of space: the snapshot store and the log's segments are in an unknown state.
fn unretryable(error: StorageError) -> StorageError {
    match error {
        StorageError::Io(error) => StorageError::Io(io::Error::other(error)),
        other => other,
    }
}
