//! Checks the messages of guests and clients against the deployed types.

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::GuestCall;
use granary_core::id::{GrainKey, GrainName, GrainType, RequestId, SpanId};
use granary_core::identity::Identity;
use granary_core::message::{Principal, Work};
use granary_core::system::{Message, SystemWork};
use granary_schema::description::{Contract, MethodKind};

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
fn message_to(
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
        attempt: None,
    })
}

pub(crate) fn target_of(call: &GuestCall) -> Result<GrainName, CallFailure> {
    let kind = GrainType::new(&call.kind).map_err(|error| CallFailure::before(Code::UnknownType, error.to_string()))?;
    let key = GrainKey::new(&call.key).map_err(|error| CallFailure::before(Code::BadKey, error.to_string()))?;
    Ok(GrainName::new(kind, key))
}

/// The request that stores a client's message in its receiver's own outbox.
pub fn post(
    receiver: &Deployed,
    target: &GrainName,
    caller: &Identity,
    call: (&str, &[u8]),
    trace: (RequestId, Option<SpanId>),
    delay_ms: u64,
) -> Result<Work, CallFailure> {
    let principal = match caller {
        // A message would run long after its authorization, and could fill the grain's outbox.
        Identity::User(_) => return Err(CallFailure::before(Code::Forbidden, "users cannot send messages")),
        Identity::Grain(_) => Principal::Grain,
        _ => Principal::Client,
    };
    let message = Arc::new(Message {
        on_behalf_of: Some(Arc::new(caller.clone())),
        ..message_to(receiver, target.clone(), principal, call, trace)?
    });
    Ok(Work::System(Arc::new(SystemWork::Post { message, delay_ms })))
}

/// Identifies a client's message under its idempotency key. The same key on a call, or with another delay, is a different
/// request.
pub fn fingerprint(receiver: &Contract, (method, args): (&str, &[u8]), delay_ms: u64) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new_derive_key("granary 2026 fingerprint of a message");
    let exact = receiver.exact_fingerprint(method, args);
    hasher.update(&exact.unwrap_or_else(|| receiver.fingerprint(method, args)));
    let mut fingerprint = [0; 16];
    hasher
        .update(&delay_ms.to_le_bytes())
        .finalize_xof()
        .fill(&mut fingerprint);
    fingerprint
}
