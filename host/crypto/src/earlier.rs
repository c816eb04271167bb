//! The adapter for stored modules of release 0.4.0, which call the reserved type `#crypto` with JSON. Their grains need it
//! for as long as they are on such a module. No current SDK builds one.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use granary_core::guest::binary;
use granary_core::guest::wit::crypto::{Algorithm, Curve, Format, Hash, Key, Operation, Output, Request};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::CryptoError;

/// The name that a guest calls in place of a grain type. No type can have it.
pub const TYPE: &str = "#crypto";

const OPERATIONS: &[(&str, Operation)] = &[
    ("digest", Operation::Digest),
    ("sign", Operation::Sign),
    ("verify", Operation::Verify),
    ("encrypt", Operation::Encrypt),
    ("decrypt", Operation::Decrypt),
    ("derive", Operation::Derive),
    ("generate", Operation::Generate),
    ("import", Operation::ImportKey),
    ("export", Operation::ExportJwk),
];
const ALGORITHMS: &[(&str, Algorithm)] = &[
    ("HMAC", Algorithm::Hmac),
    ("AES-GCM", Algorithm::AesGcm),
    ("HKDF", Algorithm::Hkdf),
    ("PBKDF2", Algorithm::Pbkdf2),
    ("ECDSA", Algorithm::Ecdsa),
    ("Ed25519", Algorithm::Ed25519),
    ("RSASSA-PKCS1-v1_5", Algorithm::RsassaPkcs1V15),
    ("RSA-PSS", Algorithm::RsaPss),
    ("RSA-OAEP", Algorithm::RsaOaep),
];
const HASHES: &[(&str, Hash)] = &[
    ("SHA-1", Hash::Sha1),
    ("SHA-256", Hash::Sha256),
    ("SHA-384", Hash::Sha384),
    ("SHA-512", Hash::Sha512),
];
const CURVES: &[(&str, Curve)] = &[("P-256", Curve::P256), ("P-384", Curve::P384), ("P-521", Curve::P521)];
const FORMATS: &[(&str, Format)] = &[
    ("raw", Format::Raw),
    ("pkcs8", Format::Pkcs8),
    ("spki", Format::Spki),
    ("jwk", Format::Jwk),
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Given {
    name: Option<String>,
    hash: Option<String>,
    named_curve: Option<String>,
    key: Option<GivenKey>,
    /// What to export.
    format: Option<String>,
    data: Bytes,
    signature: Bytes,
    iv: Bytes,
    context: Bytes,
    salt: Bytes,
    salt_length: u16,
    iterations: u32,
    length: u32,
    public_exponent: Bytes,
}

#[derive(Deserialize)]
struct GivenKey {
    format: String,
    #[serde(default)]
    data: Bytes,
    secret: Option<String>,
}

#[derive(Default, Deserialize)]
struct Bytes(#[serde(with = "binary")] Vec<u8>);

/// Reads a call's method and arguments.
pub fn read_request(method: &str, json: &[u8]) -> Result<Request, CryptoError> {
    let operation = named(OPERATIONS, method)?;
    let invalid =
        |error: serde_json::Error| CryptoError::unsupported(format!("this request ({:.200})", error.to_string()));
    let given: Given = serde_json::from_slice(json).map_err(invalid)?;
    let is_raw = operation == Operation::ExportJwk && optional(FORMATS, given.format)? == Some(Format::Raw);
    let key = |key: GivenKey| {
        Ok(Key {
            format: named(FORMATS, &key.format)?,
            data: key.data.0,
            secret: key.secret,
            scheme: None,
        })
    };
    Ok(Request {
        operation: if is_raw { Operation::ExportRaw } else { operation },
        algorithm: optional(ALGORITHMS, given.name)?,
        hash: optional(HASHES, given.hash)?,
        curve: optional(CURVES, given.named_curve)?,
        key: given.key.map(key).transpose()?,
        data: given.data.0,
        signature: given.signature.0,
        iv: given.iv.0,
        context: given.context.0,
        salt: given.salt.0,
        salt_length: given.salt_length,
        iterations: given.iterations,
        length: given.length,
        public_exponent: given.public_exponent.0,
    })
}

/// Writes a call's result.
pub fn write_output(output: Output) -> Vec<u8> {
    let base64 = |bytes| Value::String(BASE64_STANDARD.encode::<Vec<u8>>(bytes));
    let value = match output {
        Output::Bytes(bytes) => base64(bytes),
        Output::Verdict(is_valid) => json!(is_valid),
        Output::Jwk(json) => return json.into_bytes(),
        Output::Key(key) => {
            let sizes = object([
                ("length", key.length.map(Value::from)),
                ("modulusLength", key.modulus_length.map(Value::from)),
                ("publicExponent", key.public_exponent.map(base64)),
            ]);
            object([
                ("pkcs8", key.pkcs8.map(base64)),
                ("spki", key.spki.map(base64)),
                ("sizes", Some(sizes)),
            ])
        }
    };
    value.to_string().into_bytes()
}

fn object(members: [(&str, Option<Value>); 3]) -> Value {
    let present = (members.into_iter()).filter_map(|(name, value)| Some((name.to_owned(), value?)));
    Map::from_iter(present).into()
}

fn named<T: Copy>(names: &[(&str, T)], name: &str) -> Result<T, CryptoError> {
    let found = names.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
    found.ok_or_else(|| CryptoError::unsupported(format!("`{name:.40}`")))
}

fn optional<T: Copy>(names: &[(&str, T)], name: Option<String>) -> Result<Option<T>, CryptoError> {
    name.map(|name| named(names, &name)).transpose()
}
