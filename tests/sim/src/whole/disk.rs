//! A simulated host's three files: the commit log, the journal, and the images that a checkpoint makes out of the log.
//!
//! Each file becomes durable on its own, in the order of its writes. A crash leaves all durable data, and of the rest
//! of each file a front part of any length. A write to the log that is under way can leave a whole sector as noise. Of a
//! checkpoint under way a crash leaves any of the images, and the whole log. A start reads nothing else.
//!
//! A simulated guest keeps its memory in globals, which each commit writes: the last commit has the whole memory.

use std::cell::LazyCell;
use std::collections::{BTreeMap, VecDeque};

use granary_core::commit::{Commit, CommitChange, Delta, Head, NOTHING};
use granary_core::id::{GrainId, GrainName, Lsn, Seq};
use granary_core::system::SystemState;
use granary_protocol::cluster::ClusterRecord;
use granary_protocol::cluster::persistence::Files;
use granary_protocol::configuration::config::ConfigNumber;
use granary_protocol::replication::messages::{Accepted, CommitHash, GrainState};
use granary_protocol::replication::record;

use crate::dice::Dice;

/// Commits in one sector of the log.
const SECTOR_COMMITS: u64 = 8;

/// A grain in storage.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Stored {
    head: Head,
    /// `None` when the grain is deleted.
    pub(super) state: Option<Delta>,
    pub(crate) system: SystemState,
}

/// A file that is synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum File {
    Log,
    Journal,
}

enum Written {
    Record(u64, ClusterRecord),
    Rewrite(LazyRecords),
}

/// Decoded only if the host restarts. A rewrite has records for all 4,096 slots, and most are replaced unread.
type LazyRecords = LazyCell<Vec<ClusterRecord>, Box<dyn FnOnce() -> Vec<ClusterRecord> + Send>>;

/// Images that are being written.
struct Checkpoint {
    upto: u64,
    images: Vec<(GrainName, Option<Stored>)>,
}

/// A host's simulated files: log, journal and images, synced apart from each other.
#[derive(Default)]
pub(crate) struct Disk {
    /// Commits behind place `freed`.
    log: VecDeque<Commit>,
    freed: u64,
    log_durable: u64,
    log_syncs: Option<u64>,
    journal: Vec<Written>,
    journal_durable: usize,
    journal_syncs: Option<usize>,
    images: BTreeMap<GrainName, Stored>,
    checkpoint: Option<Checkpoint>,
    /// A running host's knowledge of log and images.
    pub(crate) index: BTreeMap<GrainName, Stored>,
    /// The last deletion of each grain that the host has accepted.
    deletions: BTreeMap<GrainId, CommitHash>,
    /// Whether somebody [takes](Disk::take_durable) the commits.
    pub(super) has_reader: bool,
    /// Those that it has not taken yet, with their places.
    unread: VecDeque<(u64, Commit)>,
    /// The last configuration for which a replica was sealed.
    pub(crate) last_seal: ConfigNumber,
    /// Notes for coverage and history, since the last look.
    pub(super) noted: Vec<Noted>,
    /// A broken rule, for a mutation: an image is taken for another one of the same number.
    pub(super) compares_numbers: bool,
    /// A broken rule, for a mutation: a write to the log begins in the sector in which the previous one ended.
    pub(super) shares_sectors: bool,
}

/// An event in the files.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Noted {
    /// A record of this kind was written.
    Record(&'static str),
    /// A deletion that this host had accepted is forgotten; by its hash.
    Forgotten(GrainId, CommitHash),
    /// A broken rule.
    Broken(String),
}

impl Files for Disk {
    fn append(&mut self, commit: &Commit) -> Lsn {
        self.noted.push(Noted::Record(kind_of(commit)));
        if let Err(what) = apply(&mut self.index, commit) {
            self.noted.push(Noted::Broken(what));
        }
        let stored = self.index.get(&commit.grain);
        if let Some(Stored { head, state: None, .. }) = stored {
            self.deletions.insert(commit.grain.id(), head.hash);
        }
        self.log.push_back(commit.clone());
        if self.has_reader {
            self.unread.push_back((self.end(), commit.clone()));
        }
        Lsn(self.end())
    }

    fn journal(&mut self, mark: u64, record: &ClusterRecord) {
        if let ClusterRecord::Replica(_, record) = record {
            self.noted.push(Noted::Record(kind(record)));
            self.note_deletion(record);
            if let record::ReplicaRecord::Seal { n } = record {
                self.last_seal = self.last_seal.max(*n);
            }
        }
        self.journal.push(Written::Record(mark, record.clone()));
    }

    fn rewrite(&mut self, records: granary_protocol::cluster::persistence::Snapshot) {
        self.noted.push(Noted::Record("rewrite"));
        let records = LazyRecords::new(Box::new(|| records.collect()));
        self.journal.push(Written::Rewrite(records));
    }
}

impl Disk {
    /// A disk without grains, whose journal has these records.
    pub(super) fn with_journal(records: &[ClusterRecord]) -> Disk {
        Disk {
            journal: records
                .iter()
                .map(|record| Written::Record(0, record.clone()))
                .collect(),
            journal_durable: records.len(),
            ..Disk::default()
        }
    }

    /// The next commit that has become durable.
    pub(crate) fn take_durable(&mut self) -> Option<Commit> {
        Some(self.unread.pop_front_if(|(place, _)| *place <= self.log_durable)?.1)
    }

    fn note_deletion(&mut self, record: &record::ReplicaRecord) {
        match record {
            record::ReplicaRecord::Accept { grain, proposal, .. } if proposal.deletes => {
                self.deletions.insert(*grain, proposal.hash);
            }
            record::ReplicaRecord::Install {
                grain,
                accepted: Some(accepted),
                ..
            } if accepted.deleted => {
                self.deletions.insert(*grain, accepted.hash);
            }
            record::ReplicaRecord::Forget { grain, .. } => {
                let deletion = self.deletions.remove(grain);
                self.noted.extend(deletion.map(|hash| Noted::Forgotten(*grain, hash)));
            }
            _ => {}
        }
    }

    /// The place of the last commit.
    pub(crate) fn end(&self) -> u64 {
        self.freed + self.log.len() as u64
    }

    /// The place up to which the log is durable.
    pub(crate) fn log_durable(&self) -> Lsn {
        Lsn(self.log_durable)
    }

    /// Begins to sync each file that needs it, and returns these files.
    pub(super) fn begin_sync(&mut self) -> Vec<File> {
        let mut begun = Vec::new();
        if self.log_syncs.is_none() && self.end() > self.log_durable {
            self.log_syncs = Some(self.end());
            begun.push(File::Log);
        }
        if self.journal_syncs.is_none() && self.journal.len() > self.journal_durable {
            self.journal_syncs = Some(self.journal.len());
            begun.push(File::Journal);
        }
        begun
    }

    /// Ends the log's sync, and returns the place up to which the log is durable.
    pub(super) fn synced_log(&mut self) -> Lsn {
        self.log_durable = self.log_syncs.take().unwrap_or(self.log_durable);
        Lsn(self.log_durable)
    }

    /// Ends the journal's sync, and returns the marks of its records.
    pub(super) fn synced_journal(&mut self) -> Vec<u64> {
        let upto = self.journal_syncs.take().unwrap_or(self.journal_durable);
        let synced = &self.journal[self.journal_durable..upto];
        let marks = synced.iter().filter_map(|written| match written {
            Written::Record(mark, _) => Some(*mark),
            Written::Rewrite(_) => None,
        });
        let marks = marks.collect();
        // No crash can bring back what a durable rewrite has replaced.
        let rewrite = synced
            .iter()
            .rposition(|written| matches!(written, Written::Rewrite(_)));
        let replaced = rewrite.map_or(0, |offset| self.journal_durable + offset);
        self.journal.drain(..replaced);
        self.journal_durable = upto - replaced;
        marks
    }

    /// Begins to write images of the log's durable part. False when that isn't needed.
    pub(super) fn begin_checkpoint(&mut self) -> bool {
        if self.checkpoint.is_some() || self.log_durable <= self.freed {
            return false;
        }
        let upto = self.log_durable;
        let durable = self.log.iter().take((upto - self.freed) as usize);
        let mut names: Vec<&GrainName> = durable.map(|commit| &commit.grain).collect();
        names.sort_unstable();
        names.dedup();
        let images = names.into_iter().filter_map(|name| {
            let stored = self.read(name, upto).ok()?;
            let old = self.images.get(name);
            let is_same = match (old, &stored) {
                (Some(old), Some(new)) if self.compares_numbers => {
                    (old.head.seq, old.state.is_none()) == (new.head.seq, new.state.is_none())
                }
                (Some(old), Some(new)) => old == new,
                (None, None) => true,
                _ => false,
            };
            (!is_same).then(|| (name.clone(), stored))
        });
        let images = images.collect();
        self.checkpoint = Some(Checkpoint { upto, images });
        true
    }

    /// Ends a checkpoint: its durable images free the log up to there.
    pub(super) fn end_checkpoint(&mut self) {
        let Some(Checkpoint { upto, images }) = self.checkpoint.take() else {
            return;
        };
        images.into_iter().for_each(|image| put(&mut self.images, image));
        self.log.drain(..(upto - self.freed) as usize);
        self.freed = upto;
    }

    /// Loses data as a crash does.
    pub(super) fn cut(&mut self, dice: &mut Dice) {
        if let Some(Checkpoint { images, .. }) = self.checkpoint.take() {
            for image in images {
                if dice.percent(50) {
                    put(&mut self.images, image);
                }
            }
        }
        let spared = dice.below(self.end() - self.log_durable + 1);
        let mut kept = self.log_durable + spared;
        if self.log_syncs.is_some_and(|written| kept < written) {
            // Noise takes the whole sector of the first commit that is lost.
            let aligned = if self.shares_sectors {
                self.freed
            } else {
                self.log_durable
            };
            kept -= (kept - aligned) % SECTOR_COMMITS;
        }
        self.log.truncate((kept - self.freed) as usize);
        self.unread.retain(|(place, _)| *place <= kept);
        let spared = dice.below((self.journal.len() - self.journal_durable) as u64 + 1);
        self.journal.truncate(self.journal_durable + spared as usize);
        let records = self.records().into_iter();
        // Marks begin anew with each start.
        self.journal = records.map(|record| Written::Record(0, record)).collect();
        (self.log_durable, self.journal_durable) = (self.end(), self.journal.len());
        (self.log_syncs, self.journal_syncs) = (None, None);
        self.index.clear();
    }

    /// Loses durable data for good: the end of the log, or an image. True when there was any.
    pub(super) fn lose_a_part(&mut self, dice: &mut Dice) -> bool {
        let lost = dice.between(1, 40);
        match dice.below(2) {
            0 => {
                let kept = self.log.len().saturating_sub(lost as usize);
                let is_lost = kept < self.log.len();
                self.log.truncate(kept);
                self.log_durable = self.end();
                is_lost
            }
            _ => {
                let names: Vec<&GrainName> = self.images.keys().collect();
                let name = (!names.is_empty()).then(|| names[dice.below(names.len() as u64) as usize].clone());
                name.is_some_and(|name| self.images.remove(&name).is_some())
            }
        }
    }

    /// The journal's records.
    pub(super) fn records(&self) -> Vec<ClusterRecord> {
        let mut records = Vec::new();
        for written in &self.journal {
            match written {
                Written::Record(_, record) => records.push(record.clone()),
                Written::Rewrite(all) => records = all.to_vec(),
            }
        }
        records
    }

    /// Reads images and log at a start.
    pub(super) fn open(&mut self) -> Result<Vec<(GrainName, Accepted)>, String> {
        let mut names: Vec<&GrainName> = self.images.keys().collect();
        names.extend(self.log.iter().map(|commit| &commit.grain));
        names.sort_unstable();
        names.dedup();
        let mut index = BTreeMap::new();
        for name in names {
            if let Some(stored) = self.read(name, u64::MAX)? {
                index.insert(name.clone(), stored);
            }
        }
        self.index = index;
        self.deletions.clear();
        for record in self.records() {
            if let ClusterRecord::Replica(_, record) = record {
                self.note_deletion(&record);
            }
        }
        let deleted = self.index.iter().filter(|(_, stored)| stored.state.is_none());
        self.deletions
            .extend(deleted.map(|(name, stored)| (name.id(), stored.head.hash)));
        // The journal's events were seen when its records were written.
        self.noted.clear();
        let heads = self.index.iter();
        Ok(heads.map(|(name, stored)| (name.clone(), stored.accepted())).collect())
    }

    /// A grain's state, counting all commits given to the log.
    pub(crate) fn state(&self, name: &GrainName) -> Option<GrainState> {
        let stored = self.index.get(name)?;
        let accepted = stored.accepted();
        let body = match &stored.state {
            None => Default::default(),
            Some(state) => {
                let copy = Commit {
                    ballot: stored.head.ballot,
                    seq: stored.head.seq,
                    module: stored.head.module,
                    revision: stored.head.revision,
                    system: stored.system.to_change(),
                    change: CommitChange::Whole {
                        hash: stored.head.hash,
                        state: Some(state.clone()),
                    },
                    ..Commit::absence(name.clone())
                };
                let mut bytes = Vec::new();
                copy.encode(&mut bytes);
                bytes.into()
            }
        };
        Some(GrainState {
            seq: accepted.seq,
            hash: accepted.hash,
            deleted: accepted.deleted,
            body,
        })
    }

    /// Makes a grain from its image and its commits up to a place, as a checkpoint and a start do.
    fn read(&self, name: &GrainName, upto: u64) -> Result<Option<Stored>, String> {
        let count = upto.saturating_sub(self.freed);
        let durable = self.log.iter().take(usize::try_from(count).unwrap_or(usize::MAX));
        let commits: Vec<&Commit> = durable.filter(|commit| commit.grain == *name).collect();
        let mut grains = BTreeMap::new();
        // A copy of a whole state, and the commits after it, need no image.
        let copy = commits
            .iter()
            .rposition(|commit| matches!(commit.change, CommitChange::Whole { .. }));
        let mut covered = Seq(0);
        if let (None, Some(image)) = (copy, self.images.get(name)) {
            covered = image.head.seq;
            grains.insert(name.clone(), image.clone());
        }
        let fresh = commits[copy.unwrap_or(0)..].iter();
        for commit in fresh.filter(|commit| commit.seq > covered || copy.is_some()) {
            apply(&mut grains, commit)?;
        }
        Ok(grains.remove(name))
    }
}

impl Stored {
    fn accepted(&self) -> Accepted {
        Accepted {
            ballot: self.head.ballot,
            seq: self.head.seq,
            hash: self.head.hash,
            deleted: self.state.is_none(),
        }
    }
}

/// The value in a state.
pub(super) fn value(state: &GrainState) -> Option<u128> {
    let commit = Commit::decode(state.body.as_bytes()).ok()?;
    match commit.change {
        CommitChange::Whole { state, .. } => state?.globals.first().copied(),
        _ => None,
    }
}

fn put(images: &mut BTreeMap<GrainName, Stored>, (name, stored): (GrainName, Option<Stored>)) {
    match stored {
        Some(stored) => images.insert(name, stored),
        None => images.remove(&name),
    };
}

/// Applies a commit to its grain; fails when it doesn't follow the one before.
fn apply(grains: &mut BTreeMap<GrainName, Stored>, commit: &Commit) -> Result<(), String> {
    let mut bytes = Vec::new();
    commit.encode(&mut bytes);
    let head = commit.head(Commit::hash(&bytes));
    let last = grains.get(&commit.grain);
    let (seq, hash) = last.map_or((Seq(0), NOTHING), |last| (last.head.seq, last.head.hash));
    let follows = (commit.seq, commit.prev_hash) == (seq.next(), hash);
    if !follows && !matches!(commit.change, CommitChange::Whole { .. }) {
        let (grain, seq) = (&commit.grain, commit.seq.0);
        return Err(format!("storage: commit {seq} of {grain} doesn't follow {last:?}"));
    }
    let last = grains.remove(&commit.grain);
    let (state, mut system) = match (&commit.change, last) {
        (CommitChange::Delta(state), last) => (Some(state.clone()), last.map(|it| it.system).unwrap_or_default()),
        (CommitChange::Whole { state, .. }, _) => (state.clone(), SystemState::default()),
        (CommitChange::Delete, _) => (None, SystemState::default()),
        (CommitChange::SystemOnly, Some(last)) if last.state.is_some() => (last.state, last.system),
        (CommitChange::SystemOnly, _) => return Err(format!("storage: {} has no state to keep", commit.grain)),
    };
    system.apply(commit.system.clone());
    if !head.is_nothing() {
        grains.insert(commit.grain.clone(), Stored { head, state, system });
    }
    Ok(())
}

fn kind_of(commit: &Commit) -> &'static str {
    match &commit.change {
        CommitChange::Delta(_) | CommitChange::SystemOnly => "commit",
        CommitChange::Delete => "deletion",
        CommitChange::Whole { hash, .. } if *hash == NOTHING => "absence",
        CommitChange::Whole { state: None, .. } => "copy of a deletion",
        CommitChange::Whole { .. } => "copy",
    }
}

fn kind(record: &record::ReplicaRecord) -> &'static str {
    match record {
        record::ReplicaRecord::Promise { .. } => "promise",
        record::ReplicaRecord::Accept { .. } => "accept",
        record::ReplicaRecord::Forget { .. } => "forget",
        record::ReplicaRecord::Install { .. } => "install",
        record::ReplicaRecord::Seal { .. } => "seal",
        record::ReplicaRecord::Ready { .. } => "ready",
        record::ReplicaRecord::Discard => "discard",
        record::ReplicaRecord::Provisional { below: Some(_), .. } => "provisional",
        record::ReplicaRecord::Provisional { below: None, .. } => "vouched",
    }
}
