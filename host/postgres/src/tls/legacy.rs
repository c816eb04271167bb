//! Server certificates that libpq accepts and webpki does not: those of X.509 version 1, and those with the name only
//! in their subject. PostgreSQL's manual makes both.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, NameConstraints, SubjectAltName};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_cert::{Certificate, Version};

pub(super) struct Legacy(Certificate);

impl Legacy {
    pub(super) fn parse(der: &CertificateDer<'_>) -> Option<Legacy> {
        Certificate::from_der(der).ok().map(Legacy)
    }

    pub(super) fn is_version_1(&self) -> bool {
        self.0.tbs_certificate().version() == Version::V1
    }

    pub(super) fn constrains_names(&self) -> bool {
        !matches!(self.0.tbs_certificate().get_extension::<NameConstraints>(), Ok(None))
    }

    /// Checks the dates, and that one of `roots` has signed the certificate directly. Longer chains are left to webpki.
    pub(super) fn verify_issuer(
        &self,
        roots: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), Error> {
        let own = self.0.tbs_certificate();
        if now.as_secs() > own.validity().not_after.to_unix_duration().as_secs() {
            return Err(CertificateError::Expired.into());
        }
        if now.as_secs() < own.validity().not_before.to_unix_duration().as_secs() {
            return Err(CertificateError::NotValidYet.into());
        }
        let signed = own.to_der().map_err(|_| CertificateError::BadEncoding)?;
        let used = algorithms
            .iter()
            .filter(|it| is_same(self.0.signature_algorithm(), &it.signature_alg_id()));
        let mut issuers = roots
            .iter()
            .filter_map(Legacy::parse)
            .filter(|root| root.0.tbs_certificate().subject() == own.issuer() && root.may_sign());
        if issuers.any(|issuer| {
            used.clone()
                .any(|it| issuer.has_signed(*it, &signed, self.0.signature().raw_bytes()))
        }) {
            return Ok(());
        }
        Err(Error::General(
            "the server's certificate has X.509 version 1, and no certificate in sslrootcert has signed it directly"
                .to_owned(),
        ))
    }

    /// Whether the subject has this name. As in libpq, that counts only without alternative names of the same kind.
    pub(super) fn has_common_name(&self, name: &ServerName<'_>) -> bool {
        let own = self.0.tbs_certificate();
        let mut attributes = own.subject().iter();
        let common = attributes
            .find(|it| it.oid == COMMON_NAME)
            .and_then(|it| str::from_utf8(it.value.value()).ok());
        let is_same_kind = |other: &GeneralName| match name {
            ServerName::IpAddress(_) => matches!(other, GeneralName::IpAddress(_)),
            _ => matches!(other, GeneralName::DnsName(_)),
        };
        let alternatives = own.get_extension::<SubjectAltName>();
        let counts = alternatives.is_ok_and(|found| found.is_none_or(|(_, names)| !names.0.iter().any(is_same_kind)));
        let name = name.to_str();
        let matches = |common: &str| match common.strip_prefix("*.") {
            Some(domain) => name
                .split_once('.')
                .is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
            None => common.eq_ignore_ascii_case(&name),
        };
        counts && common.is_some_and(matches)
    }

    pub(super) fn verify_handshake(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
        is_tls12: bool,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !is_tls12 {
            let key = self
                .0
                .tbs_certificate()
                .subject_public_key_info()
                .to_der()
                .map_err(|_| CertificateError::BadEncoding)?;
            return verify_tls13_signature_with_raw_key(message, &key.into(), signed, algorithms);
        }
        let mut allowed = algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, all)| *all);
        match allowed.any(|it| self.has_signed(*it, message, signed.signature())) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn may_sign(&self) -> bool {
        let is_root = self.0.tbs_certificate().subject() == self.0.tbs_certificate().issuer();
        (self.is_version_1() && is_root)
            || matches!(self.0.tbs_certificate().get_extension::<BasicConstraints>(), Ok(Some((_, it))) if it.ca)
    }

    fn has_signed(&self, algorithm: &dyn SignatureVerificationAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        let key = self.0.tbs_certificate().subject_public_key_info();
        is_same(&key.algorithm, &algorithm.public_key_alg_id())
            && algorithm
                .verify_signature(key.subject_public_key.raw_bytes(), message, signature)
                .is_ok()
    }
}

/// rustls leaves out the two bytes that start the sequence.
fn is_same(identifier: &AlgorithmIdentifierOwned, contents: &[u8]) -> bool {
    identifier.to_der().is_ok_and(|der| der.get(2..) == Some(contents))
}
