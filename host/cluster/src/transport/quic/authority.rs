//! The cluster's certificate authority: made by the host that founds the cluster, and kept by the voters, who let other
//! hosts in with it.
//!
//! The authority signs one certificate for each host, which lets that host make certificates for itself and for nobody
//! else (`identity`). So only hosts that join need the authority.
//!
//! **Not here:** joining (`token`), checking certificates (`tls`), passing the authority's key on
//! (`crate::keys`).

use std::fmt;
use std::path::Path;

use granary_core::id::HostId;
use granary_protocol::configuration::config::ClusterId;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm, date_time_ymd,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde::{Deserialize, Serialize};
use time::Duration;

use super::files::AuthorityError;
use super::mirror;
use super::names::host_name;

/// A secret file in the cluster's folder: readable by its owner only.
pub(super) const AUTHORITY_FILE: &str = "authority";
/// How much the clocks of hosts may differ: more than a wrong time zone makes of it.
pub(super) const SKEW: Duration = Duration::hours(24);
/// Bytes of a public key, an uncompressed point of P-256.
const PUBLIC_KEY: usize = 65;

/// The cluster's certificate authority, which lets hosts in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Authority {
    /// The authority's cluster.
    pub(crate) cluster: ClusterId,
    certificate: Vec<u8>,
    key: Vec<u8>,
}

impl Authority {
    /// Makes a new authority for a cluster.
    pub(crate) fn found(cluster: ClusterId) -> Result<Authority, AuthorityError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = params(cluster)?.self_signed(&key)?;
        Ok(Authority {
            cluster,
            certificate: certificate.der().to_vec(),
            key: key.serialize_der(),
        })
    }

    /// Reads the authority from a cluster's folder, if there is one.
    pub(crate) fn open(folder: &Path) -> Result<Option<Authority>, AuthorityError> {
        // A rotation changes both the key and the certificate.
        let replaces = |new: &Authority, old: &Authority| new.key != old.key && new.certificate != old.certificate;
        mirror::read(folder, AUTHORITY_FILE, replaces)
    }

    /// Writes the authority to a cluster's folder.
    pub(crate) fn keep(&self, folder: &Path) -> Result<(), AuthorityError> {
        mirror::keep(folder, AUTHORITY_FILE, self)
    }

    /// Returns the hash that tells this authority from others.
    pub(super) fn fingerprint(&self) -> [u8; 32] {
        *blake3::hash(&self.certificate).as_bytes()
    }

    /// Returns the authority's own certificate.
    pub(crate) fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// Makes a host one of the cluster's: signs its `public_key`, so that the host can make certificates of its own
    /// names.
    pub(crate) fn admit(&self, host: HostId, public_key: &[u8]) -> Result<Vec<u8>, AuthorityError> {
        if public_key.len() != PUBLIC_KEY {
            return Err(AuthorityError::Damaged);
        }
        let key = PrivatePkcs8KeyDer::from(self.key.clone());
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ECDSA_P256_SHA256)?;
        let issuer = Issuer::new(params(self.cluster)?, key);
        let own_names = GeneralSubtree::DnsName(host_name(host, self.cluster));
        let mut params = host_params(host)?;
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![own_names],
            excluded_subtrees: Vec::new(),
        });
        Ok(params.signed_by(&PublicKey(public_key), &issuer)?.der().to_vec())
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}

/// The public half of another host's key.
struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// Parameters of the authority's certificate. Its name is the same on each host, so that an issuer's certificate is
/// found.
fn params(cluster: ClusterId) -> Result<CertificateParams, AuthorityError> {
    signer(format!("Granary cluster {cluster}"), BasicConstraints::Constrained(1))
}

/// Parameters of the certificate with which a host signs its own.
pub(super) fn host_params(host: HostId) -> Result<CertificateParams, AuthorityError> {
    signer(format!("Granary host {host}"), BasicConstraints::Constrained(0))
}

fn signer(name: String, below: BasicConstraints) -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(below);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    // The certificate holds as long as the cluster, and no clock has a part in it. With dates of a wrong clock it might
    // begin in the future, or end once the clock is put right.
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
    Ok(params)
}
