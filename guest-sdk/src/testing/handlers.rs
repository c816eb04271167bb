//! Requests to HTTP handlers on the test host, under the same rules as through a mount.

use std::rc::Rc;
use std::time::Duration;

use crate::access::{self, User};
use crate::handlers::wire::{Forward, WireRequest, WireResponse};
use crate::handlers::{Request, Response};
use crate::{Call, CallError, Context, Grain};

use super::Host;
use super::caller::Caller;
use super::link::Link;
use super::name::GrainName;

const FORWARD_LIMIT: usize = 4;
/// A host waits for a handler's task for 60 s.
const TASK_WAIT: (Duration, u32) = (Duration::from_millis(100), 600);

impl Host {
    /// Sends an anonymous request to a [handler](crate::handlers), and follows it if it is forwarded. For a task, the
    /// clock moves until that has ended. A URI without a host gets `http://localhost`.
    ///
    /// # Errors
    /// Where a host would answer with a problem document: if the handler returns an error, traps or requires a user.
    pub fn request<G: Grain>(
        &self,
        key: &str,
        handler: &str,
        request: Request<impl Into<Vec<u8>>>,
    ) -> Result<Response, CallError> {
        let mut caller = Caller::user(self.place().clone(), User::new(""));
        caller.called_by = access::Caller::Anonymous;
        let request_id = self.outside().request_id().to_owned();
        let anonymous = Context::new("outside".to_owned(), request_id, Link::to(&Rc::new(caller)));
        self.exchange(
            &anonymous,
            (GrainName::new::<G>(key), handler),
            &WireRequest::encode(request),
        )
    }

    /// Like [`Host::request`], with this user's token.
    ///
    /// # Errors
    /// Likewise, and if the handler's rule does not admit the user.
    pub fn request_as<G: Grain>(
        &self,
        user: User,
        key: &str,
        handler: &str,
        request: Request<impl Into<Vec<u8>>>,
    ) -> Result<Response, CallError> {
        self.exchange(
            &self.user(user),
            (GrainName::new::<G>(key), handler),
            &WireRequest::encode(request),
        )
    }

    fn exchange(
        &self,
        ctx: &Context,
        (mut grain, handler): (GrainName, &str),
        request: &WireRequest,
    ) -> Result<Response, CallError> {
        let (mut handler, mut of_front_doors) = (handler.to_owned(), Vec::new());
        for _ in 0..=FORWARD_LIMIT {
            let mut returned = self.run_handler(ctx, &grain, &handler, request)?;
            let (forward, mut response) = (returned.forward.take(), returned.decode());
            let Some(Forward {
                r#type: grain_type,
                key,
                handler: next,
            }) = forward
            else {
                of_front_doors
                    .iter()
                    .rev()
                    .for_each(|earlier| merge(response.headers_mut(), earlier));
                return Ok(response);
            };
            (grain, handler) = (GrainName { grain_type, key }, next);
            of_front_doors.push(response.into_parts().0.headers);
        }
        Err(failed(
            "chain_too_deep",
            format!("the request was forwarded more than {FORWARD_LIMIT} times"),
        ))
    }

    fn run_handler(
        &self,
        ctx: &Context,
        grain: &GrainName,
        handler: &str,
        request: &WireRequest,
    ) -> Result<WireResponse, CallError> {
        let kind = self
            .place()
            .catalog
            .kind(grain)
            .filter(|kind| kind.handlers.contains(&handler));
        let absent = || {
            failed(
                "unknown_method",
                format!("the test host has no HTTP handler `{handler}` of `{grain}`"),
            )
        };
        let kind = kind.ok_or_else(absent)?;
        let methods = (kind.describe)().methods;
        if ctx.user().is_none() && methods.iter().any(|it| it.name == handler && it.users.is_some()) {
            return Err(failed(
                "unauthenticated",
                format!("`{handler}` requires a user: use `request_as`"),
            ));
        }
        let call = Call::new(&grain.grain_type, &grain.key, handler, &(request,));
        if !kind.is_task(handler) {
            return ctx.run(call);
        }
        let (task, (pause, count)) = (self.start_as(ctx, call)?, TASK_WAIT);
        for _ in 0..count {
            match task.result() {
                Some(result) => return result,
                None => self.advance(pause),
            }
        }
        Err(failed(
            "deadline",
            format!("the task has not ended in time, and waits for {:?}", task.waits()),
        ))
    }
}

fn merge(own: &mut http::HeaderMap, earlier: &http::HeaderMap) {
    for name in earlier.keys() {
        if name == "set-cookie" || name == "vary" || !own.contains_key(name) {
            let values = Vec::from_iter(earlier.get_all(name).iter().chain(own.get_all(name)).cloned());
            own.remove(name);
            for value in values {
                own.append(name, value);
            }
        }
    }
}

fn failed(code: &str, message: String) -> CallError {
    let code = code.to_owned();
    CallError::Failed { code, message }
}
