//! Why a request was refused or got no response.

/// A failure as the guest sees it. The message never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// What the guest matches on.
    pub code: FailureCode,
    /// For a person.
    pub message: String,
}

/// The kind of a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCode {
    /// The request is malformed. It was not sent.
    BadRequest,
    /// The request exceeds a size limit. It was not sent.
    TooLarge,
    /// The operator has not allowed the origin for the type.
    OriginNotAllowed,
    /// The host has no address that the operator's permission covers.
    AddressNotAllowed,
    /// The secret does not exist, is bound to another origin, or cannot be decrypted on this host.
    UnknownSecret,
    /// No connection could be established, or it broke during a request that may be repeated.
    ConnectFailed,
    /// There was no complete response in time. The server may have carried out the request.
    Timeout,
    /// The server responded, but with too much.
    ResponseTooLarge,
    /// A response in parts cannot be decompressed.
    BadReply,
    /// An at-most-once request may have been sent.
    Unknown,
}

impl FailureCode {
    /// The code in the guest interface.
    pub fn as_str(self) -> &'static str {
        match self {
            FailureCode::BadRequest => "bad_request",
            FailureCode::TooLarge => "too_large",
            FailureCode::OriginNotAllowed => "origin_not_allowed",
            FailureCode::AddressNotAllowed => "address_not_allowed",
            FailureCode::UnknownSecret => "unknown_secret",
            FailureCode::ConnectFailed => "connect_failed",
            FailureCode::Timeout => "timeout",
            FailureCode::ResponseTooLarge => "response_too_large",
            FailureCode::BadReply => "bad_reply",
            FailureCode::Unknown => "unknown",
        }
    }

    /// A failure of this kind.
    pub fn because(self, message: impl Into<String>) -> Failure {
        Failure {
            code: self,
            message: message.into(),
        }
    }
}
