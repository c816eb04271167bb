//! Runs the operations of `wit/crypto.wit` for a test or a build, with the host's own algorithms.

use std::fmt::Debug;

use granary_core::guest::wit::crypto::{
    Algorithm, Curve, Format, Hash, Key, Operation as Method, Output, Request, Scheme,
};
use granary_crypto::Operation;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::values::{Binary, base64};

const METHODS: [Method; 10] = {
    use Method::{Decrypt, Derive, Digest, Encrypt, ExportJwk, ExportRaw, Generate, ImportKey, Sign, Verify};
    [
        Digest, Sign, Verify, Encrypt, Decrypt, Derive, Generate, ImportKey, ExportRaw, ExportJwk,
    ]
};
const ALGORITHMS: [Algorithm; 9] = {
    use Algorithm::{AesGcm, Ecdsa, Ed25519, Hkdf, Hmac, Pbkdf2, RsaOaep, RsaPss, RsassaPkcs1V15};
    [
        Hmac,
        AesGcm,
        Hkdf,
        Pbkdf2,
        Ecdsa,
        Ed25519,
        RsassaPkcs1V15,
        RsaPss,
        RsaOaep,
    ]
};
const HASHES: [Hash; 4] = [Hash::Sha1, Hash::Sha256, Hash::Sha384, Hash::Sha512];
const CURVES: [Curve; 3] = [Curve::P256, Curve::P384, Curve::P521];
const FORMATS: [Format; 4] = [Format::Raw, Format::Pkcs8, Format::Spki, Format::Jwk];
const SCHEMES: [Scheme; 2] = [Scheme::Aws4, Scheme::Whsec];

/// A [`Request`], with the cases of its enums by their names in WIT.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GivenRequest {
    operation: String,
    algorithm: Option<String>,
    hash: Option<String>,
    curve: Option<String>,
    key: Option<GivenKey>,
    data: Binary,
    signature: Binary,
    iv: Binary,
    context: Binary,
    salt: Binary,
    salt_length: u16,
    iterations: u32,
    length: u32,
    public_exponent: Binary,
}

#[derive(Deserialize)]
struct GivenKey {
    format: String,
    data: Binary,
    secret: Option<String>,
    scheme: Option<String>,
}

/// Returns the import's result. `secret` is the value of the secret that the request names, if the test has set it.
pub(crate) fn perform(request: GivenRequest, secret: Option<Binary>) -> Value {
    let unset = |name: &str| format!("the secret `{name}` is not set: pass it to `host.setSecrets`");
    let operation = Operation::new(request.into(), |name| secret.map(|it| it.0).ok_or_else(|| unset(name)));
    match operation.and_then(|operation| operation.run()) {
        Ok(output) => json!({ "kind": "ok", "value": output_json(output) }),
        Err(error) => json!({ "kind": "err", "value": { "code": error.name, "message": error.message } }),
    }
}

fn output_json(output: Output) -> Value {
    let (kind, value) = match output {
        Output::Bytes(bytes) => ("bytes", json!(base64(&bytes))),
        Output::Verdict(is_valid) => ("verdict", json!(is_valid)),
        Output::Jwk(jwk) => ("jwk", json!(jwk)),
        Output::Key(key) => {
            let value = json!({
                "pkcs8": key.pkcs8.as_deref().map(base64),
                "spki": key.spki.as_deref().map(base64),
                "length": key.length,
                "modulusLength": key.modulus_length,
                "publicExponent": key.public_exponent.as_deref().map(base64),
            });
            ("key", value)
        }
    };
    json!({ "kind": kind, "value": value })
}

impl From<GivenRequest> for Request {
    fn from(given: GivenRequest) -> Request {
        Request {
            operation: case(&METHODS, &given.operation),
            algorithm: given.algorithm.map(|name| case(&ALGORITHMS, &name)),
            hash: given.hash.map(|name| case(&HASHES, &name)),
            curve: given.curve.map(|name| case(&CURVES, &name)),
            key: given.key.map(|key| Key {
                format: case(&FORMATS, &key.format),
                data: key.data.0,
                secret: key.secret,
                scheme: key.scheme.map(|name| case(&SCHEMES, &name)),
            }),
            data: given.data.0,
            signature: given.signature.0,
            iv: given.iv.0,
            context: given.context.0,
            salt: given.salt.0,
            salt_length: given.salt_length,
            iterations: given.iterations,
            length: given.length,
            public_exponent: given.public_exponent.0,
        }
    }
}

/// The generator names the case `rsa-pss` `RsaPss`.
fn case<T: Copy + Debug>(cases: &[T], name: &str) -> T {
    let letters = name.replace('-', "");
    let found = cases
        .iter()
        .find(|case| format!("{case:?}").eq_ignore_ascii_case(&letters));
    *found.expect("the SDK has lifted the request by the same types")
}
