//! Secrets on the test host: the HMAC of `wit/crypto.wit`, and webhooks signed as their senders do.

use granary_core::guest::wit::crypto::{self, Operation, Output, Scheme};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

use crate::effects::EffectError;
use crate::handlers::Request;
use crate::testing::Host;
use crate::{Grain, bytes};

impl Host {
    /// Sets a key for the [`secrets`](crate::secrets) and [`webhooks`](crate::webhooks) of grains of type `G`, as
    /// `granary secret set --crypto` does. Both modules have examples.
    pub fn set_secret<G: Grain>(&self, name: &str, key: impl AsRef<[u8]>) {
        let secrets = &mut self.notes().settings.secrets;
        secrets.insert((G::NAME.to_owned(), name.to_owned()), key.as_ref().to_vec());
    }

    /// Like [`Host::set_secret`] with `--encoding base64`.
    ///
    /// # Panics
    /// If the key is not padded Base64, after an optional `whsec_`.
    pub fn set_base64_secret<G: Grain>(&self, name: &str, key: &str) {
        self.set_secret::<G>(name, decode_key(key));
    }

    /// Returns the request that Stripe would send now, for [`Host::request`]. `body` is the event, with its `id`.
    pub fn stripe_webhook(&self, key: &str, body: impl Into<Vec<u8>>) -> Request {
        let (body, timestamp) = (body.into(), self.unix_seconds());
        let signature = hex(&sign(key.as_bytes(), &format!("{timestamp}."), &body));
        webhook(&[("stripe-signature", &format!("t={timestamp},v1={signature}"))], body)
    }

    /// Returns the request that GitHub would send for the delivery with this ID.
    ///
    /// # Panics
    /// If the ID is not a valid header value.
    pub fn github_webhook(&self, key: &str, id: &str, body: impl Into<Vec<u8>>) -> Request {
        let body = body.into();
        let signature = format!("sha256={}", hex(&sign(key.as_bytes(), "", &body)));
        webhook(&[("x-github-delivery", id), ("x-hub-signature-256", &signature)], body)
    }

    /// Returns the request that a sender of Standard Webhooks would send now for the delivery with this ID.
    ///
    /// # Panics
    /// If the key is not as for [`Host::set_base64_secret`], or the ID is not a valid header value.
    pub fn standard_webhook(&self, key: &str, id: &str, body: impl Into<Vec<u8>>) -> Request {
        let (body, timestamp) = (body.into(), self.unix_seconds().to_string());
        let signature = bytes::encode(&sign(&decode_key(key), &format!("{id}.{timestamp}."), &body));
        let headers = [
            ("webhook-id", id),
            ("webhook-timestamp", &timestamp),
            ("webhook-signature", &format!("v1,{signature}")),
        ];
        webhook(&headers, body)
    }

    fn unix_seconds(&self) -> u64 {
        self.notes().now_ms() / 1000
    }
}

/// Runs one of the SDK's operations, all of which use HMAC and SHA-256. `secret` finds a secret's value.
pub(in crate::testing) fn perform(
    request: &crypto::Request,
    secret: impl FnOnce(&str) -> Result<Vec<u8>, EffectError>,
) -> Result<Output, EffectError> {
    let Some(key) = &request.key else {
        return Ok(Output::Bytes(Sha256::digest(&request.data).to_vec()));
    };
    let key = match &key.secret {
        Some(name) => in_scheme(key.scheme, secret(name)?),
        None => key.data.clone(),
    };
    let expected = sign(&key, "", &request.data);
    Ok(match request.operation {
        Operation::Verify => Output::Verdict(expected == request.signature),
        _ => Output::Bytes(expected),
    })
}

fn in_scheme(scheme: Option<Scheme>, key: Vec<u8>) -> Vec<u8> {
    match (scheme, key.strip_prefix(b"whsec_")) {
        (Some(Scheme::Aws4), _) => [b"AWS4", &key[..]].concat(),
        (Some(Scheme::Whsec), Some(encoded)) => bytes::decode(encoded).into_iter().next().unwrap_or(key),
        _ => key,
    }
}

fn sign(key: &[u8], prefix: &str, data: &[u8]) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.chain_update(prefix)
        .chain_update(data)
        .finalize()
        .into_bytes()
        .to_vec()
}

fn decode_key(key: &str) -> Vec<u8> {
    let decoded = bytes::decode(key.trim_start_matches("whsec_").as_bytes());
    decoded.expect("the key must be padded Base64, after an optional `whsec_`")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn webhook(headers: &[(&str, &str)], body: Vec<u8>) -> Request {
    let request = Request::post("/").header("content-type", "application/json");
    let request = headers
        .iter()
        .fold(request, |it, (name, value)| it.header(*name, *value));
    request
        .body(body)
        .expect("the delivery's ID must be a valid header value")
}
