//! Guests that mean harm. An attacking turn or upload gets its error, and the attacked grain goes on with its
//! last good value. A neighbour that is called throughout gets right values, in good time as soak measures it.
//! Afterwards the host has given back all that the attack took.

mod footprint;
mod neighbour;
pub(crate) mod raw;

use std::time::Duration;

use granary_tests::{Client, Host, Request, built, soak};

use footprint::Footprint;
use neighbour::Neighbour;
use raw::Raw;

/// Quiet and attacked rounds of the neighbour; their medians are compared.
const ROUNDS: usize = 3;
/// Without a measurement one round is enough.
const ROUNDS_UNMEASURED: usize = 1;
/// How much longer the neighbour's p99 may be beside an attack.
const SLOWDOWN: u32 = 10;
/// A quiet p99 below this counts as this: on two shared cores any call takes some milliseconds more now and then.
const QUIET_FLOOR: Duration = Duration::from_millis(10);
/// Attackers at the same time.
const ATTACKERS: usize = 2;
/// Grains that each attacker attacks in a round, one after the other. Every attack has a grain of its own, since one
/// that traps again and again is slowed down.
const GRAINS: usize = 4;

/// A word in the refusal of a module that takes too long to compile.
const NAMES_COMPILING: &[&str] = &["compil"];

/// The reply to an upload that can't be hosted.
const BAD_MODULE: (u16, &str) = (422, "bad_module");

/// Grains leave soon, so that their memory has to come back; a turn may not compute for long.
const FLAGS: &[&str] = &["--idle-timeout", "200ms", "--turn-limit", "300ms"];

/// A turn that attacks.
struct Turn {
    guest: Guest,
    method: &'static str,
    args: &'static str,
    /// The value of `granary-timeout`.
    timeout: &'static str,
    /// The status that the caller gets, with `code` unless it is 200.
    status: u16,
    code: &'static str,
    /// The value of `get` after the attack; before it is 3.
    value: i64,
}

enum Guest {
    /// The probe of tests/guests.
    Probe,
    /// Wasm text.
    Raw(Raw),
}

impl Turn {
    fn of_probe(method: &'static str, args: &'static str, status: u16, code: &'static str) -> Turn {
        Turn {
            guest: Guest::Probe,
            method,
            args,
            timeout: "10s",
            status,
            code,
            value: 3,
        }
    }

    fn of_raw(attack: &'static str, status: u16, code: &'static str) -> Turn {
        let raw = Raw {
            attack,
            ..Raw::default()
        };
        Turn {
            guest: Guest::Raw(raw),
            // Raw guests write a 7 before they attack.
            value: if status == 200 { 7 } else { 3 },
            ..Turn::of_probe("attack", "", status, code)
        }
    }

    /// Deploys the guest and returns its type.
    fn deploy(&self, host: &Host, name: &str) -> String {
        let (kind, wasm) = match &self.guest {
            Guest::Probe => ("probe".to_owned(), built::module_bytes("probe")),
            Guest::Raw(raw) => (name.replace('_', "-"), raw.wasm()),
        };
        // Turns of the probe share its type.
        let reply = host.client().deploy(&kind, &wasm);
        assert!([200, 201].contains(&reply.status), "{name}: {}", reply.text());
        kind
    }

    /// Attacks grains whose names begin with `prefix`, from all attackers at once.
    fn attack_all(&self, host: &Host, prefix: &str) {
        std::thread::scope(|scope| {
            for attacker in 0..ATTACKERS {
                let mut client = host.client();
                scope.spawn(move || {
                    for grain in 0..GRAINS {
                        self.attack(&mut client, &format!("{prefix}-{attacker}-{grain}"));
                    }
                });
            }
        });
    }

    fn attack(&self, client: &mut Client, grain: &str) {
        let add = if self.method == "attack" { "" } else { "[1]" };
        for value in 1..=3 {
            assert_eq!(client.call(&format!("{grain}/add"), add).integer(), value);
        }
        let request = Request::new("POST", format!("/v1/grains/{grain}/{}", self.method))
            .header("granary-timeout", self.timeout)
            .body(self.args);
        let reply = client.send(&request);
        match self.status {
            200 => drop(reply.expect(200)),
            status => drop(reply.problem(status, self.code)),
        }
        let value = client.fetch(&format!("/v1/grains/{grain}/get")).integer();
        assert_eq!(value, self.value, "the last good value");
        assert_eq!(client.call(&format!("{grain}/add"), add).integer(), self.value + 1);
    }
}

/// A module that attacks when it is uploaded.
struct Upload {
    wasm: Vec<u8>,
    /// The status and the code of the refusal.
    problem: (u16, &'static str),
    /// Words of the refusal.
    named: &'static [&'static str],
}

/// The attacks that share a host. The soak measures each on a host of its own.
fn batches<T>(attacks: &[T]) -> impl Iterator<Item = &[T]> {
    attacks.chunks(soak::or(attacks.len(), 1))
}

fn turns_harm_nobody_else(turns: &[(&str, Turn)]) {
    let host = Host::start_with(FLAGS);
    let kinds = Vec::from_iter(turns.iter().map(|(name, turn)| turn.deploy(&host, name)));
    endure(&host, &|round| {
        for ((name, turn), kind) in turns.iter().zip(&kinds) {
            println!("{name}");
            turn.attack_all(&host, &format!("{kind}/{name}-{round}"));
        }
    });
}

/// Checks that each upload is refused with its cause, and that the revision before goes on.
fn uploads_harm_nobody(uploads: &[(&str, Upload)]) {
    let mut host = Host::prepared(FLAGS);
    // All but the bomb compile long before. The deadline also ends an endless `describe`.
    let has_bomb = uploads.iter().any(|(_, upload)| upload.named == NAMES_COMPILING);
    host.set_variable("GRANARY_COMPILE_DEADLINE", if has_bomb { "2s" } else { "10s" });
    host.start_again();
    let mut client = host.client();
    client.deploy("raw", &Raw::default().wasm()).expect(201);
    assert_eq!(client.call("raw/a/add", "").integer(), 1);
    endure(&host, &|_| {
        for (name, upload) in uploads {
            println!("{name}");
            let (mut client, (status, code)) = (host.client(), upload.problem);
            let problem = client.deploy("raw", &upload.wasm).problem(status, code);
            let detail = problem["detail"].as_str().unwrap();
            for word in upload.named {
                assert!(detail.contains(word), "`{word}` is not named: {detail}");
            }
            assert_eq!(client.fetch("/v1/modules/raw").value()["revision"], 1);
            assert_eq!(client.fetch("/v1/grains/raw/a/get").integer(), 1);
        }
    });
}

/// Compares the neighbour's rounds with and without the attack, and waits until the host is as small as before.
fn endure(host: &Host, attack: &(dyn Fn(usize) + Sync)) {
    let mut neighbour = Neighbour::settle(host);
    let before = Footprint::of(host.pid());
    let rounds: Vec<_> = (0..soak::or(ROUNDS_UNMEASURED, ROUNDS))
        .map(|round| (neighbour.quiet_round(), neighbour.round_beside(|| attack(round))))
        .collect();
    let quiet = median(rounds.iter().map(|round| round.0));
    let beside = median(rounds.iter().map(|round| round.1));
    soak::measured(
        &format!("the neighbour's p99 was {quiet:?} and is {beside:?} beside the attack: {rounds:?}"),
        beside <= quiet.max(QUIET_FLOOR) * SLOWDOWN,
    );
    before.await_return(host.pid());
}

fn median(times: impl Iterator<Item = Duration>) -> Duration {
    let mut times: Vec<_> = times.collect();
    times.sort();
    times[times.len() / 2]
}

/// Makes one test for each group of named turns.
macro_rules! hostile_turns {
    ($($test:ident { $($name:ident: $turn:expr;)* })*) => {
        $(#[test]
        fn $test() {
            batches(&[$((stringify!($name), $turn)),*]).for_each(turns_harm_nobody_else);
        })*
    };
}

/// Makes one test for each group of named uploads.
macro_rules! hostile_uploads {
    ($($test:ident { $($name:ident: $wasm:expr, $problem:expr, $named:expr;)* })*) => {
        $(#[test]
        fn $test() {
            let uploads = [$((stringify!($name), Upload { wasm: $wasm, problem: $problem, named: $named })),*];
            batches(&uploads).for_each(uploads_harm_nobody);
        })*
    };
}

hostile_turns! {
    faulty_turns_harm_nobody_else {
        deep_recursion: Turn::of_probe("recurse", "[100000000]", 500, "trap");
        a_trap_in_the_middle_of_a_mutation: Turn::of_probe("trap_after_write", "[100]", 500, "trap");
        an_abort: Turn::of_probe("trap_now", "", 500, "trap");
        an_exit_that_claims_success: Turn::of_probe("exit", "[0]", 500, "trap");
        a_claim_that_an_argument_was_wrong_after_a_write: Turn::of_raw(
            "(memory.fill (i32.const 65536) (i32.const 0) (i32.const 64))
             (i32.store8 (i32.const 65536) (i32.const 1))
             (i32.store (i32.const 65544) (i32.const 1024))
             (i32.store (i32.const 65548) (i32.const 4))
             (i32.const 65536)",
            400, "bad_arguments"
        );
        a_claim_that_the_method_is_unknown_after_a_write: Turn::of_raw(
            "(memory.fill (i32.const 65536) (i32.const 0) (i32.const 64))
             (i32.store8 (i32.const 65536) (i32.const 1))
             (i32.store8 (i32.const 65540) (i32.const 1))
             (i32.store (i32.const 65544) (i32.const 1024))
             (i32.store (i32.const 65548) (i32.const 4))
             (i32.const 65536)",
            404, "unknown_method"
        );
        an_exit_that_claims_failure: Turn::of_probe("exit", "[1]", 500, "trap");
        a_reply_beyond_the_memory: Turn::of_raw("(call $ok (i32.const 80000) (i32.const 0x7fffffff))", 500, "trap");
        a_reply_of_negative_length: Turn::of_raw("(call $ok (i32.const 80000) (i32.const -1))", 500, "trap");
        bad_utf8_in_a_result: Turn::of_raw("(call $ok (i32.const 66100) (i32.const 4))", 500, "trap");
        a_result_that_is_no_json: Turn::of_raw("(call $ok (i32.const 66100) (i32.const 1))", 500, "trap");
        bad_utf8_in_a_log_message: Turn::of_raw(
            "(call $log (i32.const 2) (i32.const 66100) (i32.const 4)) unreachable", 500, "trap"
        );
        bad_utf8_on_standard_output: Turn::of_raw(
            "(i32.store (i32.const 66200) (i32.const 66100))
             (i32.store (i32.const 66204) (i32.const 4))
             (drop (call $fd_write (i32.const 1) (i32.const 66200) (i32.const 1) (i32.const 66300)))
             (call $value)",
            200, ""
        );
        bad_utf8_in_a_call: Turn::of_raw(
            "(call $invoke (i32.const 66100) (i32.const 4) (i32.const 66100) (i32.const 4) (i32.const 66100) (i32.const 4)
               (i32.const 0) (i32.const 0) (i32.const 66400))
             unreachable",
            500, "trap"
        );
        // A million brackets, half of them opening: a recursive reader would overflow its stack.
        deep_json_in_a_result: Turn::of_raw(
            "(drop (memory.grow (i32.const 16)))
             (memory.fill (i32.const 100000) (i32.const 91) (i32.const 500000))
             (memory.fill (i32.const 600000) (i32.const 93) (i32.const 500000))
             (call $ok (i32.const 100000) (i32.const 1000000))",
            413, "too_large"
        );
        a_flood_of_parallel_calls: Turn::of_raw(
            "(drop (memory.grow (i32.const 64)))
             (call $invoke_all (i32.const 100000) (i32.const 100000) (i32.const 66400))
             unreachable",
            413, "too_large"
        );
        // The caller passes the failure on as its own, which undoes its earlier addition.
        a_chain_without_end_that_is_passed_on: Turn {
            args: r#"{"n": 5, "grain_type": "probe", "key": "deep", "method": "chain", "args": [40]}"#,
            ..Turn::of_probe("pass_on", "", 508, "chain_too_deep")
        };
        calls_without_end: Turn::of_probe("chain", "[1000]", 508, "chain_too_deep");
        a_flood_of_subscriptions: Turn::of_raw(
            "(drop (memory.grow (i32.const 200)))
             (drop (call $poll (i32.const 100000) (i32.const 5000000) (i32.const 200000) (i32.const 200000)))
             unreachable",
            500, "trap"
        );
    }

    turns_beyond_their_limits_harm_nobody_else {
        an_endless_loop_after_a_write: Turn::of_probe("spin_after_write", "[5]", 500, "turn_timeout");
        a_memory_bomb: Turn::of_probe("allocate", "[134217728]", 500, "memory_limit");
    }

    slow_turns_without_end_harm_nobody_else {
        an_endless_loop: Turn::of_probe("spin", "", 500, "turn_timeout");
        sleep_beyond_the_deadline: Turn {
            timeout: "300ms",
            ..Turn::of_probe("sleep_ms", "[3600000]", 504, "deadline")
        };
    }

    slow_turns_with_much_memory_harm_nobody_else {
        a_memory_bomb_page_by_page: Turn::of_raw(
            "(loop $more
               (local.set $i (memory.grow (i32.const 1)))
               (if (i32.gt_s (local.get $i) (i32.const 0)) (then
                 (i32.store (i32.mul (local.get $i) (i32.const 65536)) (i32.const -1))
                 (br $more))))
             unreachable",
            500, "memory_limit"
        );
        much_memory_that_is_allowed: Turn::of_probe("allocate", "[8000000]", 200, "");
        a_huge_reply: Turn::of_raw(
            "(drop (memory.grow (i32.const 300))) (call $ok (i32.const 100000) (i32.const 16000000))", 413, "too_large"
        );
    }

    slow_log_floods_harm_nobody_else {
        a_log_flood: Turn::of_raw(
            "(loop $more
               (call $log (i32.const 2) (i32.const 1024) (i32.const 100))
               (local.set $i (i32.add (local.get $i) (i32.const 1)))
               (br_if $more (i32.lt_u (local.get $i) (i32.const 100000))))
             (call $value)",
            200, ""
        );
        a_log_flood_without_end: Turn::of_raw(
            "(loop $more (call $log (i32.const 4) (i32.const 1024) (i32.const 100)) (br $more)) unreachable",
            500, "turn_timeout"
        );
    }
}

hostile_uploads! {
    faulty_uploads_harm_nobody {
        a_bomb_of_data_segments: raw::data_bomb(), (413, "too_large"), &["data"];
        a_describe_that_recurses: Raw { describe: "(call $deep)", more: "(func $deep (result i32) (i32.add (call $deep) (i32.const 1)))".into(), ..Raw::default() }.wasm(), BAD_MODULE, &["describe"];
        a_describe_of_100_mib: Raw { describe: "(call $list (i32.const 1024) (i32.const 104857600))", ..Raw::default() }.wasm(), BAD_MODULE, &["describe"];
        a_describe_that_is_no_utf8: Raw { description: vec![0xff, 0xfe], ..Raw::default() }.wasm(), BAD_MODULE, &["describe"];
        a_describe_with_a_misspelt_field: Raw { description: br#"{"name":"raw","edition":3,"durability":"committed","durabilty":"relaxed","methods":[]}"#.to_vec(), ..Raw::default() }.wasm(), BAD_MODULE, &["describe", "durabilty"];
        a_describe_with_two_parameters_of_one_name: Raw { description: two_parameters(), ..Raw::default() }.wasm(), BAD_MODULE, &["`add`: the parameter `n` is defined twice"];
        a_describe_of_deep_json: Raw { description: deep_description(), ..Raw::default() }.wasm(), BAD_MODULE, &["describe"];
    }

    slow_a_compile_bomb_harms_nobody {
        a_module_that_compiles_for_minutes: raw::compile_bomb(), BAD_MODULE, NAMES_COMPILING;
    }

    slow_descriptions_beyond_their_limits_harm_nobody {
        a_describe_without_end: Raw { describe: "(loop $more (br $more)) unreachable", ..Raw::default() }.wasm(), BAD_MODULE, &["describe"];
        a_describe_of_nearly_all_memory: Raw { pages: 1000, describe: "(call $list (i32.const 1024) (i32.const 65000000))", ..Raw::default() }.wasm(), BAD_MODULE, &["describe"];
        a_describe_that_takes_memory_without_end: Raw { describe: "(loop $more (memory.fill (i32.const 0) (i32.const 1) (i32.const 65536)) (br_if $more (i32.gt_s (memory.grow (i32.const 1)) (i32.const 0)))) unreachable", ..Raw::default() }.wasm(), BAD_MODULE, &["describe"];
    }
}

fn two_parameters() -> Vec<u8> {
    br#"{"name":"raw","edition":3,"durability":"committed","methods":[{"name":"add","kind":"write","params":[{"name":"n"},{"name":"n"}]}]}"#.to_vec()
}

/// A schema that is deeper than any honest one.
fn deep_description() -> Vec<u8> {
    let (open, close) = (r#"{"items":"#.repeat(5_000), "}".repeat(5_000));
    let start =
        r#"{"name":"raw","edition":3,"durability":"committed","methods":[{"name":"add","kind":"write","result":"#;
    format!("{start}{open}{{}}{close}}}]}}").into_bytes()
}
