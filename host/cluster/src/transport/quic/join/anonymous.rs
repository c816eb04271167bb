//! TLS settings for a host that has no certificate and trusts no authority yet.
//!
//! Connections made with them are encrypted but anonymous. Nothing received on one may be trusted until the peer's
//! proof is verified (`exchange`).

use std::sync::Arc;
use std::time::Duration;

use granary_protocol::format_level::FormatLevel;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, IdleTimeout, ServerConfig, TransportConfig, VarInt};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, SignatureScheme, version};

use super::super::files::AuthorityError;
use super::super::tls::{STRANGERS_WINDOW, join_protocols};
use super::super::verifier::OwnTime;
use crate::wire::WireVersion;

/// A connection that is silent for this long is closed.
const IDLE: Duration = Duration::from_secs(3);
/// Keeps a connection open while a member prepares to admit the host.
const KEEP_ALIVE: Duration = Duration::from_millis(800);
/// Connection attempts that may wait to be accepted. Bounds the memory that unauthenticated peers can take.
const INCOMING_LIMIT: usize = 256;

/// Returns the settings for both directions, with a throwaway certificate.
pub(in super::super) fn configs() -> Result<(ServerConfig, ClientConfig), AuthorityError> {
    let joins = join_protocols(FormatLevel::NEWEST);
    // A member that dials this address in search of a peer must fail at the certificate. If it failed at the protocol, it
    // would report an incompatible release.
    let accepted = joins.iter().cloned().chain(WireVersion::NEWEST.protocols()).collect();
    with_protocols(accepted, joins)
}

/// Like [`configs`], with the protocols that the server accepts and those that the client offers.
pub(in super::super) fn with_protocols(
    accepted: Vec<Vec<u8>>,
    offered: Vec<Vec<u8>>,
) -> Result<(ServerConfig, ClientConfig), AuthorityError> {
    const SUPPORTED: &str = "ring supports TLS 1.3, QUIC and the keys that rcgen generates";
    let provider = Arc::new(granary_base::tls::provider());
    let own = rcgen::generate_simple_self_signed(["granary".to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let mut server = rustls::ServerConfig::builder_with_details(provider.clone(), Arc::new(OwnTime))
        .with_protocol_versions(&[&version::TLS13])
        .expect(SUPPORTED)
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key.into())
        .expect(SUPPORTED);
    server.alpn_protocols = accepted;
    server.send_tls13_tickets = 0;
    let mut server = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(server).expect(SUPPORTED)));
    server
        .transport_config(transport())
        .max_incoming(INCOMING_LIMIT)
        .incoming_buffer_size(STRANGERS_WINDOW.into())
        .incoming_buffer_size_total(16 * u64::from(STRANGERS_WINDOW));

    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let mut client = rustls::ClientConfig::builder_with_details(provider, Arc::new(OwnTime))
        .with_protocol_versions(&[&version::TLS13])
        .expect(SUPPORTED)
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    client.alpn_protocols = offered;
    client.resumption = Resumption::disabled();
    let mut client = ClientConfig::new(Arc::new(QuicClientConfig::try_from(client).expect(SUPPORTED)));
    client.transport_config(transport());
    Ok((server, client))
}

/// One short request for each connection.
fn transport() -> Arc<TransportConfig> {
    let mut transport = TransportConfig::default();
    transport
        .max_idle_timeout(IdleTimeout::try_from(IDLE).ok())
        .keep_alive_interval(Some(KEEP_ALIVE))
        .initial_rtt(Duration::from_millis(30))
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .receive_window(VarInt::from_u32(STRANGERS_WINDOW))
        .datagram_receive_buffer_size(None);
    Arc::new(transport)
}

/// Accepts any certificate whose key has signed the handshake.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
