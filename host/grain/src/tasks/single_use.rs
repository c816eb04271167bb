//! The paths of tasks' single-use URLs.
//!
//! A path names its grain and task, and has random bytes. It needs no signature: it only works while the task has a wait for
//! its hash.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainName;
use granary_core::system::{Encoding, TaskId};

use crate::staged::TurnEffects;
use crate::turn::scope::Scope;

/// The start of every such path.
pub const PREFIX: &str = "/v1/resume/";
/// Bytes of a request's body. It is stored with its task, in Base64 and with its headers, and must fit into a step.
pub const BODY_LIMIT: usize = 512 << 10;
const SECRET_BYTES: usize = 16;

/// A new path for the running task.
pub(crate) fn create(scope: &Scope, effects: &TurnEffects) -> Result<String, CallFailure> {
    let outside = || CallFailure::before(Code::EffectNotAllowed, "only a task can create a single-use URL");
    let (task, mut bytes) = (effects.running_task().ok_or_else(outside)?, vec![0; SECRET_BYTES]);
    scope.env.fill_random(&mut bytes);
    (task, scope.env.name().clone()).put(&mut bytes);
    Ok(format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes)))
}

/// The task that a path claims to be for, and its grain.
pub fn parse(path: &str) -> Option<(TaskId, GrainName)> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(path.strip_prefix(PREFIX)?).ok()?;
    Encoding::from_bytes(bytes.get(SECRET_BYTES..)?).ok()
}

/// The name of a path's wait. Waits are stored, so this must never change.
pub fn wait_name(path: &str) -> Arc<str> {
    blake3::hash(path.as_bytes()).to_hex().as_str().into()
}
