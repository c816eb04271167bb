//! Keys as requests and secrets hold them, and what every kind of key pair can do.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use granary_core::guest::wit::crypto::{Format, Key as GivenKey, KeyInfo, Request, Scheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer};
use serde::Deserialize;

use crate::CryptoError;

/// Above the largest RSA key, so that no parser works on more.
const PAIR_BYTES: usize = 16 << 10;

/// A key of which nothing is shown.
pub(crate) const HIDDEN: KeyInfo = KeyInfo {
    pkcs8: None,
    spki: None,
    length: None,
    modulus_length: None,
    public_exponent: None,
};

pub(crate) struct Key {
    pub(crate) format: Format,
    pub(crate) data: Vec<u8>,
    pub(crate) is_secret: bool,
}

/// The members of a JSON Web Key that hold numbers and points.
#[derive(Default, serde::Serialize, Deserialize)]
pub(crate) struct Jwk(BTreeMap<String, String>);

/// A public key, with or without its private one.
pub(crate) trait Pair: Sized {
    fn generate(request: &Request) -> Result<Self, CryptoError>;
    fn read(key: &Key) -> Result<Self, CryptoError>;
    fn is_private(&self) -> bool;
    fn pkcs8(&self) -> Result<Vec<u8>, CryptoError>;
    fn spki(&self) -> Result<Vec<u8>, CryptoError>;
    fn jwk(&self) -> Jwk;
    fn sign(&self, request: &Request) -> Result<Vec<u8>, CryptoError>;
    fn verify(&self, request: &Request) -> Result<bool, CryptoError>;

    /// What a `CryptoKey`'s algorithm shows of it.
    fn sizes(&self) -> KeyInfo {
        HIDDEN
    }

    fn raw(&self) -> Result<Vec<u8>, CryptoError> {
        Err(CryptoError::mismatch())
    }

    fn encrypt(&self, _: &Request) -> Result<Vec<u8>, CryptoError> {
        Err(CryptoError::mismatch())
    }

    fn decrypt(&self, _: &Request) -> Result<Vec<u8>, CryptoError> {
        Err(CryptoError::mismatch())
    }
}

impl Key {
    pub(crate) fn resolve(
        given: GivenKey,
        secret: impl FnOnce(&str) -> Result<Vec<u8>, String>,
    ) -> Result<Key, CryptoError> {
        let (format, is_secret) = (given.format, given.secret.is_some());
        let data = match given.secret {
            None => given.data,
            Some(name) => {
                let value = secret(&name).map_err(CryptoError::operation)?;
                let value = match given.scheme {
                    None => value,
                    Some(Scheme::Aws4) => [b"AWS4", &value[..]].concat(),
                    Some(Scheme::Whsec) => {
                        let decoded = value
                            .strip_prefix(b"whsec_")
                            .and_then(|it| BASE64_STANDARD.decode(it).ok());
                        decoded.filter(|key| !key.is_empty()).unwrap_or(value)
                    }
                };
                let invalid = || {
                    CryptoError::data(format!(
                        "the secret `{name}` is not an unencrypted key in PEM or Base64"
                    ))
                };
                decode_secret(format, value).ok_or_else(invalid)?
            }
        };
        Ok(Key {
            format,
            data,
            is_secret,
        })
    }
}

fn decode_secret(format: Format, value: Vec<u8>) -> Option<Vec<u8>> {
    // The secret's own encoding may have given DER already.
    let value = match String::from_utf8(value) {
        Ok(text) => text,
        Err(binary) => return Some(binary.into_bytes()),
    };
    // A key that was copied out of JSON still has its escapes.
    let pem = || value.replace("\\n", "\n").into_bytes();
    let der = match format {
        Format::Raw => return Some(value.into_bytes()),
        Format::Pkcs8 => PrivateKeyDer::from_pem_slice(&pem()).map(|key| key.secret_der().to_vec()),
        Format::Spki => SubjectPublicKeyInfoDer::from_pem_slice(&pem()).map(|key| key.to_vec()),
        Format::Jwk => return None,
    };
    der.ok().or_else(|| {
        BASE64_STANDARD
            .decode(value.split_ascii_whitespace().collect::<String>())
            .ok()
    })
}

impl Key {
    /// The data of one key of a pair.
    pub(crate) fn bounded(&self) -> Result<&[u8], CryptoError> {
        let fits = self.data.len() <= PAIR_BYTES;
        fits.then_some(&*self.data)
            .ok_or_else(|| CryptoError::data("the key is too large"))
    }

    pub(crate) fn jwk(&self) -> Result<Jwk, CryptoError> {
        serde_json::from_slice(self.bounded()?).map_err(|_| CryptoError::data("the members of a JWK must be strings"))
    }

    /// Says no more than that, since a parser's error may quote the key.
    pub(crate) fn invalid(&self, algorithm: &str) -> CryptoError {
        let format = match self.format {
            Format::Raw => "raw",
            Format::Pkcs8 => "PKCS #8",
            Format::Spki => "SPKI",
            Format::Jwk => "JWK",
        };
        CryptoError::data(format!("the key is not a valid {algorithm} key in the format {format}"))
    }
}

impl Jwk {
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn get(&self, name: &str) -> Result<Vec<u8>, CryptoError> {
        let decoded = self
            .0
            .get(name)
            .and_then(|text| BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok());
        decoded.ok_or_else(|| CryptoError::data(format!("the JWK has no valid member `{name}`")))
    }

    pub(crate) fn set(&mut self, name: &str, value: &[u8]) {
        self.0.insert(name.to_owned(), BASE64_URL_SAFE_NO_PAD.encode(value));
    }
}
