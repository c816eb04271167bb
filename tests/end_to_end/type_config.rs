//! `granary config`, `granary secret` and `granary origin` on one host. `outgoing.rs` tests what guests do with them.

use std::io::Write;
use std::process::{Command, Stdio};

use granary_tests::cli::granary;
use granary_tests::secrets::{self, Key, SECRET};
use granary_tests::{Host, Request, built};
use serde_json::json;

const ORIGIN: &str = "https://pay.example";

fn run(host: &Host, line: &str) -> String {
    granary(host, &line.split(' ').collect::<Vec<_>>()).ok().to_owned()
}

fn refusal(host: &Host, line: &str) -> String {
    granary(host, &line.split(' ').collect::<Vec<_>>())
        .expect(1)
        .stderr
        .clone()
}

#[test]
fn smoke_values_and_origins_are_set_listed_and_removed_and_survive_a_crash() {
    let mut host = Host::start();
    let text = "zwölf \"€\"\n%2F";
    let set = granary(&host, &["config", "set", "shop", "motto", text]);
    assert!(set.expect(0).stderr.contains("`shop` is not deployed yet"), "{set:?}");
    run(&host, "config set shop offset -5");
    run(&host, "origin allow shop HTTPS://Pay.Example:443/");
    run(&host, "origin allow shop http://[::1]:9 --private");
    assert!(refusal(&host, "origin allow shop http://10.0.0.1").contains("--private"));
    assert!(refusal(&host, "origin allow shop https://pay.example/v1").contains("use https://pay.example"));
    host.kill();
    host.start_again();

    assert_eq!(run(&host, "config get shop motto"), text);
    assert_eq!(run(&host, "config ls other"), "");
    let origins = "http://[::1]:9  (private addresses allowed)\nhttps://pay.example";
    assert_eq!(run(&host, "origin ls shop"), origins);
    run(&host, "config rm shop motto");
    run(&host, "origin rm shop https://PAY.example/");
    assert!(refusal(&host, "origin rm shop https://pay.example").contains("has no allowed origin"));
    assert!(refusal(&host, "config get shop motto").contains("has no configuration value"));
    assert_eq!(run(&host, "config ls shop"), "offset = \"-5\"");
}

#[test]
fn a_secret_needs_its_key_and_is_never_shown() {
    let mut host = Host::start();
    let without_key = secrets::set(&host, "shop", "token", ORIGIN);
    assert!(
        without_key.expect(1).stderr.contains("--secret-key-file"),
        "{without_key:?}"
    );
    let (key, other) = (Key::of("a"), Key::of("b"));
    let restart = |host: &mut Host, flags: &[&str]| {
        host.kill();
        host.set_flags(flags);
        host.start_again();
    };
    host.set_variable("GRANARY_LOG", "debug");
    restart(&mut host, &key.flags());

    let mut command = Command::new(built::granary());
    command.args([
        "secret",
        "set",
        "shop",
        "token",
        "--origin",
        ORIGIN,
        "--host",
        &host.url(),
    ]);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{SECRET}").unwrap();
    assert!(child.wait().unwrap().success());
    assert_eq!(run(&host, "secret ls shop"), format!("token  {ORIGIN}"));
    let malformed = Request::new("PUT", "/v1/config/shop/secrets/token").body(json!(SECRET).to_string());
    assert!(!host.owner().send(&malformed).expect(400).text().contains(SECRET));
    assert!(
        !host
            .owner()
            .fetch("/v1/config/shop")
            .expect(200)
            .text()
            .contains(SECRET)
    );

    restart(&mut host, &other.flags());
    host.has_logged("cannot decrypt a secret");
    assert!(run(&host, "secret ls shop").contains("is not the key"));
    assert!(
        secrets::set(&host, "shop", "second", ORIGIN)
            .expect(1)
            .stderr
            .contains("--new-key")
    );
    restart(&mut host, &[]);
    assert!(run(&host, "secret ls shop").contains("without --secret-key-file"));
    let audit = std::fs::read_to_string(host.data().join("audit.log")).unwrap();
    assert!(audit.contains("PUT /v1/config/shop/secrets/token"), "{audit}");
    secrets::assert_not_stored(&host);

    host.kill();
    let inside = host.data().join("key");
    std::fs::copy(key.flags()[1], &inside).unwrap();
    host.set_flags(&["--secret-key-file", inside.to_str().unwrap()]);
    assert!(host.try_start().unwrap_err().contains("inside the data directory"));
}

#[test]
fn changes_need_an_administrator_and_reading_needs_the_right_to_deploy() {
    let tokens = tempfile::NamedTempFile::new().unwrap();
    let lines = "app 000000000000000a call\nci 000000000000000b deploy:shop\nops 000000000000000c admin\n";
    std::fs::write(&tokens, lines).unwrap();
    let host = Host::start_with(&["--token-file", tokens.path().to_str().unwrap()]);
    let statuses = |verb: &str, path: &str| {
        ["a", "b", "c"].map(|token| {
            let bearer = format!("Bearer 000000000000000{token}");
            let request = Request::new(verb, path).header("authorization", &bearer);
            host.client().send(&request).status
        })
    };
    let origin = "/v1/config/shop/origins/https%3A%2F%2Fpay.example";
    assert_eq!(statuses("PUT", origin), [403, 403, 200]);
    assert_eq!(statuses("GET", "/v1/config/shop"), [403, 200, 200]);
    assert_eq!(statuses("GET", "/v1/config/other"), [403, 403, 200]);
    assert_eq!(statuses("DELETE", origin), [403, 403, 200]);
    host.client().fetch("/v1/config/shop").expect(401);

    let open = Host::start();
    open.client().send(&Request::new("PUT", origin)).expect(401);
}
