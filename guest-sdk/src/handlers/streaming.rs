//! Responses that a handler's task sends in parts, or before it ends.

use std::fmt::{self, Display};

use http::StatusCode;
use serde::Serialize;

use crate::tasks::{Task, WaitError};
use crate::{Grain, bytes};

use super::Response;
use super::wire::WireResponse;

/// As Base64, it stays below the host's limit of 512 KiB for a part.
const PART_BYTES: usize = 256 << 10;

#[derive(Serialize)]
struct Part {
    body: String,
}

/// A part that ends its response. The host expects the mark at the start.
#[derive(Serialize)]
struct Last<P> {
    last: bool,
    #[serde(flatten)]
    part: P,
}

/// The body of a response whose head [`stream`] has sent.
#[must_use = "the handler must return `body.end()`"]
pub struct ResponseBody<G> {
    task: Task<G>,
    status: StatusCode,
}

/// Sends the status and headers of a response at once, and returns the body to write to. Call it once, in a handler that
/// is a task.
///
/// ```
/// use granary_sdk::handlers::{self, Request, Response};
/// use granary_sdk::prelude::*;
/// use granary_sdk::tasks::{Task, WaitError};
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Squares;
///
/// #[grain]
/// impl Squares {
///     #[http]
///     #[task]
///     pub async fn download(task: Task<Self>, _request: Request) -> Result<Response, WaitError> {
///         let head = Response::builder().header("content-type", "text/csv");
///         let mut body = handlers::stream(&task, head.body(()).unwrap()).await?;
///         for n in 1..=3 {
///             body.send(format!("{n},{}\n", n * n)).await?;
///         }
///         Ok(body.end())
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Squares>();
/// let response = host.request::<Squares>("a", "download", Request::new("")).unwrap();
/// assert_eq!(response.body(), b"1,1\n2,4\n3,9\n");
/// ```
///
/// If the task fails after this, the host aborts the connection, so that the client cannot take a part of the body for
/// the whole.
///
/// # Errors
/// As for [`ResponseBody::send`].
///
/// # Panics
/// If the head exceeds the limits of a [`Response`].
pub async fn stream<G: Grain>(task: &Task<G>, head: Response<()>) -> Result<ResponseBody<G>, WaitError> {
    let status = head.status();
    let head = WireResponse::encode::<G, _>(head.map(|()| Vec::new()));
    task.respond(&head).await?;
    let task = task.clone();
    Ok(ResponseBody { task, status })
}

/// Sends a whole response at once, and then runs `work`, whether or not the client is still there. Return the result from a
/// handler that is a task.
///
/// No caller can get an error of the work, so it is logged. Like any task, the work holds back its grain's upgrade.
///
/// ```
/// use std::time::Duration;
///
/// use granary_sdk::handlers::{self, Request, Response};
/// use granary_sdk::prelude::*;
/// use granary_sdk::tasks::{Task, WaitError};
///
/// #[derive(Default, Serialize, Deserialize)]
/// pub struct Import {
///     is_done: bool,
/// }
///
/// #[grain]
/// impl Import {
///     #[http]
///     #[task]
///     pub async fn begin(task: Task<Self>, _request: Request) -> Result<Response, WaitError> {
///         let work = async {
///             task.sleep(Duration::from_secs(5)).await?;
///             task.with(|import| import.is_done = true);
///             Ok::<_, WaitError>(())
///         };
///         handlers::respond_then(&task, Response::new("accepted"), work).await
///     }
/// }
///
/// let host = granary_sdk::testing::Host::new().with::<Import>();
/// let response = host.request::<Import>("a", "begin", Request::new("")).unwrap();
/// assert_eq!(response.body(), b"accepted");
/// host.advance(Duration::from_secs(5));
/// assert_eq!(host.state("a", |import: &Import| import.is_done), Some(true));
/// ```
///
/// # Errors
/// If the host refuses the response. The work has then not begun.
///
/// # Panics
/// If the head exceeds the limits of a [`Response`].
pub async fn respond_then<G: Grain, E: Display>(
    task: &Task<G>,
    response: Response<impl Into<Vec<u8>>>,
    work: impl Future<Output = Result<(), E>>,
) -> Result<Response, WaitError> {
    let (status, response): (_, Response) = (response.status(), response.map(Into::into));
    let mut body = ResponseBody {
        task: task.clone(),
        status,
    };
    if response.body().len() <= PART_BYTES {
        return body.finish(WireResponse::encode::<G, _>(response), work).await;
    }
    let (head, bytes) = response.into_parts();
    let sent = task.shield(async {
        drop(stream(task, Response::from_parts(head, ())).await?);
        body.send(bytes).await
    });
    unless_disconnected(sent.await)?;
    body.end_then(work).await
}

fn unless_disconnected(sent: Result<(), WaitError>) -> Result<(), WaitError> {
    sent.or_else(|error| if error.is_disconnected() { Ok(()) } else { Err(error) })
}

impl<G: Grain> ResponseBody<G> {
    /// Sends bytes, and waits until the host wants more, so a slow client slows the task down.
    ///
    /// Each 256 KiB take a step, and so a commit: collect small pieces before you send them. Sending nothing checks that
    /// the client is still there. If the future is dropped, some of the bytes may have been sent.
    ///
    /// # Errors
    /// One for which [`WaitError::is_disconnected`] is true if the client has left, or has not read for 60 s.
    pub async fn send(&mut self, bytes: impl AsRef<[u8]>) -> Result<(), WaitError> {
        let mut rest = bytes.as_ref();
        loop {
            let (part, after) = rest.split_at(rest.len().min(PART_BYTES));
            // In a statement of its own, so that the encoded part is not in the grain's memory while it waits.
            let sent = self.task.respond(&Part {
                body: bytes::encode(part),
            });
            sent.await?;
            if after.is_empty() {
                return Ok(());
            }
            rest = after;
        }
    }

    /// Ends the body at once, and then runs `work` as [`respond_then`] does. Return the result from the handler.
    ///
    /// # Errors
    /// If the host refuses the end of the body. The work has then not begun.
    pub async fn end_then<E: Display>(self, work: impl Future<Output = Result<(), E>>) -> Result<Response, WaitError> {
        self.finish(Part { body: String::new() }, work).await
    }

    async fn finish<E: Display>(
        self,
        part: impl Serialize,
        work: impl Future<Output = Result<(), E>>,
    ) -> Result<Response, WaitError> {
        // Shielded, so that a cancellation reaches the work.
        let sent = self.task.shield(self.task.respond(&Last { last: true, part }));
        unless_disconnected(sent.await)?;
        if let Err(error) = work.await {
            log::error!("the work after a response has failed: {error}");
        }
        Ok(self.end())
    }

    /// Returns the response with which the handler ends the body.
    pub fn end(self) -> Response {
        let mut response = Response::default();
        // The host ignores it, but a webhook's delivery is recorded by it.
        *response.status_mut() = self.status;
        response
    }
}

impl<G> fmt::Debug for ResponseBody<G> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("ResponseBody").field(&self.task).finish()
    }
}
