//! A handler's response as the test receives it: at once, at the end of a task, or in parts.

use std::time::Duration;

use granary_core::identity::User;
use granary_grain::sessions::revocations::Revocation;
use http::HeaderMap;

use crate::CallError;
use crate::access::COOKIE;
use crate::handlers::Response;
use crate::handlers::wire::WireResponse;
use crate::testing::{Host, TaskHandle};

use super::clients::Ending;
use super::{Target, downloads, failed};

const TICK: Duration = Duration::from_millis(100);
/// A host waits this long for a task's response to begin.
const HEAD_WAIT: Duration = Duration::from_secs(60);
/// A host streams without a limit, but a test must end also if the response does not.
const BODY_WAIT: Duration = Duration::from_secs(3600);

/// A request in progress, as returned by [`Host::start_request`]. Dropping it leaves the client connected.
///
/// ```
/// use granary_sdk::handlers::{self, Request, Response};
/// use granary_sdk::prelude::*;
/// use granary_sdk::tasks::{Task, WaitError};
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Build;
///
/// #[grain]
/// impl Build {
///     #[http]
///     #[task]
///     pub async fn follow(task: Task<Self>, _request: Request) -> Result<Response, WaitError> {
///         let mut body = handlers::stream(&task, Response::new(())).await?;
///         body.send("started, ").await?;
///         body.send(task.signal::<String>("finish").await?).await?;
///         Ok(body.end())
///     }
///
///     #[signal]
///     pub fn finish(&mut self, _verdict: String) {}
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Build>();
/// let pending = host.start_request::<Build>("7", "follow", Request::new("")).unwrap();
/// assert_eq!(pending.received().unwrap().body(), b"started, ");
/// host.grain::<Build>("7").finish("passed".into()).unwrap();
/// assert_eq!(pending.wait().unwrap().body(), b"started, passed");
/// ```
#[derive(Debug)]
pub struct PendingResponse<'h> {
    host: &'h Host,
    source: Source<'h>,
    /// The headers of the host and of front doors, earliest first.
    added: Vec<HeaderMap>,
    /// The user of the request's sign-in cookie.
    pub(super) signed_in: Option<User>,
}

#[derive(Debug)]
enum Source<'h> {
    Turn(Box<Response>),
    Task(TaskHandle<'h, WireResponse>, Target),
}

impl<'h> PendingResponse<'h> {
    pub(super) fn of_turn(host: &'h Host, response: Response, added: Vec<HeaderMap>) -> Self {
        let source = Source::Turn(Box::new(response));
        Self {
            host,
            source,
            added,
            signed_in: None,
        }
    }

    pub(super) fn of_task(
        host: &'h Host,
        task: TaskHandle<'h, WireResponse>,
        target: Target,
        added: Vec<HeaderMap>,
    ) -> Self {
        host.notes().clients.responses.entry(task.name.clone()).or_default();
        let source = Source::Task(task, target);
        Self {
            host,
            source,
            added,
            signed_in: None,
        }
    }

    /// [Settles](Host::settle), and returns the response with as much of its body as has arrived. `None` if not even
    /// its head has.
    pub fn received(&self) -> Option<Response> {
        match self.result() {
            Some(Ok(whole)) => Some(whole),
            None | Some(Err(_)) => self.streamed().map(|part| self.complete(part)),
        }
    }

    /// Moves the clock until the response has ended, and returns the whole response.
    ///
    /// # Errors
    /// The handler's. `deadline` if the response has not begun after a minute or not ended after an hour; the client
    /// then disconnects.
    pub fn wait(self) -> Result<Response, CallError> {
        let mut waited = Duration::ZERO;
        loop {
            if let Some(result) = self.result() {
                return result;
            }
            if waited >= if self.has_head() { BODY_WAIT } else { HEAD_WAIT } {
                let waits = self.task().map(TaskHandle::waits).unwrap_or_default();
                self.disconnect();
                let why = format!("the task has not ended in time, and waits for {waits:?}");
                return Err(failed("deadline", &why));
            }
            self.host.advance(TICK);
            waited += TICK;
        }
    }

    /// Leaves, as a client that closes its connection does. The task goes on, and the next part that it sends fails
    /// with `disconnected`.
    pub fn disconnect(self) {
        if let Some(task) = self.task() {
            self.host.notes().clients.responses.remove(&task.name);
        }
    }

    fn task(&self) -> Option<&TaskHandle<'h, WireResponse>> {
        match &self.source {
            Source::Turn(_) => None,
            Source::Task(task, _) => Some(task),
        }
    }

    /// `None` if the response has not ended.
    fn result(&self) -> Option<Result<Response, CallError>> {
        let last = match &self.source {
            Source::Turn(response) => Ok(Response::clone(response)),
            Source::Task(task, target) => {
                let result = task.result();
                let ending = self.host.notes().clients.endings.get(&task.name).copied();
                match ending {
                    Some(Ending::Complete) => {
                        let whole = downloads::fill(self.host, target, self.streamed()?);
                        return Some(whole.map(|whole| self.complete(whole)));
                    }
                    Some(Ending::Aborted) => Err(failed("deadline", "the response was aborted for an upgrade")),
                    None => result?.and_then(|last| downloads::fill(self.host, target, last.decode())),
                }
            }
        };
        Some(last.map(|last| match self.streamed() {
            Some(mut whole) => {
                whole.body_mut().extend(last.into_body());
                self.complete(whole)
            }
            None => self.complete(last),
        }))
    }

    fn has_head(&self) -> bool {
        let responses = &self.host.notes().clients.responses;
        self.task()
            .and_then(|task| responses.get(&task.name))
            .is_some_and(Option::is_some)
    }

    fn streamed(&self) -> Option<Response> {
        self.host.notes().clients.responses.get(&self.task()?.name)?.clone()
    }

    fn complete(&self, mut response: Response) -> Response {
        for earlier in self.added.iter().rev() {
            merge(response.headers_mut(), earlier);
        }
        let mut cookies = response.headers().get_all(http::header::SET_COOKIE).iter();
        let signs_out = cookies.any(|cookie| cookie.as_bytes().starts_with(format!("{COOKIE}=;").as_bytes()));
        if let Some(user) = self.signed_in.as_ref().filter(|_| signs_out) {
            let mut notes = self.host.notes();
            let revocation = Revocation::sign_out(user, notes.now_ms());
            notes.revoke(&revocation);
        }
        response
    }
}

fn merge(own: &mut HeaderMap, earlier: &HeaderMap) {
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
