//! A row of `granary.chunks`: consecutive commits of one grain, or its image.
//!
//! ```text
//! chunk = format: u8, payload, the first 8 bytes of the BLAKE3 hash of both
//! payload = (length: varint, commit)*      in format 2, compressed with LZ4 behind its length as a u32
//! ```
//!
//! An image is a commit that copies a whole state. Until the next change of memory, it is preceded by one with the
//! number 0 that holds the state from before an upgrade.

use granary_core::codec::{Reader, put_bytes};
use granary_core::commit::{Commit, CommitChange, Delta, NOTHING};
use granary_core::id::{GrainName, Seq};
use granary_storage::{Before, Stored};

const PLAIN: u8 = 1;
const COMPRESSED: u8 = 2;
const CHECKSUM: usize = 8;
/// Shorter payloads are not worth compressing.
const COMPRESS_FROM: usize = 512;
/// LZ4 cannot expand by more, so a larger claim is damage and must not reserve memory.
const EXPANSION_LIMIT: usize = 255;

/// Deltas are merged when they add up to this much.
const MERGE_BYTES: usize = 128 << 20;

/// A grain as its chunks describe it.
#[derive(Debug)]
pub(crate) struct Folded {
    pub(crate) name: GrainName,
    pub(crate) stored: Stored,
    pub(crate) before: Option<Before>,
}

pub(crate) fn encode<'a>(commits: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut chunk = Vec::with_capacity(COMPRESS_FROM);
    chunk.push(PLAIN);
    commits.into_iter().for_each(|commit| put_bytes(&mut chunk, commit));
    if chunk.len() > COMPRESS_FROM {
        let compressed = lz4_flex::block::compress_prepend_size(&chunk[1..]);
        if compressed.len() < chunk.len() {
            chunk = [&[COMPRESSED][..], &compressed].concat();
        }
    }
    sealed(chunk)
}

fn sealed(mut chunk: Vec<u8>) -> Vec<u8> {
    let hash = blake3::hash(&chunk);
    chunk.extend_from_slice(&hash.as_bytes()[..CHECKSUM]);
    chunk
}

/// Applies a grain's chunks in order. They must end with the commit `hash`.
pub(crate) fn fold(chunks: &[&[u8]], hash: &[u8]) -> Result<Option<Folded>, String> {
    let mut folder = Folder::default();
    chunks.iter().try_for_each(|chunk| folder.push(chunk))?;
    folder.finish(hash)
}

/// [`fold`] for chunks that come one by one. It holds a few times the state's size, however many they are.
#[derive(Default)]
pub(crate) struct Folder {
    name: Option<GrainName>,
    stored: Option<Stored>,
    before: Option<Before>,
    unmerged_bytes: usize,
}

impl Folder {
    pub(crate) fn push(&mut self, chunk: &[u8]) -> Result<(), String> {
        let payload = payload(chunk)?;
        let mut reader = Reader::new(&payload);
        while !reader.is_empty() {
            let bytes = reader.bytes().map_err(|error| error.to_string())?;
            let commit = Commit::decode(bytes).map_err(|error| error.to_string())?;
            self.name.get_or_insert_with(|| commit.grain.clone());
            let (last, stored) = (self.last(), &mut self.stored);
            match commit.change {
                CommitChange::Whole { state, .. } if commit.seq == Seq(0) => {
                    self.before = Some(Before {
                        module: commit.module,
                        revision: commit.revision,
                        parts: state.into_iter().collect(),
                    });
                }
                CommitChange::Whole { .. } => _ = Stored::apply(stored, commit, NOTHING),
                _ if commit.prev_hash != last => return Err(format!("commit {} has no predecessor", commit.seq.0)),
                CommitChange::SystemOnly => _ = Stored::apply(stored, commit, Commit::hash(bytes)),
                _ => self.before = Stored::apply(stored, commit, Commit::hash(bytes)),
            }
        }
        self.unmerged_bytes += payload.len();
        if let Some(stored) = self
            .stored
            .as_mut()
            .filter(|stored| self.unmerged_bytes > MERGE_BYTES && stored.parts.len() > 1)
        {
            (stored.parts, self.unmerged_bytes) = (Delta::merge(&stored.parts).into_iter().collect(), 0);
        }
        Ok(())
    }

    pub(crate) fn finish(self, hash: &[u8]) -> Result<Option<Folded>, String> {
        if self.last() != hash {
            return Err("its last commit is missing".to_owned());
        }
        let before = self.before;
        Ok(self
            .name
            .zip(self.stored)
            .map(|(name, stored)| Folded { name, stored, before }))
    }

    fn last(&self) -> [u8; 16] {
        self.stored.as_ref().map_or(NOTHING, |stored| stored.head.hash)
    }
}

fn payload(chunk: &[u8]) -> Result<std::borrow::Cow<'_, [u8]>, String> {
    let checked = chunk.split_last_chunk::<CHECKSUM>();
    let checked = checked.filter(|(contents, sum)| blake3::hash(contents).as_bytes().starts_with(*sum));
    match checked.ok_or("a chunk does not match its checksum")?.0 {
        [PLAIN, payload @ ..] => Ok(payload.into()),
        [COMPRESSED, a, b, c, d, compressed @ ..] => {
            let length = u32::from_le_bytes([*a, *b, *c, *d]) as usize;
            let payload = lz4_flex::block::decompress(compressed, length.min(compressed.len() * EXPANSION_LIMIT));
            payload.map(Into::into).map_err(|error| error.to_string())
        }
        _ => Err("a chunk has an unknown format".to_owned()),
    }
}

impl Folded {
    /// The whole state as one encoded commit.
    pub(crate) fn whole(&self) -> Vec<u8> {
        encoded(&self.stored.to_commit(&self.name))
    }

    /// The chunk that replaces those which were folded.
    pub(crate) fn image(&self) -> Vec<u8> {
        let before = self.before.as_ref().map(|before| {
            encoded(&Commit {
                module: before.module,
                revision: before.revision,
                change: CommitChange::Whole {
                    hash: NOTHING,
                    state: Delta::merge(&before.parts),
                },
                ..Commit::absence(self.name.clone())
            })
        });
        encode(before.as_deref().into_iter().chain([&self.whole()[..]]))
    }
}

pub(crate) fn encoded(commit: &Commit) -> Vec<u8> {
    let mut bytes = Vec::new();
    commit.encode(&mut bytes);
    bytes
}

/// Reads any bytes as a chunk behind its checksum. Panics if what it holds does not survive compaction.
pub fn fuzz_chunk(bytes: &[u8]) {
    let chunk = sealed(bytes.to_vec());
    let Ok(payload) = payload(&chunk) else { return };
    let (mut reader, mut hash) = (Reader::new(&payload), NOTHING);
    while let Ok(commit) = reader.bytes() {
        hash = Commit::summary(commit).map_or(hash, |summary| summary.head(Commit::hash(commit)).hash);
    }
    if let Ok(Some(folded)) = fold(&[&chunk], &hash)
        && folded.stored.head.seq > Seq(0)
    {
        let again = fold(&[&folded.image()], &hash).expect("an image can be read");
        assert_eq!(again.expect("it has the grain").stored.head, folded.stored.head);
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainType, ModuleHash};

    use super::*;

    /// Chunks of one commit each under these modules, and the last hash.
    fn chain(modules: &[u8]) -> (Vec<Vec<u8>>, [u8; 16]) {
        let name = GrainName::new(GrainType::new("t").unwrap(), GrainKey::new("k").unwrap());
        let (mut chunks, mut hash) = (Vec::new(), NOTHING);
        for (seq, module) in (1..).zip(modules) {
            let delta = Delta {
                memory_len: 1 << 16,
                globals: vec![seq.into(); 600],
                ..Delta::default()
            };
            let bytes = encoded(&Commit {
                seq: Seq(seq),
                prev_hash: hash,
                module: ModuleHash([*module; 32]),
                change: CommitChange::Delta(delta),
                ..Commit::absence(name.clone())
            });
            hash = Commit::hash(&bytes);
            chunks.push(encode([&bytes[..]]));
        }
        (chunks, hash)
    }

    fn folded(chunks: &[Vec<u8>], hash: [u8; 16]) -> Result<Folded, String> {
        let chunks: Vec<&[u8]> = chunks.iter().map(Vec::as_slice).collect();
        fold(&chunks, &hash).map(Option::unwrap)
    }

    #[test]
    fn an_image_keeps_the_state_from_before_an_upgrade_until_the_next_change() {
        let (chunks, hash) = chain(&[1, 1, 2]);
        let image = folded(&chunks, hash).unwrap().image();
        assert_eq!(image[0], COMPRESSED);
        let compacted = folded(std::slice::from_ref(&image), hash).unwrap();
        assert_eq!(compacted.stored.parts[0].globals[0], 3);
        let before = compacted.before.unwrap();
        assert_eq!((before.module.0[0], before.parts[0].globals[0]), (1, 2));

        let (mut chunks, hash) = chain(&[1, 1, 2, 2]);
        assert!(folded(&[image, chunks.remove(3)], hash).unwrap().before.is_none());
    }

    #[test]
    fn missing_and_damaged_chunks_are_detected() {
        let (chunks, hash) = chain(&[1, 1, 1]);
        for at in 0..chunks.len() {
            let (mut without, mut damaged) = (chunks.clone(), chunks.clone());
            without.remove(at);
            damaged[at][9] ^= 1;
            assert!(folded(&without, hash).is_err() && folded(&damaged, hash).is_err());
        }
    }
}
