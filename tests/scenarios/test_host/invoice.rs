//! Unique IDs, conversions of errors, and the types behind the SDK's features.

use std::collections::{BTreeMap, BTreeSet};

use granary_sdk::prelude::*;
use granary_sdk::testing::{Host, upgrade};
use invoice::{Converted, Invoice, Line};

#[test]
fn a_state_with_each_type_upgrades_unchanged() {
    let line = Line {
        price: "79228162514264337593543950.330".parse().unwrap(),
        ordered: "2026-03-01T12:00:00.123456789Z".parse().unwrap(),
        due: "2026-04-01T00:00:00.000000001Z".parse().unwrap(),
    };
    let old = Invoice {
        id: "ffffffff-ffff-ffff-ffff-ffffffffffff".parse().unwrap(),
        lines: BTreeMap::from([("00000000-0000-0000-0000-000000000007".parse().unwrap(), line)]),
    };
    assert_eq!(upgrade::<Invoice, Invoice>(&old).unwrap(), old);
}

#[test]
fn the_test_host_repeats_ids_only_for_a_repeated_key() {
    let host = Host::new().with::<Invoice>();
    let ids = |ctx: &Context, key: &str| ctx.grain::<Invoice>(key).ids(vec!["callee".into()]).unwrap();
    let first = ids(&host.idempotent("k"), "a");
    // `activate` ran the first time, and does not run now.
    assert_eq!(ids(&host.idempotent("k"), "a"), first);
    let all = [
        first,
        ids(&host.idempotent("k"), "b"),
        ids(&host.idempotent("l"), "a"),
        ids(host.outside(), "a"),
        ids(host.outside(), "a"),
    ];
    assert_eq!(all.iter().flatten().collect::<BTreeSet<_>>().len(), 20);

    let atomic = |key| host.idempotent(key).grain::<Invoice>("a").id().unwrap();
    assert_eq!(atomic("m"), atomic("m"));
    assert_ne!(atomic("m"), atomic("n"));
}

#[test]
fn the_question_mark_keeps_using_a_conversion_of_the_guests_own() {
    let refused = Host::new().with::<Invoice>().grain::<Invoice>("a").convert();
    assert_eq!(refused, Err(CallError::Guest(Converted::Refused)));
}
