//! The cryptography of every TLS and QUIC connection.

use rustls::crypto::CryptoProvider;

/// rustls on ring.
#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; the rest of the host uses it too"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
