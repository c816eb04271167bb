//! Requests to HTTP handlers on the test host, under the same rules as through a mount.
//!
//! This is the part of a host's HTTP server. `callers` decides who a handler sees, `response` collects its response,
//! and `sockets` is the test's end of a WebSocket. Both get from `clients` what has arrived. `secrets` signs and
//! verifies, and `downloads` sends blobs.

mod callers;
mod clients;
mod downloads;
mod response;
mod secrets;
mod sockets;

use granary_core::id::GrainType;
use granary_core::system::{Resume, SocketId, SystemWork};
use granary_grain::tasks::single_use;
use http::{HeaderValue, Method};

use crate::access::User;
use crate::handlers::wire::{Forward, WireRequest, WireResponse};
use crate::handlers::{Request, Response};
use crate::sockets::SOCKET_HEADER;
use crate::{AnyError, Call, CallError, Grain};

use self::callers::Callers;
use super::Host;
use super::errors::failure;

pub(super) use clients::Clients;
pub use response::PendingResponse;
pub(super) use secrets::perform;
pub use sockets::{ConnectError, SocketClient};

/// That of a real host.
const FORWARD_LIMIT: usize = 4;

/// A grain and one of its handlers.
type Target = Forward;

/// What a request needs to know of its handler.
struct Handler {
    is_task: bool,
    is_stateless: bool,
    /// Whether it admits visitors, if it has a rule for users.
    admits_visitors: Option<bool>,
}

impl Host {
    /// Sends a request to a [handler](crate::handlers), and follows it if it is forwarded. For a task, the clock moves
    /// until that has ended, and a streamed response is returned whole. So is a blob, whatever range the request names. A
    /// URI without a host gets `http://localhost`.
    ///
    /// The caller is anonymous, unless the request has a token that this host has issued, in `authorization: Bearer` or
    /// in the cookie that an earlier response has set.
    ///
    /// # Errors
    /// Where a host would answer with a problem document: if the handler returns an error, traps or requires a user.
    /// Also where it would abort a streamed response.
    pub fn request<G: Grain>(
        &self,
        key: &str,
        handler: &str,
        request: Request<impl Into<Vec<u8>>>,
    ) -> Result<Response, CallError> {
        self.start_request::<G>(key, handler, request)?.wait()
    }

    /// Like [`Host::request`], with the token of this user or [visitor](User::visitor).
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
        self.start_request_as::<G>(user, key, handler, request)?.wait()
    }

    /// Like [`Host::request`], but does not wait for a task, so that the test can act while the request is in progress.
    /// [`PendingResponse`] has an example.
    ///
    /// # Errors
    /// As for [`Host::request`], except for those of a task.
    pub fn start_request<G: Grain>(
        &self,
        key: &str,
        handler: &str,
        request: Request<impl Into<Vec<u8>>>,
    ) -> Result<PendingResponse<'_>, CallError> {
        self.exchange(None, target::<G>(key, handler), request.map(Into::into), None)
    }

    /// Like [`Host::start_request`], with the token of this user or visitor.
    ///
    /// # Errors
    /// Likewise, and if the handler's rule does not admit the user.
    pub fn start_request_as<G: Grain>(
        &self,
        user: User,
        key: &str,
        handler: &str,
        request: Request<impl Into<Vec<u8>>>,
    ) -> Result<PendingResponse<'_>, CallError> {
        self.exchange(Some(user), target::<G>(key, handler), request.map(Into::into), None)
    }

    /// Sends a request to a task's [single-use URL](crate::tasks::Task::url), which has an example, and
    /// [settles](Self::settle).
    ///
    /// # Errors
    /// `not_found` if the URL has been used or withdrawn. `read_only_verb` unless the request is a `POST`, and
    /// `too_large` for a body above 512 KiB; the URL then stays valid.
    pub fn resume(&self, request: Request<impl Into<Vec<u8>>>) -> Result<(), CallError> {
        let request: Request = request.map(Into::into);
        if request.method() != Method::POST {
            return Err(failed("read_only_verb", "a single-use URL takes a POST"));
        }
        if request.body().len() > single_use::BODY_LIMIT {
            return Err(failed("too_large", "the body exceeds 512 KiB"));
        }
        let spent = || {
            failed(
                "not_found",
                "this URL has already been used, or its task no longer waits for it",
            )
        };
        let (task, grain) = single_use::parse(request.uri().path()).ok_or_else(spent)?;
        let name = single_use::wait_name(request.uri().path());
        let value = serde_json::to_vec(&WireRequest::encode(request))
            .expect("a request is made of strings")
            .into();
        let is_awaited = self
            .local()
            .system::<bool>(&grain, SystemWork::Resume(Resume { task, name, value }));
        if !is_awaited.map_err(|refusal| failure(refusal).read::<AnyError>())? {
            return Err(spent());
        }
        self.settle();
        Ok(())
    }

    /// `socket` is set if the request is a WebSocket handshake.
    fn exchange<'h>(
        &'h self,
        user: Option<User>,
        mut target: Target,
        mut request: Request,
        socket: Option<SocketId>,
    ) -> Result<PendingResponse<'h>, CallError> {
        request.headers_mut().remove("upgrade");
        request.headers_mut().remove(SOCKET_HEADER);
        let (mut callers, mut added) = (Callers::of(self, user, &request), Vec::new());
        let signed_in = callers::cookies(&request, crate::access::COOKIE).find_map(|token| self.notes().user_of(token));
        let pending = |mut response: PendingResponse<'h>| {
            response.signed_in = signed_in.clone();
            Ok(response)
        };
        for _ in 0..=FORWARD_LIMIT {
            let handler = self.find_handler(&target)?;
            let Some(caller) = callers.for_rule(handler.admits_visitors, &request, &mut added) else {
                let why = format!(
                    "`{}` requires a user who has signed in: use `request_as`",
                    target.handler
                );
                return Err(failed("unauthenticated", &why));
            };
            if let Some(id) = socket {
                self.notes().clients.socket(id).user = caller.user().cloned();
            }
            let argument = WireRequest::encode(with_offer(request.clone(), socket, &handler));
            let call = Call::<WireResponse>::new(&target.r#type, &target.key, &target.handler, &(argument,));
            let ctx = self.context_of("outside", caller, None);
            if handler.is_task {
                return pending(PendingResponse::of_task(
                    self,
                    self.start_as(&ctx, call)?,
                    target,
                    added,
                ));
            }
            let mut returned = ctx.run(call)?;
            let (forward, response) = (returned.forward.take(), returned.decode());
            let Some(next) = forward else {
                let response = downloads::fill(self, &target, response)?;
                return pending(PendingResponse::of_turn(self, response, added));
            };
            target = next;
            added.push(response.into_parts().0.headers);
        }
        let why = format!("the request was forwarded more than {FORWARD_LIMIT} times");
        Err(failed("chain_too_deep", &why))
    }

    fn find_handler(&self, Target { r#type, key, handler }: &Target) -> Result<Handler, CallError> {
        let current = GrainType::new(r#type)
            .ok()
            .and_then(|kind| self.local().current(&kind).ok());
        let found = current.and_then(|current| {
            let (_, method) = current.contract.method(handler).filter(|(_, method)| method.http)?;
            Some(Handler {
                is_task: method.task,
                is_stateless: current.contract.description.stateless,
                admits_visitors: method.users.as_ref().map(|rule| rule.visitors),
            })
        });
        let why = || format!("the test host has no HTTP handler `{handler}` of `{}/{key}`", r#type);
        found.ok_or_else(|| failed("unknown_method", &why()))
    }
}

fn failed(code: &str, message: &str) -> CallError {
    let (code, message) = (code.to_owned(), message.to_owned());
    CallError::Failed { code, message }
}

fn target<G: Grain>(key: &str, handler: &str) -> Target {
    Target {
        r#type: G::NAME.to_owned(),
        key: key.to_owned(),
        handler: handler.to_owned(),
    }
}

/// A front door sees that a request is a handshake, but cannot accept it.
fn with_offer(mut request: Request, socket: Option<SocketId>, handler: &Handler) -> Request {
    let Some(id) = socket else { return request };
    let headers = request.headers_mut();
    headers.insert("upgrade", HeaderValue::from_static("websocket"));
    if !handler.is_stateless {
        headers.insert(SOCKET_HEADER, sockets::offer(id).parse().expect("an offer is ASCII"));
    }
    request
}
