//! The host functions of `wit/webhooks.wit`.

use granary_core::api::CallFailure;
use granary_core::guest::wit::webhooks::Progress;
use granary_core::system::WebhookState;

use crate::staged::TurnEffects;
use crate::turn::scope::Scope;

pub(crate) fn begin(
    scope: &Scope,
    effects: &mut TurnEffects,
    id: String,
    keep_ms: u64,
) -> Result<Progress, CallFailure> {
    Ok(match effects.begin_webhook(&id, keep_ms, scope.env.wall_ms())? {
        WebhookState::New => {
            if let Some(transaction) = scope.transaction() {
                transaction.set_webhook_open(id, true);
            }
            Progress::Unseen
        }
        WebhookState::Running => Progress::Running,
        WebhookState::Done => Progress::Done,
    })
}

pub(crate) fn end(
    scope: &Scope,
    effects: &mut TurnEffects,
    id: String,
    keep_ms: u64,
    is_done: bool,
) -> Result<(), CallFailure> {
    effects.end_webhook(&id, is_done, keep_ms, scope.env.wall_ms())?;
    if let Some(transaction) = scope.transaction().filter(|_| is_done) {
        transaction.set_webhook_open(id, false);
    }
    Ok(())
}
