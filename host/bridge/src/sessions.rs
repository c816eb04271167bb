//! A run's tokens. The test has the permissions, and the sockets that end with a session.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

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

#[derive(Default)]
pub(crate) struct Tokens {
    sessions: Mutex<Sessions>,
    /// The latest time that a turn or a command has seen. A turn's own would date a revocation before its callees' tokens.
    now_ms: AtomicU64,
}

/// What the test has passed to `host.configure`.
pub(crate) struct Configured;

impl Tokens {
    pub(crate) fn set_time(&self, now_ms: u64) {
        self.now_ms.store(now_ms, Ordering::Relaxed);
    }

    pub(crate) fn issue(&self, kind: &GrainType, grant: Grant) -> Result<String, CallFailure> {
        tokens::issue(&*self.lock(), &Configured, kind, grant, self.now_ms())
    }

    pub(crate) fn issue_to_visitor(&self) -> Result<Value, CallFailure> {
        let (token, visitor) = tokens::issue_to_visitor(&*self.lock(), None, self.now_ms())?;
        Ok(json!({ "token": token, "user": user_json(&visitor) }))
    }

    /// Null if the token is not valid.
    pub(crate) fn user_of(&self, token: &str) -> Value {
        let user = self.lock().user_of(&Configured, token, self.now_ms());
        user.as_ref().map(user_json).into()
    }

    pub(crate) fn revoke(&self, kind: &GrainType, order: &Order) -> Result<(), CallFailure> {
        let revocation = self.lock().revocation(&Configured, kind, order, self.now_ms())?;
        self.end_sessions(&revocation);
        Ok(())
    }

    pub(crate) fn sign_out(&self, token: &str) {
        let user = self.lock().user_of(&Configured, token, self.now_ms());
        if let Some(user) = user.filter(|user| !user.is_visitor()) {
            self.end_sessions(&Revocation::sign_out(&user, self.now_ms()));
        }
    }

    fn end_sessions(&self, revocation: &Revocation) {
        self.lock().revoke(revocation, self.now_ms());
        let open: Vec<(String, EndUser)> = pipe::ask(&json!({ "about": "socketUsers" }));
        for (socket, user) in open {
            if revocation.covers(&user.into()) {
                pipe::send(&json!({ "is": "sessionEnded", "socket": socket }));
            }
        }
    }

    fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().expect("a panic ends the process")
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
