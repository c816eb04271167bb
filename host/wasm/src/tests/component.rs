//! Components: which ones are unwrapped, and the WASI 0.2 functions that Rust's standard library does not reach. The
//! end-to-end tests run a component that cargo has built.

use std::time::{Duration, Instant};

use granary_core::guest::{LogSource, TurnFailure};

use super::guest::*;
use crate::{Instance, unwrap_component};

const TIMERS: &str = r#"
    (import "wasi:clocks/monotonic-clock@0.2.6" "subscribe-duration" (func $after (param i64) (result i32)))
    (import "wasi:clocks/monotonic-clock@0.2.6" "subscribe-instant" (func $at (param i64) (result i32)))
    (import "granary:grain/log@0.1.0" "write" (func $log (param i32 i32 i32)))
    (import "wasi:io/poll@0.2.0" "poll" (func $poll (param i32 i32 i32)))
    (import "wasi:io/poll@0.2.0" "[method]pollable.ready" (func $ready (param i32) (result i32)))
    (import "wasi:io/poll@0.2.0" "[method]pollable.block" (func $block (param i32)))
    (import "wasi:io/poll@0.2.0" "[resource-drop]pollable" (func $drop (param i32)))"#;

fn component(modules: &[&str]) -> Vec<u8> {
    let modules: String = modules
        .iter()
        .map(|module| module.replacen("(module", "(core module", 1))
        .collect();
    wat::parse_str(format!("(component {modules})")).unwrap()
}

fn start(imports: &'static str, body: &'static str) -> Instance {
    let guest = Guest {
        imports,
        ..Guest::calling(body)
    };
    let (module, engine) = (unwrap_component(&component(&[&guest.text()])), engine());
    Instance::start(&engine, &compile(&engine, &module.unwrap().unwrap()), &[]).unwrap()
}

#[track_caller]
fn refused(modules: &[&str], words: [&str; 2]) {
    let said = unwrap_component(&component(modules)).unwrap_err().to_string();
    assert!(words.iter().all(|word| said.contains(word)), "{said}");
}

#[test]
fn a_module_without_wasi_0_2_comes_out_unchanged() {
    let guest = Guest::default();
    let shims = [
        "(module (table 1 funcref) (func (call_indirect (i32.const 0))))",
        r#"(module (import "" "0" (func)) (import "" "$imports" (table 1 funcref)) (elem (i32.const 0) func 0))"#,
    ];
    let unwrapped = unwrap_component(&component(&[shims[0], &guest.text(), shims[1]]));
    assert_eq!(unwrapped, Ok(Some(guest.wasm())));
    assert_eq!(unwrap_component(&guest.wasm()), Ok(None));
}

#[test]
fn an_adapter_for_preview_1_is_dropped() {
    let guest = Guest {
        imports: r#"(import "wasi_snapshot_preview1" "sched_yield" (func (result i32)))"#,
        ..Guest::default()
    };
    let adapter = r#"(module (import "env" "memory" (memory 0)) (global (mut i32) (i32.const 0))
        (func (export "sched_yield") (result i32) (i32.const 0)))"#;
    assert_eq!(
        unwrap_component(&component(&[&guest.text(), adapter])),
        Ok(Some(guest.wasm()))
    );
}

#[test]
fn a_poll_waits_for_the_first_timer_and_leaves_the_memory_as_it_was() {
    let body = "(memory.fill (i32.const 0) (i32.const 7) (i32.const 64))
        (i32.store (i32.const 66600) (call $after (i64.const -1)))
        (i32.store (i32.const 66604) (local.tee $n (call $after (i64.const 20000000))))
        (i32.store (i32.const 66608) (local.get $n))
        (call $poll (i32.const 66600) (i32.const 3) (i32.const 66700))
        (call $drop (local.get $n))
        (i64.store (i32.const 64) (i64.load (i32.load (i32.const 66700))))
        (i32.store8 (i32.const 72) (i32.load (i32.const 66704)))
        (i32.store8 (i32.const 73) (call $ready (local.get $n)))
        (i32.store8 (i32.const 74) (call $ready (i32.load (i32.const 66600))))
        (i32.store8 (i32.const 75) (call $ready (call $at (i64.const 1))))
        (call $ok (i32.const 0) (i32.const 76))";
    let (mut instance, began) = (start(TIMERS, body), Instant::now());
    let reply = call(&mut instance, b"").unwrap();
    assert!(began.elapsed() >= Duration::from_millis(20));
    assert_eq!(reply[..64], [7; 64]);
    assert_eq!(reply[64..], [1, 0, 0, 0, 2, 0, 0, 0, 2, 1, 0, 1]);
}

#[test]
fn a_long_sleep_ends_with_the_turn() {
    let mut instance = start(TIMERS, "(call $block (call $at (i64.const -1))) (unreachable)");
    assert_eq!(call(&mut instance, b""), Err(TurnFailure::Deadline));
}

#[test]
fn random_values_differ_and_have_their_length() {
    let imports = r#"(import "wasi:random/random@0.2.3" "get-random-bytes" (func $bytes (param i64 i32)))
        (import "wasi:random/random@0.2.3" "get-random-u64" (func $number (result i64)))"#;
    let body = "(call $bytes (i64.const 24) (i32.const 66700))
        (i64.store (i32.load (i32.const 66700)) (call $number))
        (call $ok (i32.load (i32.const 66700)) (i32.load (i32.const 66704)))";
    let mut instance = start(imports, body);
    let [one, other] = [(); 2].map(|()| call(&mut instance, b"").unwrap());
    assert_eq!(one.len(), 24);
    assert!(one.chunks(8).zip(other.chunks(8)).all(|(one, other)| one != other));
}

#[test]
fn a_handle_that_is_kept_in_memory_works_in_another_instance() {
    let imports = r#"(import "wasi:io/streams@0.2.0" "[method]output-stream.blocking-write-and-flush"
            (func $write (param i32 i32 i32 i32)))
        (import "wasi:io/streams@0.2.0" "[method]output-stream.write-zeroes" (func $zeroes (param i32 i64 i32)))"#;
    // The guest never asks for the handle, as after its memory was restored.
    let body = "(call $write (i32.const 2) (local.get $ap) (local.get $al) (i32.const 66700))
        (call $zeroes (i32.const 2) (i64.const 2) (i32.const 66712))
        (call $write (i32.const 9) (local.get $ap) (local.get $al) (i32.const 66724))
        (call $ok (i32.const 66700) (i32.const 36))";
    let host = TestHost::new();
    let mut instance = start(imports, body);
    let reply = run(instance.call(host.clone(), "key", "request", "method", b"hello"));
    let reply = reply.unwrap().unwrap();
    assert_eq!([reply[0], reply[12], reply[24], reply[28]], [0, 0, 1, 1]);
    let records = host.records.lock().unwrap();
    let [(_, LogSource::Stderr, line)] = &records[..] else {
        panic!("{records:?}");
    };
    assert!(line.starts_with("hello") && line.len() > 5, "{line:?}");
}

#[test]
fn a_function_of_a_file_traps_under_its_name() {
    let imports = r#"(import "wasi:filesystem/types@0.2.0" "[method]descriptor.sync" (func $sync (param i32 i32)))"#;
    let failure = call(
        &mut start(imports, "(call $sync (i32.const 1) (i32.const 0)) (unreachable)"),
        b"",
    );
    assert!(format!("{failure:?}").contains("descriptor.sync"), "{failure:?}");
}

#[test]
fn a_refusal_names_its_reason_and_fits_the_tool() {
    let made_by = |tool: &str, rest: &str| format!(r#"(module (@producers (processed-by "{tool}" "1")) {rest})"#);
    let exporting = |name: &str| made_by("rustc", &format!(r#"(memory 1) (func (export "{name}"))"#));
    let (plain, unexported) = (&Guest::default().text(), "does not export");
    refused(&[], ["0 of its core modules", "Deploy a `wasm32-wasip1` core module"]);
    refused(
        &[plain, &made_by("wac-graph", "(memory 1)")],
        ["2 of its core modules", "that was composed"],
    );
    refused(
        &[plain, &made_by("clang", "(func)")],
        ["split over several", "--lang c"],
    );
    refused(
        &[plain, &made_by("ComponentizeJS", "")],
        ["jco componentize", "--lang typescript"],
    );
    refused(
        &[r#"(module (func (export "Py_Initialize")))"#],
        ["componentize-py", "Python client"],
    );
    refused(&[&made_by("TinyGo", "(memory 1)")], [unexported, "-target=wasip1"]);
    refused(
        &[&exporting("wasi:cli/run@0.2.0#run")],
        [unexported, "a program with a `main`"],
    );
    refused(
        &[&exporting("wasi:http/incoming-handler@0.2.0#handle")],
        [unexported, "`#[http]`"],
    );
    refused(&[&exporting("add")], [unexported, "export!(Type)"]);
    refused(&["(module)"; 201], ["more than 200", "core modules"]);
}

#[test]
fn an_import_of_another_interface_version_or_type_is_named() {
    let guest = |imports| {
        Guest {
            imports,
            ..Guest::default()
        }
        .text()
    };
    let http = guest(r#"(import "wasi:http/types@0.2.0" "[resource-drop]fields" (func (param i32)))"#);
    refused(&[&http], ["`wasi:http/types@0.2.0`", "does not provide"]);
    let later = guest(r#"(import "wasi:cli/stdout@0.3.0" "get-stdout" (func (result i32)))"#);
    refused(&[&later], ["`wasi:cli/stdout@0.3.0`", "does not provide"]);
    let mistyped = guest(r#"(import "wasi:cli/stdout@0.2.0" "get-stdout" (func (result i64)))"#);
    refused(&[&mistyped], ["`get-stdout`", "wrong type"]);
}

#[test]
fn strings_in_another_encoding_are_refused() {
    let module = Guest::default().text().replacen("(module", "(core module", 1);
    let text = format!(
        r#"(component (import "f" (func $f)) (core func (canon lower (func $f) string-encoding=utf16)) {module})"#
    );
    let said = unwrap_component(&wat::parse_str(text).unwrap())
        .unwrap_err()
        .to_string();
    assert!(said.contains("not UTF-8"), "{said}");
}

#[test]
fn repeated_names_do_not_multiply_the_size() {
    let long = "x".repeat(10_000);
    let stubs = format!(r#"(import "wasi:sockets/{long}@0.2.0" "f" (func))"#);
    let sections = r#"(@custom "name" "")"#.repeat(300);
    let guest = |imports: String, extra: String| {
        Guest {
            imports: imports.leak(),
            extra: extra.leak(),
            ..Guest::default()
        }
        .text()
    };
    let upload = component(&[&guest(stubs, sections)]);
    assert!(unwrap_component(&upload).unwrap().unwrap().len() < upload.len());
    let items = r#"(item "f" (func))"#.repeat(300);
    let compact = guest(
        format!(r#"(import "wasi:sockets/{long}@0.2.0" {items})"#),
        String::new(),
    );
    refused(&[&compact], ["not valid WebAssembly", "compact"]);
}

#[test]
fn no_prefix_of_a_component_panics() {
    let guest = Guest {
        imports: TIMERS,
        ..Guest::default()
    };
    let whole = component(&[&guest.text()]);
    assert!((8..whole.len()).all(|length| unwrap_component(&whole[..length]).is_err()));
}
