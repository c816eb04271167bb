//! Signs users' tokens with a key that derives from `--secret-key-file`, which all hosts share.
//!
//! **Not here:** what a token says and when it is valid (`granary_grain::sessions`).

use granary_base::clock::wall_millis;
use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::tokens::Grant;
use granary_core::id::GrainType;
use granary_core::identity::User;
use granary_grain::sessions::{Issuer, Permissions, tokens};
use ring::hmac;

use super::TypeConfigs;

impl TypeConfigs {
    /// A token for a new visitor, or a later one for a known visitor.
    pub fn issue_visitor_token(&self, known: Option<&User>) -> Result<(String, User), CallFailure> {
        tokens::issue_to_visitor(self, known, wall_millis())
    }

    /// The host function `tokens.issue`.
    pub(crate) fn issue_user_token(&self, kind: &GrainType, grant: Grant) -> Result<String, CallFailure> {
        tokens::issue(self, self, kind, grant, wall_millis())
    }

    /// The error says what is wrong with the token. It may have been [revoked](Self::is_revoked).
    pub fn verify_token(&self, token: &str) -> Result<User, &'static str> {
        tokens::verify(self, self, token, wall_millis())
    }
}

impl Issuer for TypeConfigs {
    fn fill_random(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the kernel's random numbers are there once the system has started");
    }

    fn latest_revocation_ms(&self, subject: &str) -> Option<u64> {
        self.table().revocations()?.latest_ms(subject)
    }

    fn sign(&self, text: &[u8]) -> Result<Vec<u8>, CallFailure> {
        let detail = "this host has no key to sign tokens with: start every host with the same --secret-key-file";
        let key = self
            .sealing_key(false)
            .ok_or_else(|| CallFailure::before(Code::Internal, detail))?;
        Ok(hmac::sign(&key.tokens, text).as_ref().to_vec())
    }

    fn has_signed(&self, text: &[u8], signature: &[u8]) -> bool {
        let mut keys = self.key.iter().chain(&self.previous_key);
        keys.any(|key| hmac::verify(&key.tokens, text, signature).is_ok())
    }
}

impl Permissions for TypeConfigs {
    fn value(&self, kind: &GrainType, name: &str) -> Option<String> {
        self.of(kind).values.get(name).cloned()
    }

    fn advice(&self, kind: &GrainType, name: &str) -> String {
        format!("run `granary config set {kind} {name} true`")
    }
}
