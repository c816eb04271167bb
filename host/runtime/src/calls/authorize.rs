//! Authorizes end users, by the rules of [`access`]. [`Calls::invoke`] does this before it looks at the read cache.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::id::{GrainName, RequestId, SpanId};
use granary_core::identity::User;
use granary_grain::access;
use granary_schema::description::Action;

use super::Calls;
use crate::modules::Deployment;

/// A user's wish to do something with a grain.
#[derive(Clone, Copy, Debug)]
pub struct Authorization<'a> {
    /// The request's id.
    pub id: RequestId,
    pub user: &'a Arc<User>,
    pub grain: &'a GrainName,
    pub action: Action<'a>,
    /// How long the hook may take.
    pub timeout: Duration,
    /// What the hook's call is a part of, if it is traced.
    pub span: Option<SpanId>,
}

impl Calls {
    /// Checks the rule of the type's current revision. Fails with `forbidden`, or with the failure of the hook's call.
    pub async fn authorize(&self, asked: Authorization<'_>) -> Result<(), CallFailure> {
        let current = self.parts().modules.revisions(&asked.grain.kind)?.current();
        self.authorize_by(&current, asked).await
    }

    pub(super) async fn authorize_by(&self, current: &Deployment, asked: Authorization<'_>) -> Result<(), CallFailure> {
        let deadline = self.parts().clock.time().plus_nanos(asked.timeout.as_nanos() as u64);
        let Some(mut call) = access::hook_call(current, (asked.id, deadline), asked.user, asked.grain, asked.action)?
        else {
            return Ok(());
        };
        call.span = asked.span;
        access::verdict(&self.serve(call).await.result?, asked.grain, asked.action)
    }
}
