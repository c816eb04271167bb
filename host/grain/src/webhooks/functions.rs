//! The functions `delivery.*` of the reserved type `#host`. `docs/reference/handler-protocol.md` specifies them.

use granary_core::api::CallFailure;
use granary_core::system::WebhookState;
use serde::Deserialize;

use crate::staged::TurnEffects;
use crate::turn::scope::{Scope, invalid_arguments, unknown_function};

#[derive(Default, Deserialize)]
#[serde(default)]
struct Arguments {
    id: String,
    keep_ms: u64,
    is_done: bool,
}

/// Returns the function's result as JSON.
pub(crate) fn call(scope: &Scope, effects: &mut TurnEffects, name: &str, args: &[u8]) -> Result<Vec<u8>, CallFailure> {
    let Arguments { id, keep_ms, is_done } =
        serde_json::from_slice(args).map_err(|why| invalid_arguments(name, why))?;
    scope.check_commits()?;
    let now_ms = scope.env.wall_ms();
    let result = match name {
        "delivery.begin" => match effects.begin_webhook(&id, keep_ms, now_ms)? {
            WebhookState::New => r#""new""#,
            WebhookState::Running => r#""running""#,
            WebhookState::Done => r#""done""#,
        },
        "delivery.end" => effects.end_webhook(&id, is_done, keep_ms, now_ms).map(|()| "null")?,
        _ => return Err(unknown_function(name)),
    };
    Ok(result.into())
}
