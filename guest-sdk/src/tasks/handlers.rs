//! The two waits of `docs/reference/handler-protocol.md`: for the request to a single-use URL, and for the host to take
//! a part of a response.

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::uri::Authority;
use serde::Serialize;

use crate::Grain;
use crate::handlers::Request;
use crate::handlers::wire::WireRequest;
use crate::host_functions::create_url;

use super::protocol::Kind;
use super::wait::Wait;
use super::{Task, WaitError};

/// A URL that accepts one `POST`, and the future of that request. [`Task::url`] has an example.
#[derive(Debug)]
#[must_use = "dropping a single-use URL withdraws it"]
pub struct SingleUseUrl {
    url: String,
    wait: Wait,
}

impl<G: Grain> Task<G> {
    /// Creates a URL that accepts one `POST`, for a callback or an approval. Awaiting it returns that request.
    ///
    /// `origin` is where clients reach the application's listener. It may be any absolute URL, such as
    /// `request.uri()`, of which only the scheme, host and port are used. Whoever knows the result can post to it.
    ///
    /// Unlike the task's other futures, this one does not wait for its first poll. The URL works once this step has
    /// committed, and a request that arrives before the task awaits it is kept. Dropping it withdraws the URL.
    ///
    /// ```
    /// use granary_sdk::handlers::Request;
    /// use granary_sdk::prelude::*;
    /// use granary_sdk::tasks::{Task, WaitError};
    ///
    /// #[derive(Default, Serialize, Deserialize)]
    /// pub struct Video {
    ///     callback_url: String,
    /// }
    ///
    /// #[grain]
    /// impl Video {
    ///     #[task]
    ///     pub async fn transcode(task: Task<Self>) -> Result<Bytes, WaitError> {
    ///         let callback = task.url("https://app.example")?;
    ///         task.with(|video| video.callback_url = callback.url().to_owned());
    ///         Ok(Bytes(callback.await?.into_body()))
    ///     }
    /// }
    ///
    /// let host = granary_sdk::testing::Host::new().with::<Video>();
    /// let task = host.start(host.prepare::<Video>("v1").transcode()).unwrap();
    /// let url = host.state("v1", |video: &Video| video.callback_url.clone()).unwrap();
    /// host.resume(Request::post(url).body("done").unwrap()).unwrap();
    /// assert_eq!(task.result(), Some(Ok(Bytes(b"done".to_vec()))));
    /// ```
    ///
    /// # Errors
    /// `bad_arguments` if `origin` is not an absolute `http` or `https` URL, and `cancelled` if a
    /// [cancellation](super#cancellation) is pending.
    #[track_caller]
    pub fn url(&self, origin: impl Display) -> Result<SingleUseUrl, WaitError> {
        let given = origin.to_string();
        let Some(origin) = origin_of(&given) else {
            let why = format!("`{given:.200}` is not an absolute http or https URL");
            return Err(WaitError::new("bad_arguments", why));
        };
        let path = create_url(self).map_err(WaitError::of)?;
        Ok(SingleUseUrl {
            url: format!("{origin}{path}"),
            wait: Wait::begun(&self.scope, Kind::Url(path)).map_err(WaitError::of)?,
        })
    }

    /// Passes a part of the response to the host, and waits until that wants the next one.
    pub(crate) fn respond<P: Serialize>(&self, part: &P) -> impl Future<Output = Result<(), WaitError>> + use<G, P> {
        let part = serde_json::to_string(part).expect("a part is made of strings and numbers");
        let mut wait = Wait::new(&self.scope, Ok(Kind::Respond(part)));
        poll_fn(move |cx| wait.poll(cx.waker(), None).map_ok(drop).map_err(WaitError::of))
    }
}

impl SingleUseUrl {
    /// Returns the absolute URL.
    pub fn url(&self) -> &str {
        &self.url
    }
}

impl Future for SingleUseUrl {
    type Output = Result<Request, WaitError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let json = ready!(self.wait.poll(cx.waker(), None)).map_err(WaitError::of)?;
        let request = serde_json::from_str::<WireRequest>(&json).map_err(|error| error.to_string());
        let request = request.and_then(|request| request.decode().map_err(|fault| fault.message));
        Poll::Ready(request.map_err(|why| WaitError::new("bad_reply", why)))
    }
}

/// The scheme, host and port. The rest is not parsed, so it may have characters that a `Uri` refuses.
fn origin_of(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '\\', '?', '#']).next()?.rsplit('@').next()?;
    let parsed = Authority::try_from(authority).ok()?;
    let is_valid = !parsed.host().is_empty() && (parsed.host() == authority || parsed.port().is_some());
    let is_http = ["http", "https"].iter().any(|name| scheme.eq_ignore_ascii_case(name));
    (is_http && is_valid).then(|| format!("{scheme}://{authority}").to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::origin_of;

    #[test]
    fn only_the_origin_of_an_absolute_url_is_used() {
        for (url, origin) in [
            ("https://app.example", Some("https://app.example")),
            ("HTTP://App.Example:8777/a b?c#d", Some("http://app.example:8777")),
            ("https://ann:secret@app.example?to=a@b", Some("https://app.example")),
            ("http://[::1]:80/", Some("http://[::1]:80")),
            ("/login?next=https://app.example", None),
            ("app.example", None),
            ("ws://app.example", None),
            ("https://", None),
            ("https://app.example:port", None),
        ] {
            assert_eq!(origin_of(url).as_deref(), origin, "{url}");
        }
    }
}
