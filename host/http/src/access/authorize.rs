//! Decides whether a caller may call a method or subscribe to a topic: a service by its scopes, a user by the type's
//! rules.

use granary_core::api::Code;
use granary_core::id::GrainName;
use granary_runtime::calls::Authorization;
use granary_schema::description::Action;
use granary_services::deploy::Deployed;

use super::rights::Act;
use super::security::Principal;
use crate::api::{Api, Caller};
use crate::error::HttpError;
use crate::routes::invoke::{deployed, method_of};

impl Api {
    /// Authorizes `caller` for an action on a grain, and returns the type's current revision, which has the method or
    /// topic. For a user this may run the type's hook, which is a read of the grain.
    ///
    /// The answer holds for this moment only. A stream should ask again when the grain or its revision changes, and must
    /// end after [`Principal::expires_in`].
    ///
    /// `Calls` authorizes users itself. So a call needs only [`Caller::may_read`] and [`method_of`], and
    /// [`Caller::identity`] in its invocation.
    pub(crate) async fn authorize(
        &self,
        caller: &Caller,
        grain: &GrainName,
        action: Action<'_>,
    ) -> Result<Deployed, HttpError> {
        caller.may_read(grain)?;
        let found = deployed(self, &grain.kind).await;
        let deployment = found.map_err(|error| caller.hide_unknown_type(error, grain, action))?;
        match (&caller.by, action) {
            (Principal::User(user), _) => {
                let asked = Authorization {
                    id: caller.id,
                    user,
                    grain,
                    action,
                    timeout: self.config.default_deadline,
                    span: caller.span,
                };
                let authorized = self.services.calls.authorize(asked).await;
                authorized.map_err(|failure| HttpError::from(failure).for_user(caller.id))?;
            }
            (_, Action::Call(method) | Action::Handle(method)) => _ = method_of(&deployment, grain, method, caller)?,
            (_, Action::Subscribe(topic)) if deployment.contract.topic(topic).is_some() => {}
            (_, Action::Subscribe(topic)) => return Err(unknown_topic(&deployment, topic)),
        }
        Ok(deployment)
    }
}

impl Caller {
    /// Refuses a service that may not read grains of this type. A user passes, because the type's rules decide.
    pub(crate) fn may_read(&self, grain: &GrainName) -> Result<(), HttpError> {
        match self.by {
            Principal::User(_) => Ok(()),
            _ => self.may(Act::Read(&grain.kind)),
        }
    }

    /// Gives a user the same refusal for a type that does not exist as for one that is closed.
    pub(crate) fn hide_unknown_type(&self, error: HttpError, grain: &GrainName, action: Action<'_>) -> HttpError {
        match (&self.by, error.code()) {
            (Principal::User(_), Code::UnknownType) => action.forbidden(grain).into(),
            _ => error,
        }
    }
}

fn unknown_topic(deployment: &Deployed, topic: &str) -> HttpError {
    let topics = deployment.contract.description.topics.iter();
    let names = Vec::from_iter(topics.map(|topic| topic.name.as_str())).join(", ");
    let names = if names.is_empty() { "none" } else { &names };
    let detail = format!(
        "`{}` has no topic `{topic:.80}`; declared topics: {names}",
        deployment.kind
    );
    HttpError::new(Code::NotFound, detail)
}
