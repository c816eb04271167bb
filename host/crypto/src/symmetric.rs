//! HMAC, AES-GCM, HKDF and PBKDF2.

use std::num::NonZeroU32;

use aes_gcm::aead::consts::{U12, U16, U32};
use aes_gcm::aead::{Aead, Payload};
use aes_gcm::aes::{Aes128, Aes192, Aes256};
use aes_gcm::{AesGcm, KeyInit};
use granary_core::guest::wit::crypto::{Algorithm, Format, Hash, KeyInfo, Operation as Method, Output, Request};
use ring::{hkdf, hmac, pbkdf2};

use crate::CryptoError;
use crate::key::{HIDDEN, Key};
use crate::request::{self, Parameters};

/// Iterations times blocks of output, which is about a second. An operation cannot be interrupted.
const PBKDF2_LIMIT: u64 = 2_000_000;
/// The most bits that one derivation returns.
const DERIVED_LIMIT: u32 = 1 << 17;

pub(crate) fn run(method: Method, algorithm: Algorithm, key: &Key, request: &Request) -> Result<Output, CryptoError> {
    if key.format != Format::Raw {
        return Err(CryptoError::mismatch());
    }
    let key = &*key.data;
    let mac = || Ok(hmac::Key::new(hmac_of(request.hash()?), key));
    let bytes = match (method, algorithm) {
        (Method::ImportKey, _) => {
            let length = (8 * key.len()).try_into().ok();
            return Ok(Output::Key(KeyInfo { length, ..HIDDEN }));
        }
        (Method::Verify, Algorithm::Hmac) => {
            return mac().map(|mac| Output::Verdict(hmac::verify(&mac, &request.data, &request.signature).is_ok()));
        }
        (Method::Sign, Algorithm::Hmac) => hmac::sign(&mac()?, &request.data).as_ref().to_vec(),
        (Method::Encrypt | Method::Decrypt, Algorithm::AesGcm) => aes(method, key, request)?,
        (Method::Derive, Algorithm::Hkdf | Algorithm::Pbkdf2) => derive(algorithm, key, request)?,
        _ => return Err(CryptoError::mismatch()),
    };
    Ok(Output::Bytes(bytes))
}

fn hmac_of(hash: Hash) -> hmac::Algorithm {
    match hash {
        Hash::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        Hash::Sha256 => hmac::HMAC_SHA256,
        Hash::Sha384 => hmac::HMAC_SHA384,
        Hash::Sha512 => hmac::HMAC_SHA512,
    }
}

fn aes(method: Method, key: &[u8], request: &Request) -> Result<Vec<u8>, CryptoError> {
    let apply = match (key.len(), request.iv.len()) {
        (16, 12) => apply::<AesGcm<Aes128, U12>>,
        (24, 12) => apply::<AesGcm<Aes192, U12>>,
        (32, 12) => apply::<AesGcm<Aes256, U12>>,
        (16, 16) => apply::<AesGcm<Aes128, U16>>,
        (24, 16) => apply::<AesGcm<Aes192, U16>>,
        (32, 16) => apply::<AesGcm<Aes256, U16>>,
        (16, 32) => apply::<AesGcm<Aes128, U32>>,
        (24, 32) => apply::<AesGcm<Aes192, U32>>,
        (32, 32) => apply::<AesGcm<Aes256, U32>>,
        (16 | 24 | 32, length) => return Err(CryptoError::unsupported(format!("an `iv` of {length} bytes: use 12"))),
        _ => return Err(CryptoError::data("an AES key must have 16, 24 or 32 bytes")),
    };
    let failed = || {
        CryptoError::operation("cannot decrypt: the key, `iv` or `additionalData` is wrong, or the data was changed")
    };
    apply(method, key, request).ok_or_else(failed)
}

fn apply<C: Aead + KeyInit>(method: Method, key: &[u8], request: &Request) -> Option<Vec<u8>> {
    let (cipher, nonce) = (C::new_from_slice(key).ok()?, (*request.iv).try_into().ok()?);
    let (msg, aad) = (&*request.data, &*request.context);
    match method {
        Method::Encrypt => cipher.encrypt(nonce, Payload { msg, aad }).ok(),
        _ => cipher.decrypt(nonce, Payload { msg, aad }).ok(),
    }
}

struct Length(usize);

impl hkdf::KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

fn derive(algorithm: Algorithm, key: &[u8], request: &Request) -> Result<Vec<u8>, CryptoError> {
    let (hash, bits) = (request.hash()?, request.length);
    if !bits.is_multiple_of(8) || bits > DERIVED_LIMIT {
        return Err(CryptoError::operation(format!(
            "`length` must be a multiple of 8, and at most {DERIVED_LIMIT}"
        )));
    }
    let (with_hkdf, with_pbkdf2) = match hash {
        Hash::Sha1 => (hkdf::HKDF_SHA1_FOR_LEGACY_USE_ONLY, pbkdf2::PBKDF2_HMAC_SHA1),
        Hash::Sha256 => (hkdf::HKDF_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        Hash::Sha384 => (hkdf::HKDF_SHA384, pbkdf2::PBKDF2_HMAC_SHA384),
        Hash::Sha512 => (hkdf::HKDF_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    };
    let mut derived = vec![0; bits as usize / 8];
    if algorithm == Algorithm::Hkdf {
        let (extracted, info) = (
            hkdf::Salt::new(with_hkdf, &request.salt).extract(key),
            [&*request.context],
        );
        let filled = extracted
            .expand(&info, Length(derived.len()))
            .and_then(|output| output.fill(&mut derived));
        filled.map_err(|_| CryptoError::operation("HKDF derives at most 255 times the length of its hash"))?;
        return Ok(derived);
    }
    let iterations =
        NonZeroU32::new(request.iterations).ok_or_else(|| CryptoError::operation("`iterations` must not be 0"))?;
    let blocks = derived.len().div_ceil(request::algorithm(hash).output_len()) as u64;
    if blocks * u64::from(iterations.get()) > PBKDF2_LIMIT {
        return Err(CryptoError::unsupported(format!(
            "more than {PBKDF2_LIMIT} iterations for all blocks of output together"
        )));
    }
    pbkdf2::derive(with_pbkdf2, iterations, &request.salt, key, &mut derived);
    Ok(derived)
}
