//! Keeps the revocations of a run's tokens. `granary_grain::sessions` has their rules.

use std::cell::Cell;
use std::collections::BTreeMap;

use granary_core::api::CallFailure;
use granary_core::guest::wit::tokens::Revocation as Order;
use granary_core::id::GrainType;
use granary_core::identity::User;
use granary_grain::sessions::revocations::{self, Revocation, Revocations};
use granary_grain::sessions::{self, Issuer, Permissions, tokens};

/// It is no secret, so that a seed gives the same tokens in every run.
const KEY: [u8; 32] = *b"the key of granary's test hosts.";

/// The issuer of a run's tokens.
#[derive(Debug, Default)]
pub struct Sessions {
    draws: Cell<u64>,
    revocations: BTreeMap<String, String>,
}

impl Sessions {
    /// The user of a token that is valid and not revoked.
    pub fn user_of(&self, permissions: &dyn Permissions, token: &str, now_ms: u64) -> Option<User> {
        let user = tokens::verify(self, permissions, token, now_ms).ok()?;
        (!Revocations(&self.revocations).cover(&user)).then_some(user)
    }

    /// What the host function `tokens.revoke` has to [store](Self::revoke).
    pub fn revocation(
        &self,
        permissions: &dyn Permissions,
        kind: &GrainType,
        order: &Order,
        now_ms: u64,
    ) -> Result<Revocation, CallFailure> {
        sessions::check_may_revoke(permissions, kind)?;
        sessions::revocation(
            self,
            &order.subject,
            order.session.as_deref(),
            order.lifetime_ms,
            now_ms,
        )
    }

    /// Ends the sessions that a revocation covers. Their sockets are up to the caller.
    pub fn revoke(&mut self, revocation: &Revocation, now_ms: u64) {
        revocations::update(&mut self.revocations, std::slice::from_ref(revocation), now_ms);
    }
}

impl Issuer for Sessions {
    fn fill_random(&self, bytes: &mut [u8]) {
        let draw = self.draws.replace(self.draws.get() + 1);
        let mut hasher = blake3::Hasher::new_keyed(&KEY);
        hasher.update(&draw.to_le_bytes()).finalize_xof().fill(bytes);
    }

    fn latest_revocation_ms(&self, subject: &str) -> Option<u64> {
        Revocations(&self.revocations).latest_ms(subject)
    }

    fn sign(&self, text: &[u8]) -> Result<Vec<u8>, CallFailure> {
        Ok(blake3::keyed_hash(&KEY, text).as_bytes().to_vec())
    }

    fn has_signed(&self, text: &[u8], signature: &[u8]) -> bool {
        blake3::keyed_hash(&KEY, text) == *signature
    }
}
