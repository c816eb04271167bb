//! What the algorithms read from a request.

use granary_core::guest::wit::crypto::{Hash, Request};
use ring::digest;

use crate::CryptoError;

pub(crate) trait Parameters {
    fn hash(&self) -> Result<Hash, CryptoError>;

    /// The hash of the data.
    fn digest(&self) -> Result<Vec<u8>, CryptoError>;
}

impl Parameters for Request {
    fn hash(&self) -> Result<Hash, CryptoError> {
        self.hash
            .ok_or_else(|| CryptoError::unsupported("this algorithm without a hash"))
    }

    fn digest(&self) -> Result<Vec<u8>, CryptoError> {
        Ok(digest::digest(algorithm(self.hash()?), &self.data).as_ref().to_vec())
    }
}

pub(crate) fn algorithm(hash: Hash) -> &'static digest::Algorithm {
    match hash {
        Hash::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        Hash::Sha256 => &digest::SHA256,
        Hash::Sha384 => &digest::SHA384,
        Hash::Sha512 => &digest::SHA512,
    }
}
