//! The type `site`, with HTTP handlers of every kind, and its stateless front door `site-door`.

use std::time::Duration;

use granary_sdk::handlers::{Request, Response, forward, respond_then};
use granary_sdk::prelude::*;
use granary_sdk::serde_json::json;
use granary_sdk::tasks::{Task, WaitError};

/// Counts the requests that have changed it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Site {
    writes: u64,
}

#[grain]
impl Site {
    /// Returns the body as it came, or misbehaves as the query says.
    #[http]
    pub fn store(&mut self, request: Request) -> Result<Response, &'static str> {
        self.writes += 1;
        let response = Response::builder().header("x-writes", self.writes);
        let response = match request.uri().query() {
            Some("error") => return Err("no such thing"),
            Some("status") => response.status(101),
            Some("header") => response.header("x-name", String::from_utf8_lossy(request.body()).as_ref()),
            Some("forward") => return Ok(forward::<Site>("other", "show")),
            Some("large") => return Ok(Response::new(vec![0; 7 << 20])),
            _ => response
                .status(201)
                .header("set-cookie", "a=1")
                .header("set-cookie", "b=2"),
        };
        Ok(response.body(request.into_body()).expect("the headers are valid"))
    }

    /// Describes the request.
    #[http]
    #[read]
    pub fn show(&self, ctx: &Context, request: Request) -> Response<String> {
        let headers = request.headers().iter();
        let headers = headers.map(|(name, value)| format!("{name}: {}", value.as_bytes().escape_ascii()));
        let (method, url, headers) = (
            request.method().as_str(),
            request.uri().to_string(),
            Vec::from_iter(headers),
        );
        let seen = json!({"key": ctx.key(), "caller": ctx.caller(), "method": method, "url": url, "headers": headers});
        Response::new(seen.to_string())
    }

    /// Only for the user whose key this is.
    #[http]
    #[read]
    #[users(key = "sub")]
    pub fn own(&self, ctx: &Context, _request: Request) -> Response<String> {
        Response::new(ctx.key().to_owned())
    }

    /// Responds after a sleep, or traps then. With the query `early` it responds first, and counts after another request.
    #[http]
    #[task]
    pub async fn slow(task: Task<Self>, request: Request) -> Result<Response, WaitError> {
        if request.uri().query() == Some("early") {
            let before = task.with(|site| site.writes);
            let work = async {
                task.until(move |site| site.writes > before).await?;
                task.with(|site| site.writes += 1);
                Ok::<_, WaitError>(())
            };
            return respond_then(&task, Response::new(request.into_body()), work).await;
        }
        task.sleep(Duration::from_millis(200)).await?;
        task.with(|site| site.writes += 1);
        assert_ne!(request.uri().query(), Some("trap"));
        Ok(Response::new(request.into_body()))
    }

    /// An ordinary method.
    #[read]
    #[users]
    pub fn writes(&self) -> u64 {
        self.writes
    }
}

/// Takes the key from the query.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Door;

#[grain(name = "site-door", stateless)]
impl Door {
    /// The path's last segment names the handler.
    #[http]
    pub fn route(&self, request: Request) -> Response {
        let mut response = match request.uri().path().rsplit('/').next().unwrap_or_default() {
            "again" => forward::<Door>("any", "route"),
            handler => forward::<Site>(request.uri().query().unwrap_or("main"), handler),
        };
        let cookie = "door=1".parse().expect("the header is valid");
        response.headers_mut().insert("set-cookie", cookie);
        response
    }
}
