//! The host function with which a guest cancels a task.

use granary_core::api::{CallFailure, Code};
use granary_core::guest::GuestCall;
use granary_core::id::Revision;
use granary_core::system::{CANCEL_TASK, Message, TaskId};

use super::cancellation::Target;
use crate::messages::functions::target_of;
use crate::turn::scope::Scope;

/// The message that cancels a task, or else the grain's workflow.
pub(crate) async fn cancellation(
    scope: &Scope,
    kind: String,
    key: String,
    task: Option<String>,
) -> Result<Message, CallFailure> {
    let (method, args) = Default::default();
    let target = target_of(&GuestCall {
        kind,
        key,
        method,
        args,
    })?;
    let contract = scope.env.find(&scope.running, &target.kind).await?.contract.clone();
    let why = match task.as_deref().map(str::parse::<TaskId>) {
        _ if contract.tasks.is_none() => format!("`{}` has no tasks", target.kind),
        None if !contract.description.workflow => format!("`{}` is no workflow, so give the task's ID", target.kind),
        Some(Err(why)) => why.to_owned(),
        _ => {
            let (request, span) = scope.trace();
            return Ok(Message {
                target,
                method: CANCEL_TASK.into(),
                args: serde_json::to_vec(&Target { task })
                    .expect("a string can be serialized")
                    .into(),
                revision: Revision(0),
                request,
                span,
                on_behalf_of: None,
                reply_to: None,
                nonce: 0,
                attempt: None,
            });
        }
    };
    Err(CallFailure::before(Code::BadArguments, format!("cannot cancel: {why}")))
}
