//! How an idempotency key names a call, and which stored reply a retry gets.
//!
//! A reply is stored under the id and the fingerprint that release 8bdc53f derives, so that hosts of both releases
//! recognize each other's replies. Two refinements build on that:
//!
//! - `abc` and `"abc"` have different ids, and a lookup tries both ([`Once::alias`]).
//! - If [`Once::exact`] differs from the fingerprint, a second entry holds it.
//!
//! **Not here:** how long replies are stored ([`reply_table`](crate::reply_table)).

mod earlier;
mod key;

use std::num::NonZeroU64;

pub use self::earlier::address_scope;
pub use self::key::{KEY_LIMIT, is_valid_key};
use crate::id::{CallId, CallRoot, GrainId};
use crate::message::{Once, Work};
use crate::reply_table::{ReplyTable, StoredReply, TableTime};

/// The scope that all callers without a token share.
pub const SHARED_SCOPE: &str = "";

/// The key was already used with a different method or different arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mismatch;

/// Identifies the call that `key` names at `grain`. Every [`address_scope`] counts as the [`SHARED_SCOPE`].
pub fn once(scope: &str, key: &str, grain: GrainId, fingerprint: [u8; 16]) -> Once {
    let (scope, legacy) = earlier::resolve(scope, key, grain);
    let id = |key: &str| CallRoot::new(scope, key).sent_to(grain).call_id();
    Once {
        call: id(key),
        fingerprint,
        client: client_of(scope),
        legacy,
        alias: key::other_spelling(key).and_then(|other| prefix(id(&other))),
        exact: None,
    }
}

/// The first 64 bits of an id. The chance that they match another entry of a full table is 2^-45.
fn prefix(call: CallId) -> Option<NonZeroU64> {
    NonZeroU64::new((u128::from_be_bytes(call.0) >> 64) as u64)
}

/// The entry that holds a call's exact fingerprint, if it needs one. It does not count towards the caller's share.
pub fn companion(once: &Once, at: TableTime) -> Option<StoredReply> {
    Some(StoredReply {
        call: companion_id(once.call),
        fingerprint: once.exact.filter(|exact| *exact != once.fingerprint)?,
        client: 0,
        at,
        outcome: None,
    })
}

/// Ids are hashes, so the complement is as unlikely to collide as any other.
fn companion_id(call: CallId) -> CallId {
    CallId(call.0.map(|byte| !byte))
}

/// The [`Once::client`] of a scope's callers.
pub fn client_of(scope: &str) -> u64 {
    let head = blake3::hash(scope.as_bytes()).as_bytes()[..8].try_into();
    head.map(u64::from_le_bytes).unwrap_or_default()
}

/// Finds the stored reply for a retry; `None` if the key is unused.
pub fn look_up<'a>(
    table: &'a ReplyTable,
    once: &Once,
    work: &Work,
    now: TableTime,
) -> Option<Result<&'a StoredReply, Mismatch>> {
    let by_alias = || table.find_by_prefix(once.alias?.get(), now);
    let exact = once.exact.unwrap_or(once.fingerprint);
    let is_same = |stored: &StoredReply| match table.find(companion_id(stored.call), now) {
        Some(companion) => companion.fingerprint == exact,
        None => {
            [once.fingerprint, exact].contains(&stored.fingerprint)
                || earlier::has_fingerprint(work, stored.fingerprint)
        }
    };
    let current = table.find(once.call, now).or_else(by_alias);
    if let Some(stored) = current.filter(|stored| is_same(stored)) {
        return Some(Ok(stored));
    }
    // Also after a mismatch: another address may have used the key since the upgrade.
    match once.legacy.and_then(|prefix| table.find_by_prefix(prefix.get(), now)) {
        Some(stored) if earlier::has_fingerprint(work, stored.fingerprint) => Some(Ok(stored)),
        old => current.or(old).map(|_| Err(Mismatch)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn call(key: &str, fingerprint: u8, exact: Option<u8>) -> Once {
        Once {
            exact: exact.map(|exact| [exact; 16]),
            ..once("token:ci", key, GrainId([7; 16]), [fingerprint; 16])
        }
    }

    /// Whether `retry` gets the reply of `first`; `None` if it would run.
    fn matches(first: Once, retry: Once) -> Option<bool> {
        let reply = StoredReply {
            call: first.call,
            fingerprint: first.fingerprint,
            client: first.client,
            at: TableTime(0),
            outcome: None,
        };
        let mut table = ReplyTable::new();
        for entry in [reply].into_iter().chain(companion(&first, TableTime(0))) {
            table.insert(Arc::new(entry));
        }
        look_up(&table, &retry, &Work::Delete, TableTime(0)).map(|found| found.is_ok())
    }

    #[test]
    fn the_exact_fingerprint_decides_if_one_is_stored() {
        for (first, retry, expected) in [
            // The same list, and a list in another order.
            ((1, Some(2)), (1, Some(2)), true),
            ((1, Some(2)), (1, Some(3)), false),
            // 5 and 5.0 as a float, in both orders.
            ((1, Some(2)), (2, Some(2)), true),
            ((2, Some(2)), (1, Some(2)), true),
            // Stored by 8bdc53f.
            ((1, None), (1, Some(2)), true),
            ((1, None), (3, Some(2)), false),
        ] {
            let found = matches(call("k", first.0, first.1), call("k", retry.0, retry.1));
            assert_eq!(found, Some(expected), "{first:?}, {retry:?}");
        }
    }

    #[test]
    fn a_quoted_key_keeps_its_id_and_finds_the_bare_one() {
        let (bare, quoted) = (call("abc", 1, None), call("\"abc\"", 1, None));
        let released = CallRoot::new("token:ci", "\"abc\"").sent_to(GrainId([7; 16]));
        assert_eq!(quoted.call, released.call_id());
        assert_eq!((matches(bare, quoted), matches(quoted, bare)), (Some(true), Some(true)));
        assert_eq!(matches(bare, call("\"abc\"", 2, None)), Some(false));
        assert_eq!(matches(bare, call("\"abd\"", 1, None)), None);
    }
}
