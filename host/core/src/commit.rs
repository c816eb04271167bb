//! The result of a turn: a delta, and the commit that makes it a grain's next state.

use crate::codec::{DecodeError, Reader, put_bytes, put_varint};
use crate::id::{Ballot, GrainName, HostId, ModuleHash, Revision, Seq};
use crate::page::{PatchMerge, Patches};
use crate::system::{Encoding, Header, SystemChange};

/// The changes of an instance: the memory's length, all saved globals, and the changed ranges of its pages.
///
/// A grain's first commit and an image lie over the module's base image, other deltas over the commit before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delta {
    /// The linear memory's length in bytes, a multiple of 64 KiB. No turn shrinks it, see [`Delta::discards`]. 0 in a
    /// [vacancy](Delta::vacancy) only: every turn leaves its result in memory.
    pub memory_len: u64,
    /// All mutable globals in the module's order, as raw bits.
    pub globals: Vec<u128>,
    /// Changed pages.
    pub patches: Patches,
}

impl Delta {
    /// No memory at all: the grain is as if never called, but keeps its replies for repeated calls. The next delta lies
    /// over the module's base image.
    pub fn vacancy() -> Delta {
        Delta::default()
    }

    /// Whether this delta is a [`vacancy`](Self::vacancy).
    pub fn is_vacancy(&self) -> bool {
        self.memory_len == 0
    }

    /// Stands in for a damaged state until the commit that deletes or replaces it. No turn leaves such a state.
    pub fn placeholder() -> Delta {
        Delta {
            memory_len: 64 << 10,
            globals: vec![u128::from_le_bytes(*b"damaged, discard")],
            patches: Patches::new(),
        }
    }

    /// Whether this delta leaves nothing of the memory after `before`, and lies over the base image instead. That is
    /// so if its memory is shorter: a vacancy, or a replacement by a smaller image.
    pub fn discards(&self, before: &Delta) -> bool {
        self.memory_len < before.memory_len
    }

    /// Merges deltas into one that lies over the same state as the first. `None` when there are none.
    pub fn merge<'a>(deltas: impl IntoIterator<Item = &'a Delta>) -> Option<Delta> {
        let mut merge = PatchMerge::new();
        let mut last = None;
        for delta in deltas {
            if last.is_some_and(|last| delta.discards(last)) {
                merge = PatchMerge::new();
            }
            merge.add(&delta.patches);
            last = Some(delta);
        }
        last.map(|delta| Delta {
            memory_len: delta.memory_len,
            globals: delta.globals.clone(),
            patches: merge.patches(),
        })
    }

    /// Appends the stored form.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.memory_len);
        put_varint(out, self.globals.len() as u64);
        for global in &self.globals {
            put_varint(out, *global);
        }
        put_bytes(out, self.patches.as_bytes());
    }

    /// Reads the stored form.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Delta, DecodeError> {
        Delta::decode_with(reader, Patches::from_bytes)
    }

    fn decode_with(reader: &mut Reader<'_>, patches: ReadPatches) -> Result<Delta, DecodeError> {
        let memory_len = reader.varint()?;
        let count: usize = reader.varint()?;
        // No more than bytes are left: a damaged count must not reserve memory.
        let mut globals = Vec::with_capacity(count.min(reader.rest().len()));
        for _ in 0..count {
            globals.push(reader.varint128()?);
        }
        let patches = patches(reader.bytes()?)?;
        Ok(Delta {
            memory_len,
            globals,
            patches,
        })
    }
}

type ReadPatches = fn(&[u8]) -> Result<Patches, DecodeError>;

/// A grain's last commit, without its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The activation that made the commit.
    pub ballot: Ballot,
    /// The commit's number.
    pub seq: Seq,
    /// [`Commit::hash`] of this commit. Names the state, since it covers the hash of the commit before.
    pub hash: [u8; 16],
    /// The module whose memory this is.
    pub module: ModuleHash,
    /// The module's revision of the grain's type.
    pub revision: Revision,
}

/// A commit's effect on its grain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitChange {
    /// The next state is the delta over the state before (over the base image after [`CommitChange::Delete`], or at
    /// first).
    Delta(Delta),
    /// The memory stays as it is, and only [`Commit::system`] applies. The grain must exist. Format 2 only.
    SystemOnly,
    /// The grain is as if it had never been called; its numbering goes on.
    Delete,
    /// A copy of the state after another commit. The copy takes the place of the grain's state here, and its number may
    /// be lower than the last one. Copies go from replica to replica; no turn makes one. The copy's ballot is the one
    /// under which this replica has accepted it.
    Whole {
        /// The hash of the copied commit; zeros when nothing is left of the grain, not even its deletion
        /// ([`Commit::absence`]).
        hash: [u8; 16],
        /// The state, over the module's base image; `None` when the grain is deleted.
        state: Option<Delta>,
    },
}

impl Head {
    /// Whether this is the head of an [absence](Commit::absence): no commit at all.
    pub fn is_nothing(&self) -> bool {
        self.hash == NOTHING
    }
}

impl CommitChange {
    /// Whether the grain has no state after this change.
    pub fn deletes(&self) -> bool {
        matches!(self, CommitChange::Delete | CommitChange::Whole { state: None, .. })
    }

    /// Whether the state after this change is a [vacancy](Delta::vacancy).
    pub fn vacates(&self) -> bool {
        match self {
            CommitChange::Delta(state) | CommitChange::Whole { state: Some(state), .. } => state.is_vacancy(),
            CommitChange::SystemOnly | CommitChange::Delete | CommitChange::Whole { state: None, .. } => false,
        }
    }
}

/// One grain's next state, as the log and the replicas hold it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The changed grain.
    pub grain: GrainName,
    /// The activation that makes the commit.
    pub ballot: Ballot,
    /// The commit's number: one more than the commit before.
    pub seq: Seq,
    /// The hash of the commit before, zeros at first.
    pub prev_hash: [u8; 16],
    /// The module whose memory this is.
    pub module: ModuleHash,
    /// The module's revision of the grain's type.
    pub revision: Revision,
    /// The commit's effect.
    pub change: CommitChange,
    /// Changes to the stored replies and effects; in a [`CommitChange::Whole`], all of them.
    pub system: SystemChange,
}

/// The parts of a commit that storage needs, without its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The changed grain.
    pub grain: GrainName,
    /// The commit's number.
    pub seq: Seq,
    /// The activation that made the commit.
    pub ballot: Ballot,
    /// The hash of the commit before.
    pub prev_hash: [u8; 16],
    /// The module whose memory this is.
    pub module: ModuleHash,
    /// The module's revision of the grain's type.
    pub revision: Revision,
    /// Whether the grain has no state after the commit.
    pub deletes: bool,
    /// Whether the state after the commit is a [vacancy](Delta::vacancy): the grain doesn't exist, and keeps replies.
    pub vacates: bool,
    /// For a [`CommitChange::Whole`], the hash of the copied commit.
    pub copies: Option<[u8; 16]>,
    /// Whether the commit is a [`CommitChange::SystemOnly`].
    pub is_system_only: bool,
    /// Set in format 2.
    pub header: Option<Header>,
}

impl Summary {
    /// The grain's head after this commit, whose stored form hashes to `hash`.
    pub fn head(&self, hash: [u8; 16]) -> Head {
        Head {
            ballot: self.ballot,
            seq: self.seq,
            hash: self.copies.unwrap_or(hash),
            module: self.module,
            revision: self.revision,
        }
    }
}

/// The hash of no commit: what comes before a grain's first one.
pub const NOTHING: [u8; 16] = [0; 16];

/// The newest commit format, stored in a commit's first byte. It adds a [`Header`] before the kind and edits after the
/// replies, and is written only for grains that have effects.
pub const COMMIT_FORMAT: u8 = 2;
/// The format of all other commits, which every release reads.
const PLAIN_FORMAT: u8 = 1;

/// Kinds of changes, as stored.
mod kind {
    pub(super) const DELTA: u8 = 0;
    pub(super) const DELETE: u8 = 1;
    pub(super) const WHOLE: u8 = 2;
    pub(super) const WHOLE_DELETED: u8 = 3;
    pub(super) const VACATE: u8 = 4;
    pub(super) const WHOLE_VACANT: u8 = 5;
    pub(super) const SYSTEM_ONLY: u8 = 6;
}

impl Commit {
    /// A record that takes a grain out of storage completely. Other hosts keep the grain now, or all have forgotten its
    /// deletion.
    pub fn absence(grain: GrainName) -> Commit {
        Commit {
            grain,
            ballot: Ballot::LEAST,
            seq: Seq(0),
            prev_hash: NOTHING,
            module: ModuleHash([0; 32]),
            revision: Revision(0),
            change: CommitChange::Whole {
                hash: NOTHING,
                state: None,
            },
            system: SystemChange::default(),
        }
    }

    /// Appends the stored form.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let header = self.system.header();
        out.push(if header.is_some() { COMMIT_FORMAT } else { PLAIN_FORMAT });
        self.grain.encode(out);
        put_varint(out, self.ballot.counter);
        out.extend_from_slice(&self.ballot.host.0);
        put_varint(out, self.ballot.incarnation);
        put_varint(out, self.seq.0);
        out.extend_from_slice(&self.prev_hash);
        out.extend_from_slice(&self.module.0);
        put_varint(out, self.revision.0);
        header.iter().for_each(|header| header.put(out));
        match &self.change {
            CommitChange::SystemOnly => out.push(kind::SYSTEM_ONLY),
            CommitChange::Delta(delta) if delta.is_vacancy() => out.push(kind::VACATE),
            CommitChange::Delta(delta) => {
                out.push(kind::DELTA);
                delta.encode(out);
            }
            CommitChange::Delete => out.push(kind::DELETE),
            CommitChange::Whole { hash, state } => {
                let state = state.as_ref();
                let vacant = state.is_some_and(Delta::is_vacancy);
                out.push(match state {
                    None => kind::WHOLE_DELETED,
                    Some(_) if vacant => kind::WHOLE_VACANT,
                    Some(_) => kind::WHOLE,
                });
                out.extend_from_slice(hash);
                if let Some(delta) = state.filter(|_| !vacant) {
                    delta.encode(out);
                }
            }
        }
        self.system.encode_body(out);
    }

    /// Reads the front of the stored form, and stops before the content of the change.
    pub fn summary(bytes: &[u8]) -> Result<Summary, DecodeError> {
        decode_summary(&mut Reader::new(bytes))
    }

    /// Reads the stored form; all of `bytes` must be one commit.
    pub fn decode(bytes: &[u8]) -> Result<Commit, DecodeError> {
        Commit::decode_with(bytes, Patches::from_bytes)
    }

    /// Like [`Commit::decode`], but skips the changed pages.
    pub fn outline(bytes: &[u8]) -> Result<Commit, DecodeError> {
        Commit::decode_with(bytes, |_| Ok(Patches::new()))
    }

    fn decode_with(bytes: &[u8], patches: ReadPatches) -> Result<Commit, DecodeError> {
        let mut reader = Reader::new(bytes);
        let summary = decode_summary(&mut reader)?;
        let state = if summary.deletes || summary.is_system_only {
            None
        } else if summary.vacates {
            Some(Delta::vacancy())
        } else {
            let delta = Delta::decode_with(&mut reader, patches)?;
            if delta.is_vacancy() {
                return Err(reader.error("a non-zero memory length"));
            }
            Some(delta)
        };
        let change = match (summary.copies, state) {
            (None, None) if summary.is_system_only => CommitChange::SystemOnly,
            (None, None) => CommitChange::Delete,
            (None, Some(delta)) => CommitChange::Delta(delta),
            (Some(hash), state) => CommitChange::Whole { hash, state },
        };
        let system = SystemChange::decode_body(summary.header, &mut reader)?;
        reader.finish()?;
        Ok(Commit {
            grain: summary.grain,
            ballot: summary.ballot,
            seq: summary.seq,
            prev_hash: summary.prev_hash,
            module: summary.module,
            revision: summary.revision,
            change,
            system,
        })
    }

    /// The hash of a commit's stored form, which holds the hash of the one before: equal hashes mean equal histories.
    pub fn hash(encoded: &[u8]) -> [u8; 16] {
        let mut out = [0; 16];
        out.copy_from_slice(&blake3::hash(encoded).as_bytes()[..16]);
        out
    }

    /// The grain's head after this commit, whose stored form hashes to `hash`.
    pub fn head(&self, hash: [u8; 16]) -> Head {
        let hash = match &self.change {
            CommitChange::Whole { hash, .. } => *hash,
            CommitChange::Delta(_) | CommitChange::SystemOnly | CommitChange::Delete => hash,
        };
        Head {
            ballot: self.ballot,
            seq: self.seq,
            hash,
            module: self.module,
            revision: self.revision,
        }
    }
}

/// Reads all that comes before the content of the change.
fn decode_summary(reader: &mut Reader<'_>) -> Result<Summary, DecodeError> {
    let format = reader.byte()?;
    if ![PLAIN_FORMAT, COMMIT_FORMAT].contains(&format) {
        return Err(reader.error("a record in format 1 or 2"));
    }
    let mut summary = Summary {
        grain: GrainName::decode(reader)?,
        ballot: Ballot {
            counter: reader.varint()?,
            host: HostId(reader.array()?),
            incarnation: reader.varint()?,
        },
        seq: Seq(reader.varint()?),
        prev_hash: reader.array()?,
        module: ModuleHash(reader.array()?),
        revision: Revision(reader.varint()?),
        header: (format == COMMIT_FORMAT).then(|| Header::take(reader)).transpose()?,
        is_system_only: false,
        deletes: false,
        vacates: false,
        copies: None,
    };
    let kind = reader.byte()?;
    let is_copy = matches!(kind, kind::WHOLE | kind::WHOLE_DELETED | kind::WHOLE_VACANT);
    summary.deletes = matches!(kind, kind::DELETE | kind::WHOLE_DELETED);
    summary.vacates = matches!(kind, kind::VACATE | kind::WHOLE_VACANT);
    summary.is_system_only = kind == kind::SYSTEM_ONLY && format == COMMIT_FORMAT;
    if !is_copy && !summary.is_system_only && !matches!(kind, kind::DELTA | kind::DELETE | kind::VACATE) {
        return Err(reader.error("a commit kind from 0 to 5, or 6 in format 2"));
    }
    if is_copy {
        summary.copies = Some(reader.array()?);
    }
    Ok(summary)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{GrainKey, GrainType};

    #[test]
    fn the_summary_is_the_commits() {
        let hash = [8; 16];
        let nothing = Delta::vacancy();
        let left = Delta {
            memory_len: 1 << 16,
            ..Delta::default()
        };
        let whole = |state| CommitChange::Whole { hash, state };
        let changes = [
            CommitChange::Delete,
            CommitChange::Delta(left.clone()),
            CommitChange::Delta(nothing.clone()),
            whole(Some(left)),
            whole(Some(nothing.clone())),
            whole(None),
        ];
        for change in changes {
            let commit = Commit {
                grain: GrainName::new(GrainType::new("a").unwrap(), GrainKey::new("b").unwrap()),
                ballot: Ballot {
                    counter: 300,
                    host: HostId([1; 16]),
                    incarnation: 200,
                },
                seq: Seq(1000),
                prev_hash: [2; 16],
                module: ModuleHash([3; 32]),
                revision: Revision(4),
                change,
                system: SystemChange::default(),
            };
            let mut bytes = Vec::new();
            commit.encode(&mut bytes);
            assert_eq!(Commit::decode(&bytes), Ok(commit.clone()));
            let summary = Summary {
                ballot: commit.ballot,
                seq: commit.seq,
                prev_hash: commit.prev_hash,
                module: commit.module,
                revision: commit.revision,
                grain: commit.grain.clone(),
                deletes: commit.change.deletes(),
                vacates: commit.change.vacates(),
                copies: matches!(commit.change, CommitChange::Whole { .. }).then_some(hash),
                is_system_only: false,
                header: None,
            };
            assert_eq!(summary.head([9; 16]), commit.head([9; 16]));
            assert_eq!(Commit::summary(&bytes), Ok(summary));
        }
    }

    #[test]
    fn of_what_was_before_a_vacancy_nothing_is_left() {
        let delta = |byte| {
            let mut patches = Patches::new();
            patches.push_whole(byte, &[byte as u8; 4096]);
            Delta {
                memory_len: u64::from(byte) << 16,
                globals: vec![byte.into()],
                patches,
            }
        };
        let nothing = Delta::vacancy();
        assert_eq!(Delta::merge([&delta(1), &nothing]), Some(Delta::vacancy()));
        assert_eq!(Delta::merge([&delta(3), &nothing, &delta(2)]), Some(delta(2)));
    }
}
