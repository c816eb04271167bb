//! Where Stripe, GitHub and Standard Webhooks put a delivery's signatures, timestamp and ID, and what they sign.
//!
//! All three use HMAC-SHA256. **Not here:** remembering deliveries.

use std::time::UNIX_EPOCH;

use http::StatusCode;
use serde::Deserialize;

use crate::handlers::Request;
use crate::host_functions::wit::crypto;
use crate::secrets::{is_signed, secret};
use crate::{Context, bytes};

use super::Rejection;

/// A request that was captured cannot be replayed after this time.
const TOLERANCE_SECONDS: u64 = 300;
/// Each signature costs a pass over the body for each secret, and anybody can send a header full of them. A sender has
/// one for each of its current keys.
const SIGNATURE_LIMIT: usize = 8;
const SIGNATURE_BYTES: usize = 32;
/// As Base64, a longer body could exceed the size of a call, which would trap the turn.
const BODY_LIMIT: usize = 4 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    Stripe,
    GitHub,
    Standard,
}

/// What a request's headers claim.
struct Claim<'r> {
    /// The signed data is this, followed by the body.
    prefix: String,
    timestamp: Option<&'r str>,
    signatures: Vec<Vec<u8>>,
    id: Option<&'r str>,
}

impl Scheme {
    /// Fails unless one of the secrets has signed the request. Returns the delivery's ID, if it has one.
    pub(super) fn verify(
        self,
        ctx: &Context,
        request: &Request,
        secrets: &[String],
    ) -> Result<Option<String>, Rejection> {
        let claim = match self {
            Self::Stripe => stripe(request),
            Self::GitHub => github(request),
            Self::Standard => standard(request),
        };
        let claim = claim.filter(|claim| !claim.signatures.is_empty());
        let claim = claim.ok_or_else(Rejection::wrong_signature)?;
        if claim.timestamp.is_some_and(|timestamp| !is_recent(ctx, timestamp)) {
            let why = "the timestamp is more than five minutes off";
            return Err(Rejection::new(StatusCode::UNAUTHORIZED, why));
        }
        if request.body().len() > BODY_LIMIT {
            let why = "the body has more than 4 MiB";
            return Err(Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, why));
        }
        claim.check_signatures(ctx, request.body(), secrets, self)?;
        Ok(match self {
            Self::Stripe => event_id(request.body()),
            Self::GitHub | Self::Standard => claim.id.map(str::to_owned),
        })
    }

    /// Whether the JSON is the field `payload` of a form. The body decides, because `content-type` is not signed.
    pub(super) fn is_form(self, request: &Request) -> bool {
        self == Self::GitHub && request.body().starts_with(b"payload=")
    }
}

impl Claim<'_> {
    fn check_signatures(
        &self,
        ctx: &Context,
        body: &[u8],
        secrets: &[String],
        scheme: Scheme,
    ) -> Result<(), Rejection> {
        let signed = [self.prefix.as_bytes(), body].concat();
        let mut failure = None;
        // The key of Standard Webhooks may have been set as its text, or decoded.
        let schemes: &[_] = if matches!(scheme, Scheme::Standard) {
            &[None, Some(crypto::Scheme::Whsec)]
        } else {
            &[None]
        };
        for key in secrets
            .iter()
            .flat_map(|name| schemes.iter().map(|it| secret(name, *it)))
        {
            let mut results = self
                .signatures
                .iter()
                .map(|it| is_signed(ctx, key.clone(), &signed, it));
            match results.find(|result| *result != Ok(false)) {
                Some(Ok(_)) => return Ok(()),
                Some(Err(error)) => failure = Some(error),
                None => {}
            }
        }
        // The secret that is missing may be the one that has signed, and a sender may give up after a 401.
        Err(failure.map_or_else(Rejection::wrong_signature, |error| Rejection::failure(&error)))
    }
}

/// `stripe-signature: t=TIMESTAMP,v1=HEX,v1=HEX`. Other versions are ignored, which prevents a downgrade.
fn stripe(request: &Request) -> Option<Claim<'_>> {
    let fields = header(request, "stripe-signature")?.split(',').map(str::trim);
    let timestamp = fields.clone().find_map(|field| field.strip_prefix("t="))?;
    Some(Claim {
        prefix: format!("{timestamp}."),
        timestamp: Some(timestamp),
        signatures: bounded(fields.filter_map(|field| from_hex(field.strip_prefix("v1=")?))),
        id: None,
    })
}

/// `x-hub-signature-256: sha256=HEX`.
fn github(request: &Request) -> Option<Claim<'_>> {
    let signature = header(request, "x-hub-signature-256")?.strip_prefix("sha256=")?;
    Some(Claim {
        prefix: String::new(),
        timestamp: None,
        signatures: bounded(from_hex(signature)),
        id: header(request, "x-github-delivery"),
    })
}

/// `webhook-signature: v1,BASE64 v1,BASE64`, with `webhook-id` and `webhook-timestamp`.
fn standard(request: &Request) -> Option<Claim<'_>> {
    let [id, timestamp, signatures] = ["id", "timestamp", "signature"]
        .map(|name| header(request, &format!("webhook-{name}")).or_else(|| header(request, &format!("svix-{name}"))));
    let (id, timestamp, signatures) = (id?, timestamp?, signatures?.split(' '));
    Some(Claim {
        prefix: format!("{id}.{timestamp}."),
        timestamp: Some(timestamp),
        signatures: bounded(signatures.filter_map(|it| bytes::decode(it.strip_prefix("v1,")?.as_bytes()))),
        id: Some(id),
    })
}

fn event_id(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Event {
        id: String,
    }

    serde_json::from_slice(body).ok().map(|Event { id }| id)
}

fn is_recent(ctx: &Context, timestamp: &str) -> bool {
    let now = ctx.now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    timestamp
        .parse()
        .is_ok_and(|then| now.abs_diff(then) <= TOLERANCE_SECONDS)
}

fn header<'r>(request: &'r Request, name: &str) -> Option<&'r str> {
    request.headers().get(name)?.to_str().ok()
}

fn bounded(signatures: impl IntoIterator<Item = Vec<u8>>) -> Vec<Vec<u8>> {
    let plausible = signatures.into_iter().filter(|it| it.len() == SIGNATURE_BYTES);
    plausible.take(SIGNATURE_LIMIT).collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |letter: &u8| char::from(*letter).to_digit(16);
    let byte = |pair: &[u8]| u8::try_from(digit(pair.first()?)? << 4 | digit(pair.get(1)?)?).ok();
    text.as_bytes().chunks(2).map(byte).collect()
}
