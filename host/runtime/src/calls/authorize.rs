//! Decides whether an end user may call a method or subscribe to a topic.
//!
//! [`Calls::invoke`] does this before it looks at the read cache or the grain, so cached and stored replies need the
//! same authorization as new ones. If the grain turns out to run another revision, `activation::jobs::translate` compares
//! the rules.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::id::{GrainName, RequestId, SpanId};
use granary_core::identity::{Identity, User};
use granary_core::message::{Envelope, Principal};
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
        let Some(hook) = current.contract.admit(asked.user, asked.grain, asked.action)? else {
            return Ok(());
        };
        let target = current.target(Principal::Host, hook)?;
        let takes_action = current.method_for(Principal::Host, hook)?.1.params.len();
        let args = serde_json::to_vec(&[asked.action][..takes_action]).expect("an action is a name and a string");
        let envelope = Envelope {
            identity: Identity::User(asked.user.clone()),
            max_age: target.max_age,
            stateless: target.stateless,
            span: asked.span,
            ..self.envelope(asked.id, asked.grain.clone(), target.work(args), None, asked.timeout)
        };
        match serde_json::from_slice(&self.serve(envelope).await.result?) {
            Ok(true) => Ok(()),
            _ => Err(asked.action.forbidden(asked.grain)),
        }
    }
}
