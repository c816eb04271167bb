//! Downloads a provider's key set, from a configured URL or from the one that OpenID Connect discovery gives.

use std::path::Path;

use bytes::Bytes;
use granary_core::id::GrainId;
use granary_outgoing::{Attempts, Client, ClientConfig, Grant, Labels, Owner, Request, Step};
use serde_json::{Value, json};

const FETCH_TIMEOUT_MS: u64 = 5000;

#[derive(Debug)]
pub(super) struct Remote {
    client: Client,
    /// For the key set, or else for the discovery document.
    request: Request,
    /// Set for discovery.
    issuer: Option<String>,
}

impl Remote {
    pub(super) fn key_set(url: &str, ca_file: Option<&Path>) -> Result<Remote, String> {
        let request = get(url).map_err(|why| format!("invalid --users-jwks `{url}`: {why}"))?;
        Remote::new(request, None, ca_file)
    }

    pub(super) fn discovery(issuer: &str, ca_file: Option<&Path>) -> Result<Remote, String> {
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let request = get(&url).map_err(|why| format!("cannot discover the keys of the issuer `{issuer}`: {why}"))?;
        Remote::new(request, Some(issuer.to_owned()), ca_file)
    }

    fn new(request: Request, issuer: Option<String>, ca_file: Option<&Path>) -> Result<Remote, String> {
        let config = ClientConfig {
            ca_file: ca_file.map(Path::to_owned),
            requests: 1,
            ..ClientConfig::default()
        };
        Ok(Remote {
            client: Client::new(&config)?,
            request,
            issuer,
        })
    }

    /// Downloads the key set and gives it to `parse`. An error names the server.
    pub(super) async fn load<T>(&self, parse: fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
        let origin = self.request.origin();
        // The operator has chosen this URL, so it may be in a private network.
        let first = self.download(self.request.clone(), true).await;
        let Some(issuer) = &self.issuer else {
            let keys = first.and_then(|body| parse(&body));
            return keys.map_err(|why| format!("--users-jwks at {origin}: {why}"));
        };
        let request = first.and_then(|document| key_set_request(&document, issuer));
        let request = request.map_err(|why| format!("the discovery document of {issuer}: {why}"))?;
        // The provider has chosen this one, and must not be able to direct the host to another private address.
        let keys_at = request.origin().clone();
        let body = self.download(request, keys_at == *origin).await;
        let keys = body.and_then(|body| parse(&body));
        keys.map_err(|why| format!("the key set of {issuer} at {keys_at}: {why}"))
    }

    async fn download(&self, request: Request, may_be_private: bool) -> Result<Vec<u8>, String> {
        let grant = Grant::new(may_be_private, Default::default());
        let labels = Labels {
            idempotency_key: crate::access::request_id::fresh().to_string(),
            traceparent: None,
        };
        // No grain shares this client.
        let owner = Owner {
            origin: request.origin().clone(),
            grain: GrainId([0; 16]),
        };
        let (slot, mut attempts) = (self.client.slot(&owner, Some(0)).await, Attempts::default());
        let ignored = &mut ();
        let step = self
            .client
            .send(slot, request, (&grant, &labels), &mut attempts, ignored);
        match step.await {
            Step::Done(outcome) => match outcome.result {
                Ok(response) if response.status == 200 => Ok(response.body.to_vec()),
                Ok(response) => Err(format!("the response has status {}", response.status)),
                Err(failure) => Err(failure.message),
            },
            Step::RetryAfter(_) => Err("no response".to_owned()),
        }
    }
}

fn key_set_request(document: &[u8], issuer: &str) -> Result<Request, String> {
    let document: Value = serde_json::from_slice(document).map_err(|error| format!("it is not JSON: {error}"))?;
    // Required by OpenID Connect Discovery, section 4.3. It also catches a missing final slash, with which no token would fit.
    if document["issuer"] != issuer {
        let named = document["issuer"].to_string();
        return Err(format!(
            "its `issuer` is {named:.200}, and --users-issuer must be exactly that"
        ));
    }
    let url = document["jwks_uri"].as_str().ok_or("it has no `jwks_uri`")?;
    get(url).map_err(|why| format!("its `jwks_uri` is unusable: {why}"))
}

fn get(url: &str) -> Result<Request, String> {
    // Without retries, so that a failure is reported with its cause. The key set tries again.
    let head = json!({"method": "GET", "url": url, "timeout_ms": FETCH_TIMEOUT_MS, "at_most_once": true});
    let request = Request::parse(head.to_string().as_bytes(), Bytes::new()).map_err(|failure| failure.message)?;
    if request.origin().as_str().starts_with("http:") && !request.origin().is_evidently_private() {
        return Err(
            "anybody on the way could replace the keys; use https://, or download the keys to a file".to_owned(),
        );
    }
    Ok(request)
}
