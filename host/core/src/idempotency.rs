//! How an idempotency key names a call, and which stored reply a retry gets.
//!
//! **Not here:** how long replies are stored ([`reply_table`](crate::reply_table)).

mod legacy;

pub use self::legacy::address_scope;
use crate::id::{CallRoot, GrainId};
use crate::message::{Once, Work};
use crate::reply_table::{ReplyTable, StoredReply, TableTime};

/// The scope that all callers without a token share.
pub const SHARED_SCOPE: &str = "";

/// The key was already used with a different method or different arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mismatch;

/// Identifies the call that `key` names at `grain`. Every [`address_scope`] counts as the [`SHARED_SCOPE`].
pub fn once(scope: &str, key: &str, grain: GrainId, fingerprint: [u8; 16]) -> Once {
    let (scope, legacy) = legacy::resolve(scope, key, grain);
    Once {
        call: CallRoot::new(scope, key).sent_to(grain).call_id(),
        fingerprint,
        client: client_of(scope),
        legacy,
    }
}

/// The [`Once::client`] of a scope's callers.
pub fn client_of(scope: &str) -> u64 {
    let head = blake3::hash(scope.as_bytes()).as_bytes()[..8].try_into();
    head.map(u64::from_le_bytes).unwrap_or_default()
}

/// Finds the stored reply for a retry; `None` if the key is unused.
pub(crate) fn look_up<'a>(
    table: &'a ReplyTable,
    once: &Once,
    work: &Work,
    now: TableTime,
) -> Option<Result<&'a StoredReply, Mismatch>> {
    let current = table.find(once.call, now);
    if let Some(stored) = current
        && (stored.fingerprint == once.fingerprint || legacy::has_fingerprint(work, stored.fingerprint))
    {
        return Some(Ok(stored));
    }
    // Also after a mismatch: another address may have used the key since the upgrade.
    match once.legacy.and_then(|prefix| table.find_by_prefix(prefix.get(), now)) {
        Some(stored) if legacy::has_fingerprint(work, stored.fingerprint) => Some(Ok(stored)),
        old => current.or(old).map(|_| Err(Mismatch)),
    }
}
