//! Compresses a block, and encrypts or checksums it.
//!
//! ```text
//! plain     = length: u32, LZ4 block, BLAKE3 of the label and both: 16
//! encrypted = salt: 16, ChaCha20-Poly1305(length: u32, LZ4 block), tag: 16
//! ```
//!
//! The label is the block's object and offset, so a block cannot be moved. Each block has its own key, derived from the
//! salt, so that no nonce repeats however long an archive runs.

use std::fmt;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

use crate::ArchiveError;

/// The best ratio that LZ4 can reach. A longer claim is damage and must not reserve memory.
const BEST_RATIO: usize = 256;

/// An archive's encryption key. `Debug` does not show it.
#[derive(Clone)]
pub struct Key([u8; 32]);

impl Key {
    /// The context in which a key is derived from a key file. It must never change.
    pub const CONTEXT: &str = "granary archive 1";

    /// Takes 32 uniformly random bytes.
    pub fn new(bytes: [u8; 32]) -> Key {
        Key(bytes)
    }

    /// Tells a wrong key from damage.
    pub(crate) fn id(&self) -> String {
        blake3::keyed_hash(&self.0, b"key id").to_hex()[..16].to_owned()
    }

    fn cipher(&self, salt: &[u8; 16]) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&CHACHA20_POLY1305, blake3::keyed_hash(&self.0, salt).as_bytes());
        let cipher = LessSafeKey::new(key.expect("the key has 32 bytes"));
        (cipher, Nonce::assume_unique_for_key([0; 12]))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

pub(crate) fn seal(key: Option<&Key>, label: &str, raw: &[u8]) -> Vec<u8> {
    let mut body = lz4_flex::block::compress_prepend_size(raw);
    let Some(key) = key else {
        body.extend(checksum(label, &body));
        return body;
    };
    let salt = random();
    let (cipher, nonce) = key.cipher(&salt);
    let sealed = cipher.seal_in_place_append_tag(nonce, Aad::from(label), &mut body);
    sealed.expect("a block is far below the cipher's limit");
    [&salt[..], &body].concat()
}

pub(crate) fn unseal(key: Option<&Key>, label: &str, sealed: &[u8]) -> Result<Vec<u8>, ArchiveError> {
    let raw = match key {
        None => sealed
            .split_last_chunk()
            .filter(|(body, sum)| checksum(label, body) == **sum)
            .and_then(|(body, _)| decompress(body)),
        Some(key) => sealed.split_first_chunk().and_then(|(salt, body)| {
            let (cipher, nonce) = key.cipher(salt);
            decompress(cipher.open_in_place(nonce, Aad::from(label), &mut body.to_vec()).ok()?)
        }),
    };
    raw.ok_or_else(|| ArchiveError::damaged(label, "wrong checksum; the object is truncated or altered"))
}

pub(crate) fn decompress(body: &[u8]) -> Option<Vec<u8>> {
    let (length, block) = lz4_flex::block::uncompressed_size(body).ok()?;
    (length <= (block.len() + 1) * BEST_RATIO).then(|| lz4_flex::block::decompress(block, length).ok())?
}

fn checksum(label: &str, body: &[u8]) -> [u8; 16] {
    let (mut hasher, mut sum) = (blake3::Hasher::new(), [0; 16]);
    hasher.update(label.as_bytes()).update(&[0]).update(body);
    hasher.finalize_xof().fill(&mut sum);
    sum
}

pub(crate) fn random() -> [u8; 16] {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system has random bytes");
    bytes
}

/// Makes an object's name unique, since no put is conditional.
pub(crate) fn random_id() -> String {
    format!("{:016x}", u128::from_le_bytes(random()) as u64)
}
