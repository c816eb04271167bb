//! The requests and responses of [`#[http]`](macro@crate::http) handlers, which are those of the [`http`] crate.
//!
//! ```
//! use granary_sdk::handlers::{Request, Response, forward};
//! use granary_sdk::prelude::*;
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Report {
//!     rows: Vec<String>,
//! }
//!
//! #[grain]
//! impl Report {
//!     #[http]
//!     #[read]
//!     pub fn download(&self, _request: Request) -> Response<String> {
//!         let csv = Response::builder().header("content-type", "text/csv");
//!         csv.body(format!("name\r\n{}", self.rows.join("\r\n"))).unwrap()
//!     }
//! }
//!
//! /// Picks the report by the host name.
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Door;
//!
//! #[grain(stateless)]
//! impl Door {
//!     #[http]
//!     pub fn route(&self, request: Request) -> Response {
//!         forward::<Report>(request.uri().host().unwrap_or_default(), "download")
//!     }
//! }
//!
//! let host = granary_sdk::testing::Host::new().with::<Report>().with::<Door>();
//! let request = Request::get("https://acme.example/report.csv").body("").unwrap();
//! let response = host.request::<Door>("any", "route", request).unwrap();
//! assert_eq!(response.headers()["content-type"], "text/csv");
//! ```
//!
//! A handler can also [`stream`] its response, [go on working](respond_then) after it, accept a [WebSocket](crate::sockets), receive a
//! [webhook](crate::webhooks) or [sign a user in](crate::access::sign_in_cookie).

mod body;
mod streaming;
#[allow(missing_docs, reason = "exported only through `__private`")]
pub(crate) mod wire;

use self::wire::Forward;
use crate::Grain;

pub use body::{BadBody, form, json};
pub use streaming::{ResponseBody, respond_then, stream};

/// A request, whose URI is absolute. The header `x-forwarded-for` has the client's address and nothing else.
pub type Request<B = Vec<u8>> = http::Request<B>;

/// A response. Its body may be anything that converts into a `Vec<u8>`.
///
/// The turn traps, and so changes nothing, unless the status is from 200 to 599, there are at most 256 headers of 64 KiB
/// together, and the body is no longer than that of a request may be: 6 MiB by default.
pub type Response<B = Vec<u8>> = http::Response<B>;

/// Returns the response with which a stateless type's handler passes its request on to a handler of another grain.
///
/// The caller stays the same, so that handler's [`#[users]`](macro@crate::users) rule applies. Headers that you add to
/// this response are added to the final one. The [module's documentation](self) has an example.
///
/// # Panics
/// If `G` has no such handler. The turn also traps if its own type is not stateless.
pub fn forward<G: Grain>(key: impl Into<String>, handler: &str) -> Response {
    let (name, handlers) = (G::NAME, G::HANDLERS);
    assert!(
        handlers.contains(&handler),
        "`{name}` has no HTTP handler `{handler}`, only {handlers:?}"
    );
    let mut response = Response::default();
    response.extensions_mut().insert(Forward {
        r#type: name.to_owned(),
        key: key.into(),
        handler: handler.to_owned(),
    });
    response
}
