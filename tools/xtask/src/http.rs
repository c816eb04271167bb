//! HTTP requests to a local host.

use std::net::SocketAddr;
use std::time::Duration;

use ureq::Agent;
use ureq::http::Request;

/// Longer than the host's own deadline: a later reply won't come.
const REPLY_LIMIT: Duration = Duration::from_secs(30);

/// A host's reply.
#[derive(Debug)]
pub(crate) struct Reply {
    /// The status code.
    pub(crate) status: u16,
    /// The body, as text.
    pub(crate) body: String,
}

impl Reply {
    /// The body of a good reply, as a number.
    pub(crate) fn integer(&self) -> Result<i64, String> {
        if self.status != 200 {
            return Err(format!("the host answered {}: {}", self.status, self.body));
        }
        self.body
            .trim()
            .parse()
            .map_err(|_| format!("expected a whole number, got `{}`", self.body))
    }
}

/// Sends one request over a connection of its own.
pub(crate) fn request(address: SocketAddr, method: &str, path: &str, body: impl AsRef<[u8]>) -> Result<Reply, String> {
    Client::new(address)
        .request(method, path, body)
        .map_err(|error| format!("no reply from {address}: {error}"))
}

/// A client that keeps its connection open and never retries.
#[derive(Debug)]
pub(crate) struct Client {
    address: SocketAddr,
    agent: Agent,
}

impl Client {
    pub(crate) fn new(address: SocketAddr) -> Client {
        let config = Agent::config_builder().http_status_as_error(false).proxy(None);
        let agent = config
            .timeout_recv_response(Some(REPLY_LIMIT))
            .timeout_recv_body(Some(REPLY_LIMIT))
            .build()
            .into();
        Client { address, agent }
    }

    /// Sends a request and waits for its reply.
    pub(crate) fn request(&self, method: &str, path: &str, body: impl AsRef<[u8]>) -> Result<Reply, ureq::Error> {
        let request = Request::builder()
            .method(method)
            .uri(format!("http://{}{path}", self.address));
        let mut response = match body.as_ref() {
            [] => self.agent.run(request.body(())?)?,
            body => self.agent.run(request.body(body)?)?,
        };
        Ok(Reply {
            status: response.status().as_u16(),
            body: response.body_mut().read_to_string()?,
        })
    }
}
