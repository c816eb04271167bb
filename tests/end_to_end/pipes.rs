//! Commands whose reader has gone, or whose output can't be written.

use std::fs::OpenOptions;
use std::io;
use std::process::{Command, Output, Stdio};

use granary_tests::{Host, built};

const VERBS: [&[&str]; 7] = [
    &["ls"],
    &["ls", "counter"],
    &["ls", "counter", "--json"],
    &["status"],
    &["inspect", "counter/a"],
    &["call", "counter/a", "get"],
    &["rollback", "counter", "--json"],
];

fn host_with_a_counter() -> Host {
    let host = Host::start();
    host.deploy("counter");
    let counter = built::module_bytes("counter");
    // A second revision, so that a rollback is possible: the added section says nothing.
    let second = [&counter[..], &[0, 2, 1, b'x']].concat();
    assert_eq!(host.client().deploy("counter", &second).status, 201);
    assert_eq!(host.client().call("counter/a/add", "[1]").status, 200);
    host
}

fn output(host: &Host, words: &[&str], stdout: Stdio) -> Output {
    let mut command = Command::new(built::granary());
    command.args(words).env("GRANARY_HOST", host.url()).stdin(Stdio::null());
    command.stdout(stdout).stderr(Stdio::piped()).output().unwrap()
}

#[test]
fn a_key_with_a_line_break_is_listed_as_one_key() {
    let host = Host::start();
    host.deploy("counter");
    host.client().call("counter/zed%0Aalice%1B/add", "[1]").expect(200);
    let printed = |words: &[&str]| String::from_utf8(output(&host, words, Stdio::piped()).stdout).unwrap();
    for words in [
        &["ls", "counter"][..],
        &["ls", "counter", "--where", "get>0"],
        &["query", "counter", "get"],
        &["inspect", "counter/zed\nalice\x1b"],
        &["top"],
    ] {
        let text = printed(words);
        assert!(
            text.contains(r#""zed\nalice\u{1b}""#) && !text.contains('\x1b'),
            "{words:?}: {text}"
        );
    }
    assert!(printed(&["ls", "counter", "--json"]).contains(r#""key":"zed\nalice\u001b""#));
}

#[test]
fn a_verb_has_an_exit_code_for_output_that_cannot_be_written() {
    let host = host_with_a_counter();
    a_closed_pipe_ends_a_verb_quietly(&host);
    a_full_disk_is_told(&host);
    nobody_who_reads_stderr_keeps_a_verb_from_its_exit_code(&host);
}

fn a_closed_pipe_ends_a_verb_quietly(host: &Host) {
    for words in VERBS {
        let (reader, writer) = io::pipe().unwrap();
        drop(reader);
        let ended = output(host, words, writer.into());
        let said = String::from_utf8_lossy(&ended.stderr);
        assert_eq!((ended.status.code(), said.as_ref()), (Some(141), ""), "{words:?}");
    }
}

fn a_full_disk_is_told(host: &Host) {
    let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
    let ended = output(host, &["ls", "counter"], full.into());
    let said = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(1), "{said}");
    assert!(said.starts_with("granary: cannot write to stdout: "), "{said}");
}

fn nobody_who_reads_stderr_keeps_a_verb_from_its_exit_code(host: &Host) {
    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(built::granary());
    command
        .args(["call", "counter/a", "nothing"])
        .env("GRANARY_HOST", host.url());
    let status = command.stdin(Stdio::null()).stderr(writer).status().unwrap();
    assert_eq!(status.code(), Some(1));
}
