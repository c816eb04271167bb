//! The host functions of `wit/webhooks.wit`.

use granary_core::api::CallFailure;
use granary_core::guest::wit::webhooks::Progress;
use granary_core::system::WebhookState;

use crate::staged::TurnEffects;
use crate::turn::scope::Scope;

pub(crate) fn begin(scope: &Scope, effects: &mut TurnEffects, id: &str, keep_ms: u64) -> Result<Progress, CallFailure> {
    Ok(match effects.begin_webhook(id, keep_ms, scope.env.wall_ms())? {
        WebhookState::New => Progress::Unseen,
        WebhookState::Running => Progress::Running,
        WebhookState::Done => Progress::Done,
    })
}
