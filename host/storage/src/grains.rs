//! Puts a grain's state together from its image and its commits in the log, for activations and checkpoints.
//!
//! A checkpoint may run at the same time. An order keeps the view whole: the index is read first, the snapshot store
//! second. A checkpoint drops commits from the index only after the store has their image. So the store's image is at
//! least as new as the first indexed commit needs. Commits that the image covers are skipped unread. If a segment or an
//! image file was freed in between, there is a newer image, and all is read again.
//!
//! An activation reads its own grain's records. A checkpoint reads those of many grains at once ([`Sources::gather`]).
//! A hot grain's records lie between all others', and each would cost a system call.

use std::borrow::Cow;
use std::ops::Bound;

use granary_core::commit::{Commit, CommitChange, Delta};
use granary_core::id::{GrainName, Lsn, Seq};
use granary_core::system::SystemState;

use super::damage::Damage;
use super::heads::value::{BeforeImage, HeadValue, ImagePlace};
use super::heads::{Heads, Table, grain_in_key, grain_key};
use super::images::ImageFiles;
use super::images::compression::PackedImage;
use super::index::{Entry, Index};
use super::log::{CommitLog, Records};
use super::{Before, StorageError, Stored, StoredHead};

/// Each new try means that a checkpoint of this very grain was finished meanwhile.
const TRIES: usize = 100;
/// The bytes of records after which no other grain's are gathered: bounds a checkpoint's memory.
const GATHER_BYTES: u64 = 16 << 20;
/// A longer record is not gathered. It needs a read of its own anyway, and would stay in memory beside its decoded copy
/// until all gathered grains are written.
const GATHER_RECORD_BYTES: u32 = 256 << 10;

const LOST: &str = "its image failed verification earlier, and was moved to the directory `quarantine`";

/// The places where parts of a grain's state are.
#[derive(Clone, Copy)]
pub(crate) struct Sources<'a> {
    pub(crate) log: &'a CommitLog,
    pub(crate) index: &'a Index,
    pub(crate) heads: &'a dyn Heads,
    pub(crate) images: &'a ImageFiles,
    pub(crate) damage: &'a Damage,
}

/// A grain's state, and its value in the snapshot store.
pub(crate) struct Assembled {
    /// `None` when the grain never committed, or nothing is left of it.
    pub(crate) stored: Option<Stored>,
    /// The state from before the last change of memory, if that commit is in the log and upgraded the grain.
    before: Option<Before>,
    /// Whether no commit in the log has changed the memory, so that a pre-upgrade image in `old_value` still counts.
    pub(crate) has_image_memory: bool,
    pub(crate) old_value: Option<HeadValue>,
    /// The place of the last indexed commit in the state; 0 when none is.
    pub(crate) upto: Lsn,
}

impl Sources<'_> {
    /// Returns false only for a grain that is stored nowhere. The index is asked first, as in every read.
    pub(crate) fn may_have(&self, grain: &GrainName) -> bool {
        self.index.has(grain) || self.heads.may_have(&grain_key(Table::Grain, grain))
    }

    /// A grain's state with all commits up to `upto`.
    pub(crate) fn assemble(&self, grain: &GrainName, upto: Lsn) -> Result<Assembled, StorageError> {
        self.assemble_of(&Records::default(), grain, upto)
    }

    /// A grain's state with all commits. Records whether it could be read.
    pub(crate) fn load(&self, grain: &GrainName) -> Result<Option<Stored>, StorageError> {
        let mut loaded = self.assemble(grain, Lsn(u64::MAX));
        if matches!(loaded, Err(StorageError::Corrupt(_))) {
            // A restore or a repair may overtake the read. Only a second read pays for noticing that.
            let record = || self.heads.value(&grain_key(Table::Grain, grain)).ok().flatten();
            let last = self.index.entries(grain).last().map_or(Lsn(0), |it| it.position.lsn);
            let before = record();
            loaded = self.assemble(grain, Lsn(u64::MAX));
            if let Err(StorageError::Corrupt(cause)) = &loaded
                && record() == before
            {
                self.record_damage(grain, cause, last);
            }
        }
        let stored = loaded?.stored;
        self.damage.clear_grain(grain);
        Ok(stored)
    }

    /// Records that a grain's state with the commits up to `upto` cannot be read, unless a later one has replaced it.
    pub(crate) fn record_damage(&self, grain: &GrainName, cause: &str, upto: Lsn) {
        let replaces = |entry: &Entry| entry.position.lsn > upto && (entry.whole || entry.deletes);
        self.damage
            .add_grain(grain, cause, || self.index.entries(grain).iter().any(replaces));
    }

    /// The hash that a commit in the log names as its predecessor's; `None` if its segment was freed.
    pub(crate) fn prev_hash(&self, grain: &GrainName, entry: &Entry) -> Result<Option<[u8; 16]>, StorageError> {
        let records = self.log.read(&[entry.position])?;
        let body = records.as_ref().and_then(|records| records.at(entry.position.lsn));
        body.map(|(body, _)| Ok(decode(grain, entry, body)?.prev_hash))
            .transpose()
    }

    /// [`assemble`](Self::assemble) with gathered records; missing ones are read.
    pub(crate) fn assemble_of(
        &self,
        gathered: &Records,
        grain: &GrainName,
        upto: Lsn,
    ) -> Result<Assembled, StorageError> {
        for _ in 0..TRIES {
            if let Some(assembled) = self.try_assemble(gathered, grain, upto)? {
                return Ok(assembled);
            }
        }
        Err(missing_parts(grain))
    }

    /// Reads the commits up to `upto` of the first of `grains`, within `GATHER_BYTES`, and returns of how many. Calls
    /// `give_way` now and then.
    pub(crate) fn gather(
        &self,
        grains: &[&GrainName],
        upto: Lsn,
        mut give_way: impl FnMut(),
    ) -> Result<(Records, usize), StorageError> {
        let (mut positions, mut bytes, mut count) = (Vec::new(), 0, 0);
        for grain in grains {
            if bytes >= GATHER_BYTES {
                break;
            }
            give_way();
            let entries = self.entries(grain, upto);
            let needed = entries[last_deletion(&entries).unwrap_or(0)..].iter();
            let short = needed.filter(|entry| entry.position.len <= GATHER_RECORD_BYTES);
            positions.extend(short.map(|entry| {
                bytes += u64::from(entry.position.len);
                entry.position
            }));
            count += 1;
        }
        positions.sort_unstable_by_key(|position| position.lsn);
        match self.log.read_giving_way(&positions, give_way) {
            Ok(records) => Ok((records.unwrap_or_default(), count)),
            // Reading each grain by itself shows which is damaged.
            Err(StorageError::Corrupt(_)) => Ok((Records::default(), count)),
            Err(error) => Err(error),
        }
    }

    fn entries(&self, grain: &GrainName, upto: Lsn) -> Vec<Entry> {
        let mut entries = self.index.entries(grain);
        entries.truncate(entries.partition_point(|entry| entry.position.lsn <= upto));
        entries
    }

    /// `None` when a part was freed during the read.
    fn try_assemble(
        &self,
        gathered: &Records,
        grain: &GrainName,
        upto: Lsn,
    ) -> Result<Option<Assembled>, StorageError> {
        let entries = self.entries(grain, upto);
        let old_value = self.head_value(grain)?;
        // A copy of a whole state, and what follows it, needs no image: the stored one may be of a history that was
        // given up.
        let copy = entries.iter().rposition(|entry| entry.whole);
        let image_seq = match copy {
            Some(_) => Seq(0),
            None => old_value.as_ref().map_or(Seq(0), |value| value.head.seq),
        };
        let last_lsn = entries
            .last()
            .filter(|last| last.seq >= image_seq)
            .map(|last| last.position.lsn);
        let covered = entries.partition_point(|entry| entry.seq <= image_seq);
        let fresh = &entries[copy.unwrap_or(covered)..];
        if copy.is_none() && fresh.first().is_some_and(|first| first.seq != image_seq.next()) {
            return Err(StorageError::Corrupt(format!(
                "commits of {grain} are missing: its image is at commit {}, but the log continues at commit {}",
                image_seq.0, fresh[0].seq.0
            )));
        }
        // Nothing before a deletion matters but for the numbering.
        let deletion = last_deletion(fresh);
        let (mut stored, mut before, mut has_image_memory) = (None, None, true);
        if deletion.is_none()
            && copy.is_none()
            && let Some(value) = &old_value
        {
            match self.image(grain, value)? {
                Some(image) => stored = Some(image),
                None => return Ok(None),
            }
        }
        let needed = &fresh[deletion.unwrap_or(0)..];
        let missing = needed.iter().map(|entry| entry.position);
        let missing: Vec<_> = missing.filter(|position| gathered.at(position.lsn).is_none()).collect();
        let Some(read) = self.log.read(&missing)? else {
            return Ok(None);
        };
        for entry in needed {
            let lsn = entry.position.lsn;
            let (body, hash) = gathered
                .at(lsn)
                .or_else(|| read.at(lsn))
                .expect("all that was missing is read");
            let commit = decode(grain, entry, body)?;
            if deletion.is_none() && !entry.whole {
                check_chain(&commit, stored.as_ref())?;
            }
            let changes_memory = commit.change != CommitChange::SystemOnly;
            let upgraded = apply(&mut stored, commit, hash);
            if changes_memory {
                (before, has_image_memory) = (upgraded, false);
            }
        }
        stored.take_if(|stored| stored.head.is_nothing());
        if let Some(stored) = &mut stored {
            stored.lsn = last_lsn.unwrap_or(Lsn(0));
        }
        Ok(Some(Assembled {
            stored,
            before,
            has_image_memory,
            old_value,
            upto: entries.last().map_or(Lsn(0), |last| last.position.lsn),
        }))
    }

    /// A grain's last commit, see [`Storage::head`](super::Storage::head).
    pub(crate) fn head(&self, grain: &GrainName) -> Result<Option<StoredHead>, StorageError> {
        let indexed = match self.index.head(grain) {
            Some((head, true)) => return Ok(Some(head).filter(|head| !head.head.is_nothing())),
            other => other.map(|(head, _)| head),
        };
        let value = self.head_value(grain)?;
        let stored = value.map(|value| value.stored_head());
        // The index may hold commits that an image covers already, so the higher number is the newer one.
        Ok(indexed.into_iter().chain(stored).max_by_key(|known| known.head.seq))
    }

    /// Visits all grains, see [`Storage::each`](super::Storage::each).
    pub(crate) fn each(&self, visit: &mut dyn FnMut(GrainName, StoredHead)) -> Result<(), StorageError> {
        let prefix = Table::Grain.prefix();
        let mut damaged = None;
        self.heads.scan(Bound::Included(&[prefix]), &mut |key, value| {
            if key.first() != Some(&prefix) {
                return false;
            }
            match (grain_in_key(key), HeadValue::decode(value)) {
                (Some(grain), Ok(value)) => {
                    if value.is_lost() {
                        self.record_damage(&grain, LOST, Lsn(0));
                    }
                    // Indexed grains come later, with their newest commits.
                    if self.index.head(&grain).is_none() {
                        visit(grain, value.stored_head());
                    }
                }
                _ => damaged = Some("invalid grain record in the snapshot store".to_owned()),
            }
            damaged.is_none()
        })?;
        if let Some(what) = damaged {
            return Err(StorageError::Corrupt(what));
        }
        for grain in self.index.names() {
            if let Some(found) = self.head(&grain)? {
                visit(grain, found);
            }
        }
        Ok(())
    }

    /// The state from before an upgrade, see [`Storage::load_before`](super::Storage::load_before).
    pub(crate) fn load_before(&self, grain: &GrainName) -> Result<Option<Before>, StorageError> {
        for _ in 0..TRIES {
            if let Some(before) = self.take_before(grain, &mut self.assemble(grain, Lsn(u64::MAX))?)? {
                return Ok(before);
            }
        }
        Err(missing_parts(grain))
    }

    /// An assembled grain's state from before an upgrade, if it has one. The outer `None` means that its image's file
    /// is gone.
    pub(crate) fn take_before(
        &self,
        grain: &GrainName,
        assembled: &mut Assembled,
    ) -> Result<Option<Option<Before>>, StorageError> {
        let value = assembled.old_value.as_ref().filter(|_| assembled.has_image_memory);
        match value.and_then(|value| value.before.as_ref()) {
            Some(image) => Ok(self.before(grain, image)?.map(Some)),
            None => Ok(Some(assembled.before.take())),
        }
    }

    /// The state from before an upgrade in the snapshot store; `None` when the image's file is gone.
    fn before(&self, grain: &GrainName, image: &BeforeImage) -> Result<Option<Before>, StorageError> {
        let Some(packed) = self.packed(&image.place)? else {
            return Ok(None);
        };
        let (delta, _) = unpacked(grain, &packed)?;
        Ok(Some(Before {
            module: image.module,
            revision: image.revision,
            parts: vec![delta],
        }))
    }

    /// A grain's value in the snapshot store.
    pub(crate) fn head_value(&self, grain: &GrainName) -> Result<Option<HeadValue>, StorageError> {
        let Some(bytes) = self.heads.value(&grain_key(Table::Grain, grain))? else {
            return Ok(None);
        };
        let value = HeadValue::decode(&bytes);
        value.map(Some).map_err(|error| {
            StorageError::Corrupt(format!("invalid record for {grain} in the snapshot store: {error}"))
        })
    }

    /// A grain's state in the snapshot store; `None` when the image's file is gone.
    fn image(&self, grain: &GrainName, value: &HeadValue) -> Result<Option<Stored>, StorageError> {
        let mut stored = Stored {
            head: value.head.clone(),
            deleted: value.image.is_none(),
            parts: Vec::new(),
            system: SystemState::default(),
            lsn: Lsn(0),
        };
        let Some(place) = &value.image else {
            return Ok(Some(stored));
        };
        if value.is_lost() {
            return Err(StorageError::Corrupt(LOST.to_owned()));
        }
        let Some(packed) = self.packed(place)? else {
            return Ok(None);
        };
        let (delta, system) = unpacked(grain, &packed)?;
        stored.parts.push(delta);
        stored.system = system;
        Ok(Some(stored))
    }

    /// The image at a place; `None` when the file is gone.
    fn packed<'p>(&self, place: &'p ImagePlace) -> Result<Option<Cow<'p, PackedImage>>, StorageError> {
        match place {
            ImagePlace::Inline(packed) => Ok(Some(Cow::Borrowed(packed))),
            ImagePlace::File(place) => Ok(self.images.read(place)?.map(Cow::Owned)),
        }
    }
}

fn last_deletion(entries: &[Entry]) -> Option<usize> {
    entries.iter().rposition(|entry| entry.deletes)
}

fn unpacked(grain: &GrainName, packed: &PackedImage) -> Result<(Delta, SystemState), StorageError> {
    let unpacked = packed.unpack();
    unpacked.map_err(|error| StorageError::Corrupt(format!("invalid image of {grain}: {error}")))
}

fn missing_parts(grain: &GrainName) -> StorageError {
    StorageError::Corrupt(format!("an image or commit of {grain} is missing"))
}

/// Decodes a commit and checks that it is the indexed one.
fn decode(grain: &GrainName, entry: &Entry, body: &[u8]) -> Result<Commit, StorageError> {
    let seq = entry.seq.0;
    let commit = Commit::decode(body);
    let commit =
        commit.map_err(|error| StorageError::Corrupt(format!("cannot decode commit {seq} of {grain}: {error}")))?;
    if commit.grain != *grain || commit.seq != entry.seq {
        return Err(StorageError::Corrupt(format!(
            "expected commit {seq} of {grain}, found commit {} of {}",
            commit.seq.0, commit.grain
        )));
    }
    Ok(commit)
}

/// Checks that `commit` was made on top of `before`.
fn check_chain(commit: &Commit, before: Option<&Stored>) -> Result<(), StorageError> {
    let hash = before.map_or([0; 16], |stored| stored.head.hash);
    if commit.prev_hash == hash {
        return Ok(());
    }
    Err(StorageError::Corrupt(format!(
        "commit {} of {} does not match the hash of the previous commit",
        commit.seq.0, commit.grain
    )))
}

/// Applies one more commit. Returns the state from before when the commit upgraded the grain.
pub(crate) fn apply(stored: &mut Option<Stored>, commit: Commit, hash: [u8; 16]) -> Option<Before> {
    let head = commit.head(hash);
    let next = stored.get_or_insert_with(|| Stored {
        head: head.clone(),
        deleted: false,
        parts: Vec::new(),
        system: SystemState::default(),
        lsn: Lsn(0),
    });
    let existed = next.exists();
    next.deleted = commit.change.deletes();
    let mut before = None;
    match commit.change {
        CommitChange::SystemOnly => {}
        CommitChange::Delete => {
            next.parts.clear();
            next.system = SystemState::default();
        }
        CommitChange::Whole { state, .. } => {
            next.parts = state.into_iter().collect();
            next.system = SystemState::default();
        }
        CommitChange::Delta(vacancy) if vacancy.is_vacancy() => {
            next.parts = vec![vacancy];
        }
        CommitChange::Delta(delta) => {
            if next.is_vacant() {
                next.parts.clear();
            }
            // A memory is only ever patched under the module that wrote it: another one starts from its own base image.
            if next.head.module != head.module {
                let parts = std::mem::take(&mut next.parts);
                before = existed.then_some(Before {
                    module: next.head.module,
                    revision: next.head.revision,
                    parts,
                });
            }
            if next.parts.last().is_some_and(|last| delta.discards(last)) {
                next.parts.clear();
            }
            next.parts.push(delta);
        }
    }
    if !next.deleted {
        next.system.apply(commit.system);
    }
    next.head = head;
    before
}

/// All deltas as one.
pub(crate) fn merged(parts: &[Delta]) -> Cow<'_, Delta> {
    match parts {
        [only] => Cow::Borrowed(only),
        parts => Cow::Owned(Delta::merge(parts).unwrap_or_default()),
    }
}
