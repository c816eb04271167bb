//! This host's identity: its own key, the authority's certificate for that key, and the authorities that the host
//! believes.
//!
//! With its certificate the host signs for names below its own, and for no others. So the host itself renews the
//! certificate that it shows to others, which holds for a day and names one start. The file is written and synced
//! before the host speaks as one of the cluster. The file says whether the host founded the cluster or joined it, so
//! that nobody has to guess.
//!
//! **Not here:** letting hosts in (`authority`), checking other hosts (`tls`).

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;

use granary_base::clock::wall;
use granary_core::id::{HostId, Lsn};
use granary_protocol::configuration::config::ClusterId;
use granary_protocol::membership::Life;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};

use super::authority::{Authority, SKEW, host_params};
use super::files::AuthorityError;
use super::names::{host_name, life_name};
use super::token::JoinToken;
use super::{mirror, verifier};

/// A secret file in the cluster's folder: readable by its owner only.
pub(super) const FILE: &str = "identity";
/// How long a host's certificate for others holds. The host renews it after half of that.
pub(super) const LEAF: Duration = Duration::hours(24);
/// How many authorities are believed at a time: one, another one while it takes over, and one more after an interrupted
/// change.
const ROOTS_MOST: usize = 3;

/// How a host became one of the cluster's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Origin {
    /// The host was the cluster's first.
    Founded,
    /// Another host let this one in.
    Joined,
}

/// A host's identity in its cluster: its key, its certificate, and the authorities that it believes.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) cluster: ClusterId,
    pub(crate) host: HostId,
    pub(crate) origin: Origin,
    /// Certificates of believed authorities; the first has signed this host's.
    roots: Vec<Vec<u8>>,
    /// The authority's certificate for this host's key.
    certificate: Vec<u8>,
    key: Vec<u8>,
    /// Addresses of other hosts when this one joined.
    pub(crate) hosts: Vec<(HostId, SocketAddr)>,
    /// Hash of the token that let this host in last: settings may name it for ever.
    token: Option<[u8; 32]>,
}

/// A host with a key for which it wants a certificate.
pub(crate) struct Applicant {
    host: HostId,
    key: KeyPair,
}

/// A host's certificate for others, with its key and the certificates behind it.
pub(super) struct Leaf {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
}

impl Applicant {
    pub(crate) fn new(host: HostId) -> Result<Applicant, AuthorityError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Applicant { host, key })
    }

    /// Returns the public half of the key.
    pub(crate) fn public_key(&self) -> &[u8] {
        self.key.public_key_raw()
    }

    /// Returns the host's identity with an authority's certificate. Fails with `Damaged` if the certificate isn't for
    /// the host's key.
    pub(crate) fn admitted(
        self,
        cluster: ClusterId,
        origin: Origin,
        root: Vec<u8>,
        certificate: Vec<u8>,
    ) -> Result<Identity, AuthorityError> {
        let identity = Identity {
            cluster,
            host: self.host,
            origin,
            roots: vec![root],
            certificate,
            key: self.key.serialize_der(),
            hosts: Vec::new(),
            token: None,
        };
        identity.check()?;
        Ok(identity)
    }
}

impl Identity {
    /// Makes an identity for a host that has the authority.
    pub(crate) fn of(authority: &Authority, host: HostId, origin: Origin) -> Result<Identity, AuthorityError> {
        let applicant = Applicant::new(host)?;
        let certificate = authority.admit(host, applicant.public_key())?;
        applicant.admitted(authority.cluster, origin, authority.certificate().to_vec(), certificate)
    }

    /// Keeps which token let this host in, and where the others were.
    pub(super) fn welcomed(&mut self, token: &JoinToken, hosts: Vec<(HostId, SocketAddr)>) {
        self.hosts = hosts;
        self.token = Some(fingerprint_of(token));
    }

    /// Returns whether this token has let the host in already.
    pub(crate) fn was_let_in_by(&self, token: &JoinToken) -> bool {
        self.token == Some(fingerprint_of(token))
    }

    /// Reads the host's identity from a cluster's folder, if there is one.
    pub(crate) fn open(folder: &Path, host: HostId) -> Result<Option<Identity>, AuthorityError> {
        match Identity::read(folder)? {
            Some(identity) if identity.host != host => Err(AuthorityError::Foreign(identity.host)),
            found => Ok(found),
        }
    }

    /// Reads the identity from a cluster's folder, whichever host it belongs to.
    pub(super) fn read(folder: &Path) -> Result<Option<Identity>, AuthorityError> {
        let is_sound = |identity: &Identity| !identity.roots.is_empty() && identity.check().is_ok();
        // Every change brings another certificate or another number of trusted authorities.
        let differs =
            |new: &Identity, old: &Identity| new.certificate != old.certificate || new.roots.len() != old.roots.len();
        match mirror::read(folder, FILE, |new, old| differs(new, old) && is_sound(new))? {
            Some(identity) if !is_sound(&identity) => Err(AuthorityError::Damaged),
            found => Ok(found),
        }
    }

    /// Writes the identity to a cluster's folder.
    pub(crate) fn keep(&self, folder: &Path) -> Result<(), AuthorityError> {
        mirror::keep(folder, FILE, self)
    }

    /// Returns the certificates of believed authorities; the first has signed this host's.
    pub(super) fn roots(&self) -> impl Iterator<Item = CertificateDer<'static>> {
        self.roots.iter().map(|root| root.clone().into())
    }

    /// Returns whether this host believes an authority.
    pub(crate) fn believes(&self, fingerprint: &[u8; 32]) -> bool {
        self.roots.iter().any(|root| blake3::hash(root) == *fingerprint)
    }

    /// Believes one more authority. The one that has signed this host's certificate stays believed.
    pub(crate) fn believe(&mut self, root: Vec<u8>) {
        if !self.roots.contains(&root) {
            self.roots.truncate(ROOTS_MOST - 1);
            self.roots.push(root);
        }
    }

    /// Believes no authority but the one that has signed this host's certificate.
    pub(crate) fn believe_one(&mut self) {
        self.roots.truncate(1);
    }

    /// Returns the public half of this host's key.
    pub(crate) fn public_key(&self) -> Result<Vec<u8>, AuthorityError> {
        Ok(self.key_pair()?.public_key_raw().to_vec())
    }

    /// Changes to another authority, which has signed this host's key. The earlier one is still believed.
    pub(crate) fn adopt(&mut self, root: Vec<u8>, certificate: Vec<u8>) -> Result<(), AuthorityError> {
        let mut next = self.clone();
        next.roots.retain(|known| *known != root);
        next.roots.insert(0, root);
        next.roots.truncate(ROOTS_MOST);
        next.certificate = certificate;
        next.check()?;
        *self = next;
        Ok(())
    }

    /// Makes a certificate for one of this host's starts.
    pub(super) fn leaf(&self, life: Life) -> Result<Leaf, AuthorityError> {
        let issuer = Issuer::new(host_params(self.host)?, self.key_pair()?);
        let own = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let names = vec![
            host_name(self.host, self.cluster),
            life_name(life, self.host, self.cluster),
        ];
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, "Granary host");
        let now = OffsetDateTime::from(wall());
        params.not_before = now - SKEW;
        params.not_after = now + LEAF + SKEW;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&own, &issuer)?;
        let mut chain = vec![certificate.der().clone(), self.certificate.clone().into()];
        // A new host may have only the authority's fingerprint, and has to see the certificate.
        chain.extend(self.roots().take(1));
        Ok(Leaf {
            chain,
            key: PrivatePkcs8KeyDer::from(own.serialize_der()).into(),
        })
    }

    /// Checks that others would believe this host's certificate: its authority has signed this host's key, for its
    /// names.
    fn check(&self) -> Result<(), AuthorityError> {
        let life = Life {
            incarnation: 0,
            draw: 0,
            began: Lsn(0),
        };
        let Leaf { chain, .. } = self.leaf(life)?;
        verifier::check(&chain, self.roots().take(1), (self.host, self.cluster))
    }

    fn key_pair(&self) -> Result<KeyPair, AuthorityError> {
        let key = PrivatePkcs8KeyDer::from(self.key.clone());
        Ok(KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ECDSA_P256_SHA256)?)
    }
}

fn fingerprint_of(token: &JoinToken) -> [u8; 32] {
    *blake3::hash(&token.secret).as_bytes()
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("cluster", &self.cluster)
            .field("host", &self.host)
            .finish_non_exhaustive()
    }
}
