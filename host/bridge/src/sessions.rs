//! A run's tokens. The test has the permissions, and the sockets that end with a session.

use std::sync::{Arc, Mutex, MutexGuard};

use granary_core::api::CallFailure;
use granary_core::guest::wit::tokens::{Grant, Revocation as Order};
use granary_core::id::GrainType;
use granary_core::identity::User;
use granary_grain::sessions::revocations::Revocation;
use granary_grain::sessions::{Permissions, tokens};
use granary_local::Sessions;
use serde_json::{Value, json};

use crate::pipe;
use crate::values::EndUser;

#[derive(Clone)]
pub(crate) struct Tokens(Arc<Mutex<Sessions>>);

/// What the test has passed to `host.configure`.
pub(crate) struct Configured;

impl Tokens {
    pub(crate) fn new(seed: u64) -> Tokens {
        Tokens(Arc::new(Mutex::new(Sessions::new(seed))))
    }

    pub(crate) fn issue(&self, kind: &GrainType, grant: Grant, now_ms: u64) -> Result<String, CallFailure> {
        tokens::issue(&*self.lock(), &Configured, kind, grant, now_ms)
    }

    pub(crate) fn issue_to_visitor(&self, now_ms: u64) -> Result<Value, CallFailure> {
        let (token, visitor) = tokens::issue_to_visitor(&*self.lock(), None, now_ms)?;
        Ok(json!({ "token": token, "user": user_json(&visitor) }))
    }

    /// Null if the token is not valid.
    pub(crate) fn user_of(&self, token: &str, now_ms: u64) -> Value {
        let user = self.lock().user_of(&Configured, token, now_ms);
        user.as_ref().map(user_json).into()
    }

    pub(crate) fn revoke(&self, kind: &GrainType, order: &Order, now_ms: u64) -> Result<(), CallFailure> {
        let revocation = self.lock().revocation(&Configured, kind, order, now_ms)?;
        self.end_sessions(&revocation, now_ms);
        Ok(())
    }

    pub(crate) fn sign_out(&self, token: &str, now_ms: u64) {
        let user = self.lock().user_of(&Configured, token, now_ms);
        if let Some(user) = user.filter(|user| !user.is_visitor()) {
            self.end_sessions(&Revocation::sign_out(&user, now_ms), now_ms);
        }
    }

    fn end_sessions(&self, revocation: &Revocation, now_ms: u64) {
        self.lock().revoke(revocation, now_ms);
        let open: Vec<(String, EndUser)> = pipe::ask(&json!({ "about": "socketUsers" }));
        for (socket, user) in open {
            if revocation.covers(&user.into()) {
                pipe::send(&json!({ "is": "sessionEnded", "socket": socket }));
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Sessions> {
        self.0.lock().expect("a panic ends the process")
    }
}

impl Permissions for Configured {
    fn value(&self, kind: &GrainType, name: &str) -> Option<String> {
        pipe::ask(&json!({ "about": "value", "type": kind.as_str(), "name": name }))
    }

    fn advice(&self, kind: &GrainType, name: &str) -> String {
        format!("call `host.configure('{kind}', {{ '{name}': 'true' }})`")
    }
}

fn user_json(user: &User) -> Value {
    let (subject, claims) = (&*user.subject, &*user.claims);
    json!({ "subject": subject, "claims": claims, "isVisitor": user.is_visitor(), "expiresAt": user.expires_ms })
}
