//! The webhooks that a running turn begins and ends. The rules are in `granary_core::system::webhooks`.

use granary_core::api::{CallFailure, Code};
use granary_core::id::CallId;
use granary_core::system::{Webhook, WebhookState};

use crate::staged::TurnEffects;

/// IDs per grain, which take about 100 MB of memory. Every image and full copy of the grain carries them.
const WEBHOOK_LIMIT: usize = 1_000_000;
const KEEP_LIMIT_MS: u64 = 90 * 24 * 3_600_000;
/// IDs expire in groups, at most this part of their time late, so that they do not wake their grain one by one.
const EXPIRY_GROUPS: u64 = 32;

impl TurnEffects {
    /// Looks a delivery up. A new one counts as running from now on if the turn is a task's step.
    pub fn begin_webhook(&mut self, id: &str, keep_ms: u64, now_ms: u64) -> Result<WebhookState, CallFailure> {
        let (key, expires_ms, own) = (key(id), self.expiry(keep_ms, now_ms)?, self.running_task());
        let is_alive = |task| Some(task) == own || self.tasks().is_some_and(|tasks| tasks.is_unfinished(task));
        match self.webhook(key).map(|known| known.task) {
            Some(None) => return Ok(WebhookState::Done),
            Some(Some(task)) if is_alive(task) => return Ok(WebhookState::Running),
            Some(Some(_)) => {}
            None => self.check_webhook_room()?,
        }
        if own.is_some() {
            self.webhooks.insert(key, Some(Webhook { expires_ms, task: own }));
        }
        Ok(WebhookState::New)
    }

    /// Records a delivery that has been begun, or else lets it be begun again.
    pub fn end_webhook(&mut self, id: &str, is_done: bool, keep_ms: u64, now_ms: u64) -> Result<(), CallFailure> {
        let (key, expires_ms) = (key(id), self.expiry(keep_ms, now_ms)?);
        let known = self.webhook(key);
        if is_done && known.is_none() {
            self.check_webhook_room()?;
        }
        if is_done || known.is_some_and(|known| known.task.is_some()) {
            self.webhooks
                .insert(key, is_done.then_some(Webhook { expires_ms, task: None }));
        }
        Ok(())
    }

    fn expiry(&self, keep_ms: u64, now_ms: u64) -> Result<u64, CallFailure> {
        if !(1..=KEEP_LIMIT_MS).contains(&keep_ms) {
            let detail = format!("a webhook's ID can be kept for 1 ms to 90 days, not for {keep_ms} ms");
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        Ok(match self.has_exact_expiries {
            true => now_ms + keep_ms,
            false => (now_ms + keep_ms).next_multiple_of(keep_ms.div_ceil(EXPIRY_GROUPS)),
        })
    }

    fn webhook(&self, key: CallId) -> Option<Webhook> {
        let committed = || self.base.as_ref()?.webhooks.as_ref()?.all.get(&key).copied();
        self.webhooks.get(&key).copied().unwrap_or_else(committed)
    }

    fn check_webhook_room(&self) -> Result<(), CallFailure> {
        let committed = self.base.as_ref().and_then(|base| base.webhooks.as_ref());
        if committed.map_or(0, |it| it.all.len()) + self.webhooks.len() < WEBHOOK_LIMIT {
            return Ok(());
        }
        let detail = format!(
            "the grain already remembers {WEBHOOK_LIMIT} webhooks: keep them for less long, or spread them over more grains"
        );
        Err(CallFailure::before(Code::Quota, detail))
    }
}

/// IDs are stored under this hash, so it must never change.
fn key(id: &str) -> CallId {
    let hash = blake3::derive_key("granary 2026 ID of a webhook", id.as_bytes());
    CallId(std::array::from_fn(|at| hash[at]))
}
