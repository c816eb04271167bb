//! HMAC-SHA256 with a named secret as the key. The host computes it, so the key never enters the grain's memory.
//!
//! An operator sets the key with `granary secret set TYPE NAME --crypto`. Each operation uses its value of that moment.
//! These functions change nothing, so reads, tasks and stateless types can call them too.
//!
//! ```
//! use granary_sdk::effects::EffectError;
//! use granary_sdk::prelude::*;
//! use granary_sdk::secrets;
//!
//! #[derive(Default, Serialize, Deserialize)]
//! pub struct Link;
//!
//! #[grain]
//! impl Link {
//!     #[read]
//!     pub fn sign(&self, ctx: &Context) -> Result<Bytes, EffectError> {
//!         secrets::sign(ctx, "links", ctx.key()).map(Bytes)
//!     }
//!
//!     #[read]
//!     pub fn is_genuine(&self, ctx: &Context, signature: Bytes) -> Result<bool, EffectError> {
//!         secrets::verify(ctx, "links", ctx.key(), &*signature)
//!     }
//! }
//!
//! let host = granary_sdk::testing::Host::new().with::<Link>();
//! host.set_secret::<Link>("links", "correct horse");
//! let signature = host.grain::<Link>("a").sign().unwrap();
//! assert_eq!(host.grain::<Link>("a").is_genuine(signature.clone()), Ok(true));
//! assert_eq!(host.grain::<Link>("b").is_genuine(signature), Ok(false));
//! ```

mod aws;

use crate::Context;
use crate::effects::EffectError;
use crate::host_functions::wit::crypto::{Algorithm, Format, Hash, Key, Operation, Output, Request, Scheme};
use crate::host_functions::{perform, refusal};

pub use aws::Aws;

/// Returns the 32 bytes of the signature of `data`.
///
/// # Errors
/// `unknown_secret` if the type has no such secret, or if it was set without `--crypto`.
pub fn sign(ctx: &Context, secret_name: &str, data: impl AsRef<[u8]>) -> Result<Vec<u8>, EffectError> {
    ctx.note_effect(hmac(ctx, secret(secret_name, None), data.as_ref()))
}

/// Returns whether `signature` is that of `data`. The comparison takes constant time.
///
/// # Errors
/// As for [`sign`]. A missing secret is never reported as a wrong signature.
pub fn verify(
    ctx: &Context,
    secret_name: &str,
    data: impl AsRef<[u8]>,
    signature: impl AsRef<[u8]>,
) -> Result<bool, EffectError> {
    ctx.note_effect(is_signed(
        ctx,
        secret(secret_name, None),
        data.as_ref(),
        signature.as_ref(),
    ))
}

/// The key that derives from a secret.
pub(crate) fn secret(name: &str, scheme: Option<Scheme>) -> Key {
    Key {
        secret: Some(name.to_owned()),
        scheme,
        ..raw_key(Vec::new())
    }
}

fn raw_key(data: Vec<u8>) -> Key {
    Key {
        format: Format::Raw,
        data,
        secret: None,
        scheme: None,
    }
}

pub(crate) fn is_signed(ctx: &Context, key: Key, data: &[u8], signature: &[u8]) -> Result<bool, EffectError> {
    let output = run(ctx, Operation::Verify, Some(key), data, signature)?;
    Ok(matches!(output, Output::Verdict(true)))
}

fn hmac(ctx: &Context, key: Key, data: &[u8]) -> Result<Vec<u8>, EffectError> {
    run(ctx, Operation::Sign, Some(key), data, &[]).and_then(bytes_of)
}

fn sha256(ctx: &Context, data: &[u8]) -> Result<Vec<u8>, EffectError> {
    run(ctx, Operation::Digest, None, data, &[]).and_then(bytes_of)
}

fn bytes_of(output: Output) -> Result<Vec<u8>, EffectError> {
    match output {
        Output::Bytes(bytes) => Ok(bytes),
        _ => Err(EffectError::new("bad_reply", "the host has returned no bytes")),
    }
}

/// Runs an operation of HMAC with SHA-256.
fn run(
    ctx: &Context,
    operation: Operation,
    key: Option<Key>,
    data: &[u8],
    signature: &[u8],
) -> Result<Output, EffectError> {
    let request = Request {
        operation,
        algorithm: Some(Algorithm::Hmac),
        hash: Some(Hash::Sha256),
        curve: None,
        key,
        data: data.to_vec(),
        signature: signature.to_vec(),
        iv: Vec::new(),
        context: Vec::new(),
        salt: Vec::new(),
        salt_length: 0,
        iterations: 0,
        length: 0,
        public_exponent: Vec::new(),
    };
    // The host's codes are those of the Web Crypto API, which a method could not pass on to its caller.
    perform(ctx, &request).map_err(|failure| match failure.code.as_str() {
        "OperationError" => EffectError::new("unknown_secret", failure.message),
        _ => refusal(failure),
    })
}
