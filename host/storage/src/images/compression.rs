//! Compression of grains' images, by LZ4.
//!
//! **Not here:** where a compressed image is stored (`heads::value`, `images`).

use granary_core::codec::{DecodeError, Reader};
use granary_core::commit::Delta;
use granary_core::system::SystemState;

/// A grain's memory and system state, compressed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PackedImage {
    /// Bytes before compression.
    pub(crate) raw_len: u64,
    /// An LZ4 block.
    pub(crate) bytes: Vec<u8>,
}

/// The best ratio that LZ4 can reach. A longer claim is damage and must not reserve memory.
const BEST_RATIO: u64 = 256;

/// Room for a delta's encoding and the short fields around it. A buffer that grows after a large delta copies all of it.
pub(crate) fn encoded_len_hint(delta: &Delta) -> usize {
    delta.patches.as_bytes().len() + (4 << 10)
}

impl PackedImage {
    /// Stands in for a damaged image whose commits had to leave the log. Every release reads it as damaged.
    pub(crate) const LOST: PackedImage = PackedImage {
        raw_len: u32::MAX as u64,
        bytes: Vec::new(),
    };

    /// Compresses a memory and its system state.
    pub(crate) fn pack(image: &Delta, system: &SystemState) -> PackedImage {
        let mut trailer = Vec::new();
        system.encode(&mut trailer);
        let mut raw = Vec::with_capacity(encoded_len_hint(image) + trailer.len());
        image.encode(&mut raw);
        raw.extend_from_slice(&trailer);
        PackedImage {
            raw_len: raw.len() as u64,
            bytes: lz4_flex::block::compress(&raw),
        }
    }

    /// Decompresses the memory and its system state.
    pub(crate) fn unpack(&self) -> Result<(Delta, SystemState), DecodeError> {
        let wrong = |expected| DecodeError {
            expected,
            bytes_left: self.bytes.len(),
        };
        if self.raw_len > (self.bytes.len() as u64 + 1) * BEST_RATIO {
            return Err(wrong("a length within LZ4's maximum compression ratio"));
        }
        let raw = lz4_flex::block::decompress(&self.bytes, self.raw_len as usize)
            .map_err(|_| wrong("an LZ4 block of the given length"))?;
        let mut reader = Reader::new(&raw);
        let image = Delta::decode(&mut reader)?;
        let system = SystemState::decode(&mut reader)?;
        reader.finish()?;
        Ok((image, system))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_length_reserves_no_memory() {
        let packed = PackedImage {
            raw_len: u64::MAX,
            bytes: vec![0; 10],
        };
        assert!(packed.unpack().is_err());
    }
}
