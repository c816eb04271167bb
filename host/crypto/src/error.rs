//! Why an operation fails, in the terms of the Web Crypto API.

use std::fmt::Display;

use granary_core::guest::GuestCallError;

/// A failure for the guest to throw. Its message contains no part of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CryptoError {
    /// The name of a `DOMException`.
    pub name: &'static str,
    /// The cause, for a person.
    pub message: String,
}

impl CryptoError {
    /// The operation has failed, as with a wrong key or invalid parameters.
    pub fn operation(why: impl Display) -> CryptoError {
        let (name, message) = ("OperationError", why.to_string());
        CryptoError { name, message }
    }

    /// A key is invalid.
    pub(crate) fn data(why: impl Display) -> CryptoError {
        let (name, message) = ("DataError", why.to_string());
        CryptoError { name, message }
    }

    pub(crate) fn unsupported(what: impl Display) -> CryptoError {
        let (name, message) = ("NotSupportedError", format!("the host does not support {what}"));
        CryptoError { name, message }
    }

    pub(crate) fn mismatch() -> CryptoError {
        CryptoError::unsupported("this operation with this algorithm and kind of key")
    }
}

impl From<CryptoError> for GuestCallError {
    fn from(CryptoError { name, message }: CryptoError) -> GuestCallError {
        let (code, error) = (name.to_owned(), None);
        GuestCallError { code, message, error }
    }
}
