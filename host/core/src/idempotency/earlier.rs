//! Recognises replies stored by release 2f1b95c, so that a retry across the upgrade does not run twice.
//!
//! That release scoped the keys of callers without a token by IP address, and hashed arguments byte for byte. Both
//! derivations are used for lookups only; new replies are always stored under the current ones.
//!
//! **Not here:** ids of calls between grains, which that release numbered in program order. They matter only when the
//! outermost call has no stored reply, since its turn does not run again otherwise.

use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU64;

use crate::id::{CallRoot, GrainId};
use crate::message::Work;

const ADDRESS: &str = "address:";

/// The scope that names a caller without a token.
pub fn address_scope(address: IpAddr) -> String {
    // The owner's socket has no peer address. Its callers reached 2f1b95c over loopback.
    let address = if address.is_unspecified() {
        Ipv4Addr::LOCALHOST.into()
    } else {
        address
    };
    format!("{ADDRESS}{}", address.to_canonical())
}

/// Returns the scope under which a key is stored today, and the first 64 bits of the call's legacy id if that differs
/// from today's. A forwarded request has no room for more.
pub(super) fn resolve<'a>(scope: &'a str, key: &str, grain: GrainId) -> (&'a str, Option<NonZeroU64>) {
    if !scope.starts_with(ADDRESS) {
        return (scope, None);
    }
    let id = CallRoot::new(scope, key).sent_to(grain).call_id();
    (super::SHARED_SCOPE, super::prefix(id))
}

/// Whether 2f1b95c gave `work` this fingerprint. It stored replies of method calls only.
pub(super) fn has_fingerprint(work: &Work, fingerprint: [u8; 16]) -> bool {
    let Work::Call { method, args, .. } = work else {
        return false;
    };
    let mut hash = blake3::Hasher::new_derive_key("granary 2026 call fingerprint");
    hash.update(&(method.len() as u64).to_le_bytes())
        .update(method.as_bytes())
        .update(args);
    hash.finalize().as_bytes().starts_with(&fingerprint)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fingerprint::fingerprint;
    use crate::id::{CallId, Revision};
    use crate::idempotency::{Mismatch, look_up, once};
    use crate::reply_table::{AGE_LIMIT_MS, ReplyTable, StoredReply, TableTime};

    const GRAIN: GrainId = GrainId([7; 16]);
    const PEER: &str = "address:10.0.0.7";
    // What 2f1b95c derives for the key `k` sent to `GRAIN` by `PEER` and by the token `ci`, and for `add` of `[5]`.
    const OF_PEER: u128 = 0x8cf58975_9bdb55ba_593de8ba_fcf64fff;
    const OF_TOKEN: u128 = 0x345248f7_8d6158ba_c9fb4faa_eb8c931b;
    const ADD_5: [u8; 16] = u128::to_be_bytes(0xf6224f7e_4892403f_2260d66f_2bb62473);
    /// The id that 8bdc53f derives for the same key without a token.
    const SHARED: u128 = 0x13d5168a_8336f8cc_4b97c396_a6f02095;

    fn table(entries: &[(u128, [u8; 16])]) -> ReplyTable {
        let mut table = ReplyTable::new();
        for &(call, fingerprint) in entries {
            let call = CallId(call.to_be_bytes());
            table.insert(Arc::new(StoredReply {
                call,
                fingerprint,
                client: 0,
                at: TableTime(0),
                outcome: None,
            }));
        }
        table
    }

    fn retry(table: &ReplyTable, scope: &str, args: &[u8], now: u64) -> Option<Result<u128, Mismatch>> {
        let once = once(scope, "k", GRAIN, fingerprint("add", args, &[]));
        let work = Work::Call {
            method: "add".into(),
            args: args.to_vec(),
            read: false,
            revision: Revision(1),
        };
        let found = look_up(table, &once, &work, TableTime(now))?;
        Some(found.map(|stored| u128::from_be_bytes(stored.call.0)))
    }

    #[test]
    fn a_legacy_reply_matches_the_same_arguments_until_it_expires() {
        for (scope, id) in [(PEER, OF_PEER), ("token:ci", OF_TOKEN)] {
            let table = table(&[(id, ADD_5)]);
            assert_eq!(retry(&table, scope, b"[5]", 0), Some(Ok(id)));
            assert_eq!(retry(&table, scope, b"[6]", 0), Some(Err(Mismatch)));
            assert_eq!(retry(&table, scope, b"[5]", AGE_LIMIT_MS + 1), None);
        }
    }

    #[test]
    fn other_callers_do_not_get_a_legacy_reply() {
        let table = table(&[(OF_PEER, ADD_5), (OF_TOKEN, ADD_5)]);
        for scope in ["", "address:10.0.0.8", "token:other", "token:address:10.0.0.7"] {
            assert_eq!(retry(&table, scope, b"[5]", 0), None, "{scope}");
        }
    }

    #[test]
    fn current_and_legacy_replies_under_one_key_both_match() {
        let table = table(&[(OF_PEER, ADD_5), (SHARED, fingerprint("add", b"[6]", &[]))]);
        assert_eq!(retry(&table, PEER, b"[5]", 0), Some(Ok(OF_PEER)));
        assert_eq!(retry(&table, PEER, b"[7]", 0), Some(Err(Mismatch)));
        for scope in [PEER, "address:10.0.0.8", ""] {
            assert_eq!(retry(&table, scope, b"[ 6 ]", 0), Some(Ok(SHARED)), "{scope}");
        }
    }

    #[test]
    fn addresses_are_spelled_as_the_old_release_saw_them() {
        assert_eq!(address_scope(Ipv4Addr::UNSPECIFIED.into()), "address:127.0.0.1");
        assert_eq!(address_scope("::ffff:10.0.0.7".parse().unwrap()), PEER);
    }
}
