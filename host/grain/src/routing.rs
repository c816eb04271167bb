//! What every driver does with a request on its way to a grain.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, RequestId};
use granary_core::identity::Identity;
use granary_core::message::{Envelope, Work};
use granary_core::time::Time;
use granary_schema::description::Contract;

/// A request that no grain's turn waits for, by a caller with service rights.
pub fn envelope(id: RequestId, grain: GrainName, work: Work, deadline: Time) -> Envelope {
    Envelope {
        id,
        grain,
        work,
        once: None,
        chain: Arc::default(),
        record: None,
        branch: None,
        is_live: false,
        position: None,
        deadline,
        caller: None,
        identity: Identity::default(),
        max_age: Duration::ZERO,
        stateless: false,
        span: None,
    }
}

/// Sets the exact fingerprint of a keyed call. The grain's host does this, since it knows the current revision.
pub fn refine_fingerprint(current: &Contract, envelope: &mut Envelope) {
    if let (Some(once), Work::Call { method, args, .. }) = (&mut envelope.once, &envelope.work)
        && once.exact.is_none()
    {
        once.exact = current.exact_fingerprint(method, args);
    }
}

/// The failure of a call that would close a cycle.
pub fn deadlock(callee: &GrainName) -> CallFailure {
    let detail = format!("call cycle: `{callee}` is directly or indirectly waiting for this call");
    CallFailure::before(Code::Deadlock, detail)
}
