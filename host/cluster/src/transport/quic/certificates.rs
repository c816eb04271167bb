//! Renews and changes the certificate that this host shows, and keeps the files of its identity and authority intact.

use std::sync::{Arc, MutexGuard};
use std::time::{Duration, SystemTime};

use granary_base::clock::wall;

use super::authority::{AUTHORITY_FILE, Authority};
use super::files::AuthorityError;
use super::identity::{Identity, LEAF};
use super::tls::Credentials;
use super::{Quic, Shown, identity, mirror};

/// How often the certificate's age is looked at. The age is by the wall clock, which counts also while the machine
/// sleeps.
const RENEWAL_LOOK: Duration = Duration::from_secs(60);
/// Pause after a renewal that has failed.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);

impl Quic {
    /// Makes a new certificate for later connections when the present one has passed half of its time, or the wall
    /// clock was put back. Returns whether there is a new one.
    pub(super) fn renew_if_due(&self, now: SystemTime) -> Result<bool, AuthorityError> {
        let mut shown = self.shown();
        let age = now.duration_since(shown.made);
        if age.is_ok_and(|age| age < LEAF.unsigned_abs() / 2) {
            return Ok(false);
        }
        self.show(&mut shown)?;
        Ok(true)
    }

    fn show(&self, held: &mut Shown) -> Result<(), AuthorityError> {
        let credentials = Credentials::new(&held.identity, self.known.mine, self.wire)?;
        self.endpoint.set_server_config(Some(credentials.server.clone()));
        (held.credentials, held.made) = (credentials, wall());
        Ok(())
    }

    /// Changes this host's identity: writes it first, then shows it on connections that are made from now on. Waits for
    /// the disk.
    pub(crate) fn change_identity<T>(
        &self,
        change: impl FnOnce(&mut Identity) -> Result<T, AuthorityError>,
    ) -> Result<T, AuthorityError> {
        let _one = self.changes.lock().expect("no panic under this lock");
        let mut identity = self.identity();
        let changed = change(&mut identity)?;
        identity.keep(&self.folder)?;
        let mut held = self.shown();
        held.identity = identity;
        self.show(&mut held)?;
        Ok(changed)
    }

    /// Lets others in by this authority from now on. Fails with `Damaged` if the authority isn't believed. Waits for
    /// the disk.
    pub(crate) fn take_authority(&self, authority: Authority) -> Result<(), AuthorityError> {
        let _one = self.changes.lock().expect("no panic under this lock");
        if authority.cluster != self.cluster || !self.identity().believes(&authority.fingerprint()) {
            return Err(AuthorityError::Damaged);
        }
        authority.keep(&self.folder)?;
        self.shown().authority = Some(authority);
        Ok(())
    }

    fn shown(&self) -> MutexGuard<'_, Shown> {
        self.credentials.lock().expect("no panic under this lock")
    }

    pub(super) fn credentials(&self) -> Credentials {
        self.shown().credentials.clone()
    }

    /// Returns the cluster's authority, if this host has it and still believes it.
    pub(crate) fn authority(&self) -> Option<Authority> {
        let held = self.shown();
        let authority = held.authority.as_ref()?;
        held.identity
            .believes(&authority.fingerprint())
            .then(|| authority.clone())
    }

    pub(crate) fn identity(&self) -> Identity {
        self.shown().identity.clone()
    }

    /// Repairs the files of the identity and the authority from memory, and returns the names of the damaged ones.
    pub(crate) fn verify_files(&self) -> Result<Vec<&'static str>, AuthorityError> {
        let _one = self.changes.lock().expect("no panic under this lock");
        let mut damaged =
            Vec::from_iter(mirror::verify(&self.folder, identity::FILE, &self.identity())?.then_some(identity::FILE));
        if let Some(authority) = self.authority() {
            damaged.extend(mirror::verify(&self.folder, AUTHORITY_FILE, &authority)?.then_some(AUTHORITY_FILE));
        }
        Ok(damaged)
    }
}

pub(super) async fn renew(quic: Arc<Quic>) {
    loop {
        // A failed handshake may mean that a clock was set, on either side.
        let _ = tokio::time::timeout(RENEWAL_LOOK, quic.doubts.notified()).await;
        match quic.renew_if_due(wall()) {
            Ok(true) => tracing::info!("renewed this host's certificate"),
            Ok(false) => {}
            Err(error) => {
                tracing::error!(%error, "cannot renew this host's certificate");
                tokio::time::sleep(RENEWAL_PAUSE).await;
            }
        }
    }
}
