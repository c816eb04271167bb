//! The paths of upload URLs, and the call that completes an upload.
//!
//! A path names its grain and has random bytes. It needs no signature: it works only while the grain has a transfer for its hash.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{CallId, GrainName};
use granary_core::message::{Once, Principal, Request};
use granary_core::system::{Encoding, TransferId};
use granary_schema::description::MethodKind;

use crate::deployed::{Deployed, Target};
use crate::environment::Environment;

/// The same for every cause, so that nobody can find out which types and grains exist.
pub const UNKNOWN_URL: &str = "this upload URL has expired, or has been used or replaced: ask for a new one";

/// The start of every such path. Applications have never had the paths of single-use URLs, and no log or trace shows them.
pub const PREFIX: &str = "/v1/resume/upload/";
const SECRET_BYTES: usize = 16;
/// The fingerprint of a call that completes an upload. All others are hashes, so no caller can choose it.
const COMPLETION: [u8; 16] = *b"completes upload";

/// A new path, and the ID of its transfer.
pub(super) fn create(env: &dyn Environment) -> (String, TransferId) {
    let mut bytes = vec![0; SECRET_BYTES];
    env.fill_random(&mut bytes);
    env.name().put(&mut bytes);
    let path = format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(&bytes));
    (path, transfer_id(&bytes))
}

/// The grain and the transfer that a path claims to be for.
pub fn parse(path: &str) -> Option<(GrainName, TransferId)> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(path.strip_prefix(PREFIX)?).ok()?;
    let grain = GrainName::from_bytes(bytes.get(SECRET_BYTES..)?).ok()?;
    Some((grain, transfer_id(&bytes)))
}

/// Transfers are stored under this hash, so it must never change.
fn transfer_id(bytes: &[u8]) -> TransferId {
    let hash = blake3::derive_key("granary 2026 ID of an upload", bytes);
    std::array::from_fn(|at| hash[at])
}

/// The method that an upload ends with, if it is one whose error undoes the binding.
pub(super) fn completion(revision: &Deployed, name: &str) -> Result<Target, CallFailure> {
    let target = revision.target(Principal::Host, name)?;
    let method = revision.contract.atomic_method(name);
    if method.is_some_and(|it| it.kind != MethodKind::Read && !it.http && it.params.len() == 1) {
        return Ok(target);
    }
    let detail = format!(
        "`{name}` cannot complete an upload: that needs an atomic writing method, whose only parameter is \
         the blob's description"
    );
    Err(CallFailure::before(Code::BadArguments, detail))
}

/// Marks a call as the completion of an upload. Like any keyed call, it can be repeated.
pub(super) fn once(id: TransferId) -> Once {
    Once {
        fingerprint: COMPLETION,
        ..Once::root(CallId(id))
    }
}

/// The upload that a request completes.
pub(crate) fn completed_by(request: &Request) -> Option<TransferId> {
    let once = request.once.as_ref()?;
    (once.fingerprint == COMPLETION).then_some(once.call.0)
}
