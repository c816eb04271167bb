//! Init hooks and wrappers: what a module can ask to have done to it.

use std::time::Duration;

use super::guest::{Guest, add, call, compile, config, engine, run};
use crate::{Instance, WasmConfig, has_init_hook, initialize};

const IMPORTS: &str = r#"
    (import "wasi_snapshot_preview1" "random_get" (func $random (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "clock_time_get" (func $clock (param i32 i64 i32) (result i32)))
    (import "granary:grain/calls@0.1.0" "invoke-all" (func $invoke (param i32 i32 i32)))
    (import "granary:grain/effects@0.1.0" "delete-self" (func $delete (param i32)))"#;

/// Returns the counter, the seed, a global and the memory's length.
const REPORT: &str = "
    (i64.store (i32.const 66024) (global.get $wide))
    (i64.store (i32.const 66032) (i64.extend_i32_u (memory.size)))
    (call $ok (i32.const 66000) (i32.const 40))";

/// A module whose constructors add 1 and 10 to the counter, and whose hook is `body`.
fn with_hook(body: &str) -> Vec<u8> {
    let add = |n| format!("(i64.store (i32.const 66000) (i64.add (i64.load (i32.const 66000)) (i64.const {n})))");
    let extra = format!(
        r#"(global $wide (mut i64) (i64.const 0)) (data (i32.const 66100) "{{}}")
        (func $start {}) (start $start) (func (export "_initialize") {})
        (func (export "granary:grain/init") {body}) (@custom "granary:grain/init" "\01")"#,
        add(1),
        add(10),
    );
    let guest = Guest {
        imports: IMPORTS,
        extra: extra.leak(),
        ..Guest::calling(REPORT)
    };
    guest.wasm()
}

#[test]
fn the_state_after_a_hook_is_the_base_image_and_the_same_every_time() {
    let module = with_hook(
        "(i64.store (i32.const 66000) (i64.mul (i64.load (i32.const 66000)) (i64.const 2)))
        (drop (call $random (i32.const 66008) (i32.const 16)))
        (global.set $wide (i64.const -7))
        (drop (memory.grow (i32.const 3)))
        (i32.store (i32.const 60000) (i32.const 99))",
    );
    let initialized = run(initialize(&config(), &module)).unwrap();
    assert!(initialized == run(initialize(&config(), &module)).unwrap());
    assert!(has_init_hook(&module) && !has_init_hook(&initialized) && !has_init_hook(&Guest::default().wasm()));
    let engine = engine();
    let mut instance = Instance::start(&engine, &compile(&engine, &initialized), &[]).unwrap();
    assert_eq!(instance.span().dead, 0..65_536, "the stack is still recognized");
    let report = call(&mut instance, b"x").unwrap();
    let words: Vec<i64> = report
        .as_chunks()
        .0
        .iter()
        .map(|word| i64::from_le_bytes(*word))
        .collect();
    assert_eq!([words[0], words[3], words[4]], [22, -7, 5], "constructors ran once");
    assert!(words[1] != 0 && words[2] != 0);
}

#[test]
fn a_hook_that_fails_or_reaches_outside_is_told_why() {
    let seed = "(drop (call $random (i32.const 66008) (i32.const 16)))";
    let fill = "(drop (memory.grow (i32.const 9))) (memory.fill (i32.const 131072) (i32.const 1) (i32.const 500000))";
    let mut limits = WasmConfig {
        turn_cpu: Duration::from_millis(50),
        ..config()
    };
    limits.module.base_bytes = 400_000;
    for (body, why) in [
        ("unreachable", "the init hook failed: the guest trapped"),
        ("(loop $again (br $again))", "CPU time limit of 50 ms"),
        (
            "(drop (memory.grow (i32.const 99))) unreachable",
            "memory limit of 1048576",
        ),
        (fill, "exceeds the limit of 400000"),
        (&seed.repeat(2), "may not draw random numbers"),
        (&seed.replace("const 16", "const 32"), "may not draw random numbers"),
        (
            "(drop (call $clock (i32.const 0) (i64.const 0) (i32.const 8)))",
            "may not read the clock",
        ),
        (
            "(call $invoke (i32.const 0) (i32.const 0) (i32.const 8))",
            "may not use `granary:grain/calls@0.1.0`",
        ),
        (
            "(call $delete (i32.const 8))",
            "may not use `granary:grain/effects@0.1.0` `delete-self`",
        ),
    ] {
        let error = run(initialize(&limits, &with_hook(body))).unwrap_err().to_string();
        assert!(error.contains(why), "{body}: {error}");
        assert_eq!(error.ends_with("or in a method"), why.starts_with("may not"), "{error}");
    }
}

#[test]
fn a_wrapper_replaces_the_function_that_its_stub_calls_if_they_fit() {
    let report = "(i64.store (i32.const 66016) (call $inner (i64.const 1))) (call $ok (i32.const 66016) (i32.const 8))";
    let (inner, both) = (
        "(call $inner (local.get 0))",
        "(call $other (call $inner (local.get 0)))",
    );
    for (wrapper, stub, expected) in [
        ("(i64.mul (call $inner (local.get 0)) (i64.const 10))", inner, 20),
        (both, inner, 7),
        (both, both, 2),
        (both, "(i64.const 9)", 2),
        ("(i64.const 9)", inner, 2),
    ] {
        let extra = format!(
            r#"(func $inner (param i64) (result i64) (i64.add (local.get 0) (i64.const 1)))
            (func $other (param i64) (result i64) (i64.const 7))
            (func (export "granary:grain/wrapped#inner") (param i64) (result i64) {stub})
            (func (export "granary:grain/wrap#inner") (param i64) (result i64) {wrapper})"#
        );
        let guest = Guest {
            extra: extra.leak(),
            ..Guest::calling(report)
        };
        assert_eq!(add(&mut guest.start(&engine()), 0), expected, "{wrapper}, {stub}");
    }
}
