//! Recognises hosts of releases up to 0.5.0, which share no protocol with this one.
//!
//! The TLS handshake fails before either side has seen the other's identity. So each takes the other for unreachable, as
//! in a network partition, and neither changes anything because of what the other has sent.

use std::net::SocketAddr;

use granary_protocol::format_level::FULL_STOP_UPGRADE;
use quinn::{ConnectionError, TransportErrorCode};

use super::Quic;

/// The TLS alert `no_application_protocol` (RFC 7301).
const NO_APPLICATION_PROTOCOL: u8 = 120;

/// What is wrong with such a host, and what to do.
pub(super) fn incompatible_release() -> String {
    format!(
        "the other host shares no protocol with this one. Release 0.5.0 and earlier cannot run in a cluster with later \
         releases: {FULL_STOP_UPGRADE}"
    )
}

/// Whether a handshake has failed, at either end, for lack of a common protocol.
pub(super) fn lacks_common_protocol(end: &ConnectionError) -> bool {
    let code = match end {
        ConnectionError::TransportError(error) => error.code,
        ConnectionError::ConnectionClosed(close) => close.error_code,
        _ => return false,
    };
    code == TransportErrorCode::crypto(NO_APPLICATION_PROTOCOL)
}

impl Quic {
    /// Like [`lacks_common_protocol`], and logs it.
    pub(super) fn is_incompatible(&self, remote: SocketAddr, end: &ConnectionError) -> bool {
        let is_incompatible = lacks_common_protocol(end);
        if is_incompatible {
            self.refusals.note_incompatible(remote);
        }
        is_incompatible
    }
}
