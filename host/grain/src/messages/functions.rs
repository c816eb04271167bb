//! Checks a guest's messages against the deployed types.

use granary_core::api::{CallFailure, Code};
use granary_core::guest::GuestCall;
use granary_core::id::{GrainKey, GrainName, GrainType, RequestId, SpanId};
use granary_core::message::Principal;
use granary_core::system::Message;
use granary_schema::description::MethodKind;

use crate::arguments::by_name;
use crate::deployed::Deployed;
use crate::turn::scope::Scope;

/// The message for a guest's call.
pub(crate) async fn prepare(scope: &Scope, call: &GuestCall) -> Result<Message, CallFailure> {
    let target = target_of(call)?;
    let receiver = scope.env.find(&scope.running, &target.kind).await?;
    message_to(
        &receiver,
        target,
        Principal::Grain,
        (&call.method, &call.args),
        scope.trace(),
    )
}

/// The message of a schedule or a callback.
pub(crate) fn to_self(scope: &Scope, method: &str, args: &[u8]) -> Result<Message, CallFailure> {
    let this = scope.env.name().clone();
    message_to(&scope.running, this, Principal::Grain, (method, args), scope.trace())
}

/// A message that `receiver`, a revision of the target's type, would accept from `principal`.
pub fn message_to(
    receiver: &Deployed,
    target: GrainName,
    principal: Principal,
    (method, args): (&str, &[u8]),
    (request, span): (RequestId, Option<SpanId>),
) -> Result<Message, CallFailure> {
    if receiver.contract.description.stateless {
        let detail = format!(
            "`{}` is stateless and cannot receive messages: call it instead",
            target.kind
        );
        return Err(CallFailure::before(Code::EffectNotAllowed, detail));
    }
    let (method, described) = receiver.method_for(principal, method)?;
    if described.kind == MethodKind::Read {
        let detail = format!("`{method}` is a read method, and a message's result is discarded: call it instead");
        return Err(CallFailure::before(Code::EffectNotAllowed, detail));
    }
    let args = by_name(args, described).map_err(|what| CallFailure::before(Code::BadArguments, what))?;
    Ok(Message {
        target,
        method: method.clone(),
        args: args.into(),
        revision: receiver.revision,
        request,
        span,
        on_behalf_of: None,
        reply_to: None,
        nonce: 0,
    })
}

pub(crate) fn target_of(call: &GuestCall) -> Result<GrainName, CallFailure> {
    let kind = GrainType::new(&call.kind).map_err(|error| CallFailure::before(Code::UnknownType, error.to_string()))?;
    let key = GrainKey::new(&call.key).map_err(|error| CallFailure::before(Code::BadKey, error.to_string()))?;
    Ok(GrainName::new(kind, key))
}
