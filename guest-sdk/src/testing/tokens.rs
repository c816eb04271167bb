//! The tokens that the test host issues, by the engine's rules.

use granary_core::api::CallFailure;
use granary_core::guest::wit::tokens::{Grant, Revocation as Order};
use granary_core::id::GrainType;
use granary_core::identity;
use granary_grain::sessions::revocations::Revocation;
use granary_grain::sessions::{Permissions, tokens};

use crate::access::User;

use super::Host;
use super::config::Settings;
use super::notebook::Notes;
use super::users::sdk_user;

impl Host {
    /// Returns the user of a token that a grain has [issued](crate::access::Token), which has an example. `None` if it
    /// is no such token, if it has expired or was revoked, or if its type may no longer issue tokens.
    pub fn user_of(&self, token: &str) -> Option<User> {
        self.notes().user_of(token).as_ref().map(sdk_user)
    }
}

impl Notes {
    pub(super) fn user_of(&self, token: &str) -> Option<identity::User> {
        self.settings.sessions.user_of(&self.settings, token, self.now_ms())
    }

    pub(super) fn issue_token(&self, kind: &GrainType, grant: Grant) -> Result<String, CallFailure> {
        tokens::issue(&self.settings.sessions, &self.settings, kind, grant, self.now_ms())
    }

    pub(super) fn revoke_tokens(&mut self, kind: &GrainType, order: &Order) -> Result<(), CallFailure> {
        let revocation = (self.settings.sessions).revocation(&self.settings, kind, order, self.now_ms())?;
        self.revoke(&revocation);
        Ok(())
    }

    pub(super) fn revoke(&mut self, revocation: &Revocation) {
        let now_ms = self.now_ms();
        self.settings.sessions.revoke(revocation, now_ms);
        #[cfg(feature = "http")]
        self.clients.end_sessions(|user| revocation.covers(user));
    }
}

impl Permissions for Settings {
    fn value(&self, kind: &GrainType, name: &str) -> Option<String> {
        self.values.get(&(kind.as_str().to_owned(), name.to_owned())).cloned()
    }

    fn advice(&self, _: &GrainType, name: &str) -> String {
        format!("set its configuration `{name}` to `true`")
    }
}
