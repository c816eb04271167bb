//! The algorithms behind guests' `crypto.subtle`. `wit/crypto.wit` specifies the requests.
//!
//! Each operation is a function of its request, so the host keeps nothing for a guest. A key comes with the request, or
//! is one of the type's secrets, which no result contains.
//!
//! **Not here:** the rules of the Web Crypto API for usages and JSON Web Keys (the SDK), threads and CPU limits
//! (`granary_wasm`).

pub mod earlier;
mod ecdsa;
mod ed25519;
mod error;
mod key;
mod request;
mod rsa;
mod symmetric;
#[cfg(test)]
mod tests;

use granary_core::guest::wit::crypto::{Algorithm, KeyInfo, Operation as Method, Output, Request};

pub use self::error::CryptoError;
use self::key::Key;
use self::request::Parameters;

/// Hashing more than this takes a millisecond or longer.
const QUICK_BYTES: usize = 256 << 10;

/// A request with its key. It has no `Debug`, which would show that.
pub struct Operation {
    request: Request,
    key: Option<Key>,
}

/// The order of magnitude of an operation's CPU time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cost {
    /// It may run on a thread that serves calls.
    Small,
    /// RSA with a given key, or much data.
    Milliseconds,
    /// Hashing a password, or searching for primes.
    Seconds,
}

impl Operation {
    /// `secret` returns the value of one of the type's secrets, or why it cannot be used.
    pub fn new(
        mut request: Request,
        secret: impl FnOnce(&str) -> Result<Vec<u8>, String>,
    ) -> Result<Operation, CryptoError> {
        if request.key.as_ref().is_some_and(|key| key.scheme.is_some()) && request.algorithm != Some(Algorithm::Hmac) {
            return Err(CryptoError::mismatch());
        }
        let key = request.key.take().map(|key| Key::resolve(key, secret)).transpose()?;
        let exports = matches!(request.operation, Method::ExportRaw | Method::ExportJwk);
        if exports && key.as_ref().is_some_and(|key| key.is_secret) {
            return Err(CryptoError::data("a secret cannot be exported"));
        }
        Ok(Operation { request, key })
    }

    /// How long it may take.
    pub fn cost(&self) -> Cost {
        use Algorithm::{Pbkdf2, RsaOaep, RsaPss, RsassaPkcs1V15};
        match (self.request.algorithm, self.request.operation) {
            (Some(Pbkdf2), _) | (Some(RsaOaep | RsassaPkcs1V15 | RsaPss), Method::Generate) => Cost::Seconds,
            (Some(RsaOaep | RsassaPkcs1V15 | RsaPss), _) => Cost::Milliseconds,
            _ if self.request.data.len() > QUICK_BYTES => Cost::Milliseconds,
            _ => Cost::Small,
        }
    }

    /// Computes the result.
    pub fn run(&self) -> Result<Output, CryptoError> {
        let request = &self.request;
        match (request.operation, request.algorithm) {
            (Method::Digest, _) => request.digest().map(Output::Bytes),
            (_, None) => Err(CryptoError::unsupported("a request without an algorithm")),
            (_, Some(Algorithm::Ecdsa)) => ecdsa::run(self),
            (_, Some(Algorithm::Ed25519)) => self.with_pair::<ed25519::Ed25519>(),
            (_, Some(Algorithm::RsassaPkcs1V15 | Algorithm::RsaPss | Algorithm::RsaOaep)) => {
                self.with_pair::<rsa::Rsa>()
            }
            (method, Some(algorithm)) => symmetric::run(method, algorithm, self.key()?, request),
        }
    }

    /// The operations that all algorithms with key pairs have in common.
    fn with_pair<K: key::Pair>(&self) -> Result<Output, CryptoError> {
        let request = &self.request;
        let shown = |key: &K, private: bool, public: bool| {
            Ok(Output::Key(KeyInfo {
                pkcs8: private.then(|| key.pkcs8()).transpose()?,
                spki: public.then(|| key.spki()).transpose()?,
                ..key.sizes()
            }))
        };
        if request.operation == Method::Generate {
            return shown(&K::generate(request)?, true, true);
        }
        let given = self.key()?;
        let key = K::read(given)?;
        match request.operation {
            Method::ImportKey if given.is_secret => shown(&key, false, false),
            Method::ImportKey => shown(&key, key.is_private(), !key.is_private()),
            Method::ExportRaw => key.raw().map(Output::Bytes),
            Method::ExportJwk => Ok(Output::Jwk(serde_json::json!(key.jwk()).to_string())),
            Method::Sign => key.sign(request).map(Output::Bytes),
            Method::Verify => key.verify(request).map(Output::Verdict),
            Method::Encrypt => key.encrypt(request).map(Output::Bytes),
            Method::Decrypt => key.decrypt(request).map(Output::Bytes),
            _ => Err(CryptoError::mismatch()),
        }
    }

    fn key(&self) -> Result<&Key, CryptoError> {
        self.key
            .as_ref()
            .ok_or_else(|| CryptoError::data("the request has no key"))
    }
}

/// Runs any bytes as a request, whose first line is the method. Panics if a result contains a secret.
pub fn fuzz_crypto(bytes: &[u8]) {
    const SECRET: &str = "0123456789abcdef0123456789abcdef";
    let (method, request) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n').unwrap_or(0));
    let request = earlier::read_request(&String::from_utf8_lossy(method), request);
    let Ok(operation) = request.and_then(|request| Operation::new(request, |_| Ok(SECRET.into()))) else {
        return;
    };
    // Those take seconds by design.
    if operation.request.operation != Method::Generate && operation.request.iterations < 100 {
        let result = (operation.run()).map_or_else(|error| error.message.into_bytes(), earlier::write_output);
        let encoded = String::from_utf8_lossy(&earlier::write_output(Output::Bytes(SECRET.into()))).into_owned();
        let is_asked = operation.key.is_some_and(|key| key.is_secret);
        assert!(!is_asked || !String::from_utf8_lossy(&result).contains(encoded.trim_matches(['"', '='])));
    }
}
