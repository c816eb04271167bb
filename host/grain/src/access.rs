//! Whether an end user may call a method or subscribe to a topic.
//!
//! A driver asks before it looks at any cache, so that a cached reply needs the same authorization as a new one. If the grain
//! turns out to run another revision, its turn compares the rules.

use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::id::{GrainName, RequestId};
use granary_core::identity::{Identity, User};
use granary_core::message::{Envelope, Principal};
use granary_core::time::Time;
use granary_schema::description::Action;

use crate::deployed::Deployed;
use crate::routing::envelope;

/// Checks the rule of the type's current revision. Returns the call of the hook that has the last word, if there is one.
pub fn hook_call(
    current: &Deployed,
    (id, deadline): (RequestId, Time),
    user: &Arc<User>,
    grain: &GrainName,
    action: Action<'_>,
) -> Result<Option<Envelope>, CallFailure> {
    let Some(hook) = current.contract.admit(user, grain, action)? else {
        return Ok(None);
    };
    let target = current.target(Principal::Host, hook)?;
    let takes_action = current.method_for(Principal::Host, hook)?.1.params.len();
    let args = serde_json::to_vec(&[action][..takes_action]).expect("an action is a name and a string");
    Ok(Some(Envelope {
        identity: Identity::User(user.clone()),
        max_age: target.max_age,
        stateless: target.stateless,
        ..envelope(id, grain.clone(), target.work(args), deadline)
    }))
}

/// Fails with `forbidden` unless this result of a hook admits the user.
pub fn verdict(result: &[u8], grain: &GrainName, action: Action<'_>) -> Result<(), CallFailure> {
    match serde_json::from_slice(result) {
        Ok(true) => Ok(()),
        _ => Err(action.forbidden(grain)),
    }
}
