//! Ends sessions on all hosts, and tells their open connections.
//!
//! Revocations are part of the configuration table. So every host checks them in its own memory, and gets them as it gets
//! any change: pushed before the reply, by polling, and from a quorum before it serves.
//!
//! **Not here:** which tokens a revocation covers (`granary_grain::sessions`).

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_base::boxed;
use granary_base::clock::wall_millis;
use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::tokens;
use granary_core::id::GrainType;
use granary_core::identity::User;
use granary_grain::sessions;
use granary_grain::sessions::revocations::{Revocation, Revocations, user_key};
use tokio::sync::Notify;

use super::TypeConfigs;
use super::table::Edit;

/// A revocation wakes one in this many of a host's connections. It is a prime, to spread the pairs of letters.
const GROUPS: usize = 1021;
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct Sessions {
    groups: Box<[Notify]>,
    /// What the next change of the table will add.
    pending: Mutex<Vec<Revocation>>,
    /// Held during such a change, while further revocations gather.
    batch: tokio::sync::Mutex<()>,
}

impl Default for Sessions {
    fn default() -> Sessions {
        Sessions {
            groups: (0..GROUPS).map(|_| Notify::new()).collect(),
            pending: Mutex::default(),
            batch: tokio::sync::Mutex::default(),
        }
    }
}

impl Sessions {
    /// Wakes the connections that a new version of the table may concern.
    pub(super) fn announce(&self, before: Option<Revocations<'_>>, after: Option<Revocations<'_>>) {
        let is_new = |(key, value): &(&String, &String)| before.and_then(|it| it.0.get(*key)) != Some(*value);
        for (key, _) in after.iter().flat_map(|it| it.0).filter(is_new) {
            self.group(key).notify_waiters();
        }
    }

    fn group(&self, key: &str) -> &Notify {
        &self.groups[key.bytes().take(2).fold(0, |sum, byte| sum << 7 | usize::from(byte)) % GROUPS]
    }
}

impl TypeConfigs {
    /// Whether the session of this user's token has ended.
    pub fn is_revoked(&self, user: &User) -> bool {
        self.table().revocations().is_some_and(|all| all.cover(user))
    }

    /// Completes when the session of this user's token has ended.
    pub async fn until_revoked(&self, user: &User) {
        let group = self.sessions.group(&user_key(&user.subject));
        loop {
            let mut changed = pin!(group.notified());
            changed.as_mut().enable();
            if self.is_revoked(user) {
                return;
            }
            changed.await;
        }
    }

    /// How many revocations are stored.
    pub fn revocations(&self) -> usize {
        self.table().revocations().map_or(0, |all| all.0.len())
    }

    /// Ends one session of a user, or all of them. `lifetime_ms` is the longest for which one of their tokens is valid.
    #[boxed]
    pub async fn revoke_user(
        self: &Arc<Self>,
        subject: &str,
        session: Option<&str>,
        lifetime_ms: Option<u64>,
    ) -> Result<(), CallFailure> {
        let revocation = sessions::revocation(&**self, subject, session, lifetime_ms, wall_millis())?;
        self.revoke(revocation).await
    }

    /// Stores a revocation durably. The hosts that this one can reach obey it when this returns.
    #[boxed]
    pub async fn revoke(self: &Arc<Self>, revocation: Revocation) -> Result<(), CallFailure> {
        let pending = || self.sessions.pending.lock().expect("no panic under this lock");
        let is_stored = || self.table().revocations().is_some_and(|all| all.include(&revocation));
        pending().push(revocation.clone());
        let _batch = self.sessions.batch.lock().await;
        if is_stored() {
            return Ok(());
        }
        // An earlier batch may have taken it and failed.
        let mut batch = vec![revocation.clone()];
        batch.append(&mut pending());
        self.apply_to_all(Edit::Revoke(batch, wall_millis())).await?;
        if is_stored() {
            return Ok(());
        }
        tracing::error!("cannot end a session: too many revocations are stored; issue tokens with a shorter lifetime");
        let detail = "the session has not ended, because too many revocations are stored";
        Err(CallFailure::before(Code::Quota, detail))
    }

    /// Drops expired revocations now and then, until the task is dropped. Each new one does that too.
    #[boxed]
    pub async fn sweep_revocations(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let now_ms = wall_millis();
            if self.table().revocations().is_some_and(|all| all.have_expired(now_ms))
                && let Err(failure) = self.apply_to_all(Edit::Revoke(Vec::new(), now_ms)).await
            {
                tracing::warn!(%failure, "cannot drop expired revocations; will retry");
            }
        }
    }

    /// The host function `tokens.revoke`.
    pub(crate) async fn revoke_for_guest(
        self: &Arc<Self>,
        kind: &GrainType,
        order: tokens::Revocation,
    ) -> Result<(), CallFailure> {
        sessions::check_may_revoke(&**self, kind)?;
        self.revoke_user(&order.subject, order.session.as_deref(), order.lifetime_ms)
            .await
    }
}
