//! A grain's whole memory apart from its grain, and the delta that puts it in the place of another memory.
//!
//! **Not here:** the system state, of which an image carries only the list of blobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::codec::{DecodeError, Reader, put_varint};
use crate::commit::Delta;
use crate::id::{ModuleHash, Revision};
use crate::page::{PAGE_SIZE, Page, Patches};
use crate::system::{BlobSet, Encoding};

/// The first byte of an encoded image.
const FORMAT: u8 = 1;
/// That of one with blobs.
const FORMAT_WITH_BLOBS: u8 = 2;

/// A grain's memory and the module that wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The module's revision of the grain's type.
    pub revision: Revision,
    /// The only module that can run the memory.
    pub module: ModuleHash,
    /// The memory, over the module's base image. Not a vacancy.
    pub memory: Delta,
    /// A grain whose memory is replaced by an image without a list keeps its blobs.
    pub blobs: Option<Arc<BlobSet>>,
}

impl Image {
    /// Appends the encoding.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.blobs.as_ref().map_or(FORMAT, |_| FORMAT_WITH_BLOBS));
        put_varint(out, self.revision.0);
        out.extend_from_slice(&self.module.0);
        self.memory.encode(out);
        self.blobs.iter().for_each(|blobs| blobs.put(out));
    }

    /// Decodes an input that holds exactly one image.
    pub fn decode(bytes: &[u8]) -> Result<Image, DecodeError> {
        let mut reader = Reader::new(bytes);
        let format = reader.byte()?;
        if ![FORMAT, FORMAT_WITH_BLOBS].contains(&format) {
            return Err(reader.error("an image in format 1 or 2"));
        }
        let image = Image {
            revision: Revision(reader.varint()?),
            module: ModuleHash(reader.array()?),
            memory: Delta::decode(&mut reader)?,
            blobs: (format == FORMAT_WITH_BLOBS)
                .then(|| Encoding::take(&mut reader))
                .transpose()?,
        };
        if image.memory.is_vacancy() {
            return Err(reader.error("a non-zero memory length"));
        }
        reader.finish().map(|()| image)
    }

    /// The delta that leads to this image from any memory of the same module that differs from `base` only in the
    /// pages `changed`. It gives the same result over the base image, so it is right whether or not it
    /// [discards](Delta::discards) its predecessors.
    pub fn replacing<'a>(self, changed: BTreeSet<u32>, base: impl Fn(u32) -> &'a Page) -> Delta {
        let pages = self.memory.memory_len / PAGE_SIZE as u64;
        let mut patches = Patches::new();
        for index in changed.into_iter().filter(|index| u64::from(*index) < pages) {
            patches.push_whole(index, base(index));
        }
        patches.append(&self.memory.patches);
        Delta { patches, ..self.memory }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    const BASE: Page = [7; PAGE_SIZE];

    fn memory_of(delta: &Delta) -> Vec<u8> {
        let mut memory = vec![7; delta.memory_len as usize];
        delta.patches.apply(&mut memory).unwrap();
        memory
    }

    fn random(rng: &mut Rng) -> Delta {
        let (pages, mut patches) = (1 + rng.below(6) as u32, Patches::new());
        for index in 0..pages {
            let mut page = BASE;
            for _ in 0..rng.below(3) {
                page[rng.below(PAGE_SIZE as u64) as usize] = rng.below(3) as u8;
            }
            patches.push_changes(index, &BASE, &page);
        }
        Delta {
            memory_len: u64::from(pages) * PAGE_SIZE as u64,
            globals: vec![pages.into()],
            patches,
        }
    }

    #[test]
    fn a_replacement_leaves_nothing_of_a_shorter_or_longer_memory() {
        let mut rng = Rng::new(1);
        for _ in 0..200 {
            let (old, memory) = (random(&mut rng), random(&mut rng));
            let image = Image {
                revision: Revision(3),
                module: ModuleHash([1; 32]),
                memory: memory.clone(),
                blobs: None,
            };
            let mut encoded = Vec::new();
            image.encode(&mut encoded);
            assert_eq!(Image::decode(&encoded).as_ref(), Ok(&image));
            let delta = image.replacing(old.patches.iter().map(|patch| patch.index).collect(), |_| &BASE);
            assert_eq!(memory_of(&Delta::merge([&old, &delta]).unwrap()), memory_of(&memory));
        }
    }
}
