//! Settings in variables and files as people write them, and errors that name them the same way.

use std::process::Command;

use granary_tests::{Host, Request, built, cli};

const TOKEN: &str = "0123456789abcdef";

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect()
}

#[test]
fn a_host_starts_from_variables_and_windows_files() {
    let mut host = Host::prepared(&[]);
    let (config, tokens) = (host.scratch().join("granary.toml"), host.scratch().join("tokens"));
    std::fs::write(&tokens, format!("\u{feff}# callers\r\nci {TOKEN}\r\n")).unwrap();
    let text = format!("token-file = {tokens:?}\r\nmemory-budget = 536870912\r\ndashboard = true\r\n");
    std::fs::write(&config, utf16(&text)).unwrap();
    host.set_flags(&["--config", config.to_str().unwrap(), "--memory-limit", "100MB"]);
    host.set_variable("GRANARY_NO_DASHBOARD", "1");
    host.set_variable("GRANARY_INSECURE", "");
    host.set_variable("GRANARY_LOG_FORMAT", "JSON");
    host.set_variable("GRANARY_CLUSTER_THREAD", "2");
    host.set_variable("GRANARY_PORT", "tcp://10.0.0.1:7777");
    host.start_again();
    host.has_logged(r#""message":"started""#);
    host.has_logged("did you mean GRANARY_CLUSTER_THREADS?");
    assert_eq!(host.log().matches("unknown variable").count(), 1, "{}", host.log());
    host.client().fetch("/").expect(404);
    let view = Request::new("GET", "/v1/cluster")
        .header("authorization", &format!("Bearer {TOKEN}"))
        .header("granary-timeout", "1.5s");
    assert_eq!(host.client().send(&view).value()["memory"]["budget_bytes"], 512 << 20);

    assert!(host.stop().success());
    std::fs::write(&tokens, utf16(&format!("ci {TOKEN}\r\n"))).unwrap();
    std::fs::write(&config, text.replace("true", "false")).unwrap();
    host.set_variable("GRANARY_NO_DASHBOARD", "No");
    host.start_again();
    host.client().send(&view).expect(200);
    // A variable overrides the file in both directions.
    host.client().fetch("/").expect(200);
}

#[test]
fn an_error_names_the_flag_variable_or_key_that_was_used() {
    let directory = tempfile::tempdir().unwrap();
    let error = |flags: &[&str], variable: (&str, &str), file: &[u8]| {
        std::fs::write(directory.path().join("granary.toml"), file).unwrap();
        // A data directory below a file cannot be created, so no host starts even if the value is accepted.
        let mut up = Command::new(built::granary());
        up.args(["up", "--listen", "127.0.0.1:0", "--data", "granary.toml/none"]);
        cli::run(up.args(flags).env(variable.0, variable.1).current_dir(&directory)).stderr
    };
    let (file, none) = (b"\nturn-limit = '3M'", ("UNRELATED", ""));
    let variable = ("GRANARY_TURN_LIMIT", "2M");
    for (said, expected) in [
        (
            error(&["--turn-limit=1M"], variable, file),
            "invalid --turn-limit `1M`: `M` is ambiguous",
        ),
        (
            error(&[], variable, file),
            "invalid GRANARY_TURN_LIMIT `2M`: `M` is ambiguous",
        ),
        (
            error(&[], none, file),
            "invalid turn-limit (granary.toml, line 2) `3M`: `M` is ambiguous",
        ),
        (
            error(&[], ("GRANARY_ALONE", "maybe"), b""),
            "'GRANARY_ALONE': expected true or false",
        ),
        (
            error(&[], ("GRANARY_HTTP_CALLS", "many"), b""),
            "'many' for 'GRANARY_HTTP_CALLS': expected a whole number",
        ),
        (
            error(&["--cluster-threads", "-1"], none, b""),
            "'-1' for '--cluster-threads <N>': expected a whole number",
        ),
        (
            error(&["--archive-key-file", "key"], none, b""),
            "--archive-key-file is set, but there is no archive",
        ),
        (error(&["--http-calls", "many"], none, b""), "'many' for '--http-calls"),
        (
            error(&[], ("GRANARY_ALLOW_ORIGIN", "https://*"), b""),
            "invalid GRANARY_ALLOW_ORIGIN `https://*`",
        ),
        (
            error(&[], none, b"memory-budget = 512"),
            "set memory-budget (granary.toml, line 1) to at least",
        ),
        (
            error(&[], none, b"\n# Z\xfcrich"),
            "granary.toml: line 2 is not valid UTF-8",
        ),
    ] {
        assert!(said.contains(expected), "{expected}: {said}");
    }
}
