//! Verifies the host at the other end: its certificate is signed by a host of the cluster that an authority has let in.
//!
//! **Not here:** who believes which authority ([`identity`](super::identity)).

use std::sync::Arc;

use granary_base::clock::unix_time;
use granary_core::id::HostId;
use granary_protocol::configuration::config::ClusterId;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::time_provider::TimeProvider;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};

use super::files::AuthorityError;
use super::names::{cluster_name, host_name};

/// Makes a store of believed authorities.
pub(super) fn store(roots: impl Iterator<Item = CertificateDer<'static>>) -> Result<RootCertStore, AuthorityError> {
    let mut store = RootCertStore::empty();
    for root in roots {
        store.add(root).map_err(|_| AuthorityError::Damaged)?;
    }
    Ok(store)
}

/// Checks that others who believe these authorities take a chain of certificates for this host's.
pub(super) fn check(
    chain: &[CertificateDer<'static>],
    roots: impl Iterator<Item = CertificateDer<'static>>,
    (host, cluster): (HostId, ClusterId),
) -> Result<(), AuthorityError> {
    let verifier = HostVerifier {
        believed: Believed::These(Arc::new(store(roots)?)),
        any: cluster_name(cluster),
        provider: Arc::new(granary_base::tls::provider()),
    };
    let name = ServerName::try_from(host_name(host, cluster)).map_err(|_| AuthorityError::Damaged)?;
    let now = UnixTime::since_unix_epoch(unix_time());
    let verified = verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], now);
    verified.map(|_| ()).map_err(|_| AuthorityError::Damaged)
}

/// The clock by which certificates hold.
#[derive(Debug)]
pub(super) struct OwnTime;

impl TimeProvider for OwnTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(unix_time()))
    }
}

/// The authorities that a verifier believes.
#[derive(Debug)]
pub(super) enum Believed {
    These(Arc<RootCertStore>),
    /// The authority with this fingerprint, which the other side has to send along.
    Fingerprint([u8; 32]),
}

/// Verifies the other side's certificate.
#[derive(Debug)]
pub(super) struct HostVerifier {
    pub(super) believed: Believed,
    /// The name that stands for any host of the cluster.
    pub(super) any: String,
    pub(super) provider: Arc<CryptoProvider>,
}

impl HostVerifier {
    fn algorithms(&self) -> &WebPkiSupportedAlgorithms {
        &self.provider.signature_verification_algorithms
    }

    fn roots(&self, shown: &[CertificateDer<'_>]) -> Result<Arc<RootCertStore>, rustls::Error> {
        match &self.believed {
            Believed::These(roots) => Ok(roots.clone()),
            Believed::Fingerprint(fingerprint) => {
                let unknown = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
                let authority = shown
                    .iter()
                    .find(|certificate| blake3::hash(certificate) == *fingerprint)
                    .ok_or(unknown)?;
                let mut roots = RootCertStore::empty();
                roots.add(authority.clone().into_owned())?;
                Ok(Arc::new(roots))
            }
        }
    }
}

impl ServerCertVerifier for HostVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let roots = self.roots(intermediates)?;
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms().all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, intermediates, now, algorithms)?;
        let any = matches!(server_name, ServerName::DnsName(name) if name.as_ref() == self.any);
        if !any {
            verify_server_name(&certificate, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, self.algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, self.algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms().supported_schemes()
    }
}
