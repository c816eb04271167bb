//! TLS to the database, with libpq's levels of verification.

mod legacy;

use std::path::Path;
use std::sync::Arc;

use granary_base::text_file;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_postgres_rustls::MakeRustlsConnect;

use self::legacy::Legacy;
use crate::config::{TlsSettings, Verifies};

#[derive(Debug)]
struct Verifier {
    verifies: Verifies,
    /// The certificates of `sslrootcert`. A self-signed server presents one of them itself.
    pinned: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Reads the files that the settings name.
pub(crate) fn connector(settings: &TlsSettings) -> Result<MakeRustlsConnect, String> {
    let provider = Arc::new(granary_base::tls::provider());
    let (mut roots, mut pinned) = (RootCertStore::empty(), Vec::new());
    match (&settings.roots, settings.verifies) {
        (_, Verifies::Nothing) => {}
        (Some(path), _) => pinned = certificates("sslrootcert", path)?,
        (None, _) => _ = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs),
    }
    roots.add_parsable_certificates(pinned.iter().cloned());
    let verifier = Verifier {
        verifies: settings.verifies,
        pinned,
        roots,
        algorithms: provider.signature_verification_algorithms,
    };
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?.dangerous();
    let builder = builder.with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match &settings.identity {
        None => builder.with_no_client_auth(),
        Some((chain, key)) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity(chain, key)?)))
        }
    };
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(MakeRustlsConnect::new(config))
}

/// Reads a client certificate and its key, and checks that they belong together.
pub(crate) fn identity(chain: &Path, key: &Path) -> Result<CertifiedKey, String> {
    let parsed = PrivateKeyDer::from_pem_slice(read("sslkey", key)?.as_bytes());
    let key = parsed.map_err(|_| format!("sslkey {} has no unencrypted private key", key.display()))?;
    CertifiedKey::from_der(certificates("sslcert", chain)?, key, &granary_base::tls::provider())
        .map_err(|error| format!("cannot use sslcert with sslkey: {error}"))
}

fn read(option: &str, path: &Path) -> Result<String, String> {
    text_file::read_pem(path).map_err(|error| format!("cannot read {option} {}: {error}", path.display()))
}

fn certificates(option: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read(option, path)?.as_bytes()).collect();
    let found = parsed.ok().filter(|found| !found.is_empty());
    found.ok_or_else(|| format!("{option} {} has no valid PEM certificate", path.display()))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // webpki applies name constraints only to the alternative names of version 3.
        let mut issuers = self.pinned.iter().chain(intermediates).filter_map(Legacy::parse);
        let is_free = !self.pinned.is_empty() && !issuers.any(|issuer| issuer.constrains_names());
        let (parsed, old) = (ParsedCertificate::try_from(own), Legacy::parse(own).filter(|_| is_free));
        if self.verifies != Verifies::Nothing && !self.pinned.contains(own) {
            match old.as_ref().filter(|old| old.is_version_1()) {
                Some(old) => old.verify_issuer(&self.pinned, now, self.algorithms.all)?,
                None => verify_server_cert_signed_by_trust_anchor(
                    parsed.as_ref().map_err(Clone::clone)?,
                    &self.roots,
                    intermediates,
                    now,
                    self.algorithms.all,
                )?,
            }
        }
        if self.verifies == Verifies::Name && !old.is_some_and(|old| old.has_common_name(name)) {
            verify_server_name(&parsed?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match Legacy::parse(certificate).filter(Legacy::is_version_1) {
            Some(old) => old.verify_handshake(message, signed, &self.algorithms, true),
            None => verify_tls12_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match Legacy::parse(certificate).filter(Legacy::is_version_1) {
            Some(old) => old.verify_handshake(message, signed, &self.algorithms, false),
            None => verify_tls13_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
