//! Failed turns are undone in place where that is possible, and by a reload otherwise.

use granary_tests::Host;

use crate::hostile_guests::raw::Raw;

/// Fills 16 MiB in its first call. Later calls change each of these pages and trap, or return if one is still changed.
const SCRIBBLE: &str = "
    (local.set $i (i32.const 0x100000))
    (if (i32.eqz (i32.load8_u (local.get $i))) (then
      (memory.fill (local.get $i) (i32.const 9) (i32.const 0x1000000))
      (return (call $value))))
    (loop $pages
      (if (i32.ne (i32.load8_u (local.get $i)) (i32.const 9)) (then (return (call $value))))
      (i32.store8 (local.get $i) (i32.const 10))
      (local.set $i (i32.add (local.get $i) (i32.const 4096)))
      (br_if $pages (i32.lt_u (local.get $i) (i32.const 0x1100000))))
    unreachable";

/// Loads, turns undone in place, and turns undone by a reload.
fn counts(host: &Host) -> [u64; 3] {
    let undone = |how| host.counted("granary_undone_turns_total", "how", how);
    let loads = host.metric("granary_loads_total").unwrap() as u64;
    [loads, undone("in_place"), undone("reloaded")]
}

#[test]
fn repeated_failures_reload_a_large_grain_at_most_once() {
    let guest = Raw {
        pages: 17 * 16,
        attack: SCRIBBLE,
        ..Raw::default()
    };
    for tracking in ["auto", "compare"] {
        let mut host = Host::start_with(&["--dirty-tracking", tracking]);
        host.client().deploy("raw", &guest.wasm()).expect(201);
        assert_eq!(host.client().call("raw/a/attack", "").integer(), 7);
        // After a load, userfaultfd needs no copies of pages.
        host.kill();
        host.start_again();
        let mut client = host.client();
        client.call("raw/a/attack", "").problem(500, "trap");
        assert_eq!(client.call("raw/a/add", "").integer(), 8);
        let [loads, in_place, reloaded] = counts(&host);
        assert_eq!([loads, in_place + reloaded], [1 + reloaded, 1], "{tracking}");

        for _ in 0..10 {
            client.call("raw/a/attack", "").problem(500, "trap");
        }
        assert_eq!(client.call("raw/a/add", "").integer(), 9);
        assert_eq!(counts(&host), [loads, in_place + 10, reloaded], "{tracking}");
        assert_eq!(host.metric("granary_backoffs_total"), Some(0.0));

        // The last commit holds nothing of the failed turns.
        host.kill();
        host.start_again();
        host.client().call("raw/a/attack", "").problem(500, "trap");
        assert_eq!(host.client().call("raw/a/get", "").integer(), 9);
    }
}

#[test]
fn both_kinds_of_undo_return_to_the_last_good_turn_whatever_the_durability() {
    let growing = "(drop (memory.grow (i32.const 1))) unreachable";
    for (attack, expected) in [("unreachable", [1, 3, 0]), (growing, [4, 0, 3])] {
        for durability in ["committed", "relaxed", "volatile"] {
            let description = String::from_utf8(Raw::default().description).unwrap();
            let guest = Raw {
                attack,
                description: description.replace("committed", durability).into(),
                ..Raw::default()
            };
            let host = Host::start();
            let mut client = host.client();
            client.deploy("raw", &guest.wasm()).expect(201);
            // The first failure is that of a new grain.
            for value in 1..=3 {
                client.call("raw/a/attack", "").problem(500, "trap");
                assert_eq!(client.call("raw/a/add", "").integer(), value, "{durability}");
            }
            assert_eq!(counts(&host), expected, "{durability}");
        }
    }
}

#[test]
fn slow_an_error_is_undone_in_place_in_both_grains() {
    let host = Host::start();
    host.deploy("teller");
    let mut client = host.client();
    let script = |cents: i64| format!(r#"[[{{"add": 1}}, {{"call": ["b", [{{"add": {cents}}}]]}}]]"#);
    client.call("teller/a/run", &script(1)).expect(200);
    let [loads, in_place, reloaded] = counts(&host);
    for _ in 0..10 {
        client.call("teller/a/run", &script(-2)).problem(422, "guest_error");
    }
    assert_eq!(counts(&host), [loads, in_place + 20, reloaded]);
    for key in ["a", "b"] {
        assert_eq!(client.call(&format!("teller/{key}/balance"), "").integer(), 1);
    }
}
