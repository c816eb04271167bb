//! A shipped application with files, blobs, a long log and ended sessions: how a release fills it, and what must be found
//! in it.
//!
//! Recorded fixtures depend on both halves, so a check that older fixtures cannot meet must be conditional.

use std::fs;
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::{get, keyed_call, send};
use crate::keys::{self, Keys};
use crate::{Client, Host, Reply, Request, cli, mounts, wait};

const PROJECT: &str = r#"
build = "true"
module = "depot.wasm"

[app]
name = "shop"
mounts = { "/files/{key}" = "depot/{key} show", "/me" = "depot/main me" }
files = { from = "web", immutable = "/assets/", fallback = "index.html", headers = { x-frame-options = "DENY" } }

[needs.depot]
values = { greeting = "hello" }
"#;

/// Entries of 1,000 bytes, enough for the log to store one segment.
const NOTES: usize = 110;
/// The tokens are those of a provider, because the ones that a host issues last at most 400 days.
const TOKEN_LIFETIME_S: u64 = 100 * 365 * 86_400;

/// The flags of a host that serves the application, given the file with the provider's public key.
pub fn flags(public_key: &str) -> Vec<&str> {
    [&mounts::APP[..], &keys::user_flags("--users-public-key", public_key)].concat()
}

/// Deploys two versions of the application, stores blobs and ends sessions. Returns the facts for [`check`].
pub fn fill(host: &Host, depot: &[u8], keys: &Keys) -> Value {
    ship(host, depot);
    for name in ["small", "deleted"] {
        keyed_call(host, "depot/a/put", &json!([name, name]).to_string(), name).expect(200);
    }
    let url = keyed_call(host, "depot/a/upload_url", r#"["large"]"#, "upload").value();
    let upload = Request::new("PUT", url.as_str().unwrap()).header("content-type", "text/csv");
    app(host).send(&upload.body(large())).expect(200);
    send(host, &Request::new("DELETE", "/v1/blobs/depot/a/deleted")).expect(200);
    note(host, 0..NOTES);
    wait::until_equal("the blobs are in the store", json!(0), || {
        get(host, "/v1/blobs/depot/a")["usage"]["unwritten_bytes"].take()
    });
    assert_eq!(segments(host), 1);
    end_sessions(host, keys)
}

/// Checks everything that [`fill`] stored.
pub fn check(host: &Host, facts: &Value) {
    check_blobs(host);
    check_log(host);
    check_sessions(host, facts);
    check_files(host);
}

fn ship(host: &Host, depot: &[u8]) {
    let project = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| fs::write(project.path().join(name), bytes).unwrap();
    write("grain.toml", PROJECT.as_bytes());
    write("depot.wasm", depot);
    for version in [1, 2] {
        fs::create_dir_all(project.path().join("web/assets")).unwrap();
        write("web/index.html", format!("page {version}").as_bytes());
        write(&format!("web/{version}.txt"), b"notice");
        write(&format!("web/assets/{version}.js"), script(version).as_bytes());
        cli::granary_in(project.path(), host, &["grant", "--yes"], &[]).ok();
        cli::granary_in(project.path(), host, &["deploy"], &[]).ok();
        fs::remove_dir_all(project.path().join("web")).unwrap();
    }
}

/// Returns the tokens that are `refused`, and the `accepted` ones by their subject.
fn end_sessions(host: &Host, keys: &Keys) -> Value {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let token = |subject: &str, session: Option<&str>, issued: u64| {
        keys.token(json!({ "sub": subject, "sid": session, "iat": issued, "exp": now + TOKEN_LIFETIME_S }))
    };
    let sessions = [("ann", Some("1")), ("bob", None), ("cy", Some("1")), ("di", Some("1"))];
    let refused = sessions.map(|(subject, session)| token(subject, session, now - 60));
    for token in &refused {
        as_user(host, token).expect(200);
    }
    for token in &refused[..2] {
        let sign_out = Request::new("DELETE", "/v1/tickets").header("authorization", &format!("Bearer {token}"));
        assert!(Client::new(host.address()).send(&sign_out).status < 300);
    }
    revoke(host, "cy", Some("1"));
    revoke(host, "di", None);
    let accepted = json!({
        "ann": token("ann", Some("2"), now - 60),
        "bob": token("bob", None, now - 59),
        "cy": token("cy", Some("2"), now - 60),
        // A revocation covers only earlier tokens.
        "di": token("di", Some("2"), now + 30),
    });
    json!({ "refused": refused, "accepted": accepted })
}

fn check_blobs(host: &Host) {
    for (name, kind, contents) in [("small", "text/plain", "small"), ("large", "text/csv", &large())] {
        assert_eq!(get(host, &format!("/v1/grains/depot/a/text?name={name}")), contents);
        let served = fetch(host, &format!("/files/a?{name}"), &[]);
        assert_eq!(served.expect(200).text(), contents);
        assert!(served.header("content-type").unwrap().starts_with(kind), "{name}");
        let listed = get(host, &format!("/v1/blobs/depot/a?prefix={name}"))["blobs"][0].take();
        assert_eq!(listed["hash"], blake3::hash(contents.as_bytes()).to_hex().as_str());
        assert_eq!(listed["stored"], true);
    }
    let across_blocks = fetch(host, "/files/a?large", &[("range", "bytes=65530-65539")]);
    assert_eq!(across_blocks.expect(206).text(), large()[65_530..65_540]);
    fetch(host, "/files/a?deleted", &[]).expect(404);
}

fn check_log(host: &Host) {
    assert!(get(host, "/v1/grains/depot/a/notes") == notes(0..NOTES));
    note(host, NOTES..NOTES + 60);
    wait::until_equal("the log stores another segment", 2, || segments(host));
    assert!(get(host, "/v1/grains/depot/a/notes") == notes(0..NOTES + 60));
}

fn check_sessions(host: &Host, facts: &Value) {
    // The second time, the host has written the revocations again and has dropped any that it takes for expired.
    for (subject, count) in [("eve", 5), ("flo", 6)] {
        for token in facts["refused"].as_array().unwrap() {
            as_user(host, token.as_str().unwrap()).problem(401, "unauthenticated");
        }
        for (subject, token) in facts["accepted"].as_object().unwrap() {
            assert_eq!(as_user(host, token.as_str().unwrap()).expect(200).text(), *subject);
        }
        assert_eq!(revoke(host, subject, None)["count"], count);
    }
}

fn check_files(host: &Host) {
    let check_version = |current: u32, other: u32| {
        wait::until_equal("the page is served", format!("page {current}"), || {
            fetch(host, "/", &[]).text()
        });
        let fallback = fetch(host, "/lists/7", &[("accept", "text/html")]);
        assert_eq!(fallback.expect(200).text(), format!("page {current}"));
        assert_eq!(fallback.header("x-frame-options"), Some("DENY"));
        fetch(host, &format!("/{current}.txt"), &[]).expect(200);
        fetch(host, &format!("/{other}.txt"), &[]).expect(404);
        // An open tab still finds the other version's script.
        for version in [current, other] {
            let path = format!("/assets/{version}.js");
            assert_eq!(fetch(host, &path, &[]).expect(200).text(), script(version));
            let compressed = fetch(host, &path, &[("accept-encoding", "gzip")]);
            assert_eq!(compressed.header("content-encoding"), Some("gzip"));
            assert!(compressed.header("cache-control").unwrap().contains("immutable"));
        }
    };
    check_version(2, 1);
    assert_eq!(get(host, "/v1/config/depot")["values"], json!({ "greeting": "hello" }));
    assert_eq!(get(host, "/v1/apps")["apps"][0]["missing"], json!([]));
    send(host, &Request::new("POST", "/v1/deploys/rollback?types=shop@app:3")).expect(200);
    check_version(1, 2);
    fetch(host, "/files/a?small", &[]).expect(200);
}

/// Fills more than one of the blocks of 64 KiB that are encrypted separately.
fn large() -> String {
    (10_000..22_000).map(|number| number.to_string() + ",").collect()
}

/// Long enough to be stored with a compressed form.
fn script(version: u32) -> String {
    format!("run({version});").repeat(1000)
}

fn notes(numbers: Range<usize>) -> Value {
    numbers.map(|number| format!("{number:.<1000}")).collect()
}

fn note(host: &Host, numbers: Range<usize>) {
    let key = format!("notes-{}", numbers.start);
    keyed_call(host, "depot/a/note", &json!([notes(numbers)]).to_string(), &key).expect(200);
}

/// The number of the log's segments that are in the blob store.
fn segments(host: &Host) -> usize {
    let page = get(host, "/v1/blobs/depot/a?prefix=.log");
    let blobs = page["blobs"].as_array().unwrap();
    blobs.iter().filter(|blob| blob["stored"] == true).count()
}

fn revoke(host: &Host, subject: &str, session: Option<&str>) -> Value {
    let order = json!({ "subject": subject, "session": session, "lifetime": format!("{TOKEN_LIFETIME_S}s") });
    send(host, &Request::new("POST", "/v1/revocations").body(order.to_string())).value()
}

fn as_user(host: &Host, token: &str) -> Reply {
    fetch(host, "/me", &[("authorization", &format!("Bearer {token}"))])
}

fn fetch(host: &Host, path: &str, headers: &[(&str, &str)]) -> Reply {
    let with = |request: Request<'static>, (name, value): &(&str, &str)| request.header(name, value);
    app(host).send(&headers.iter().fold(Request::new("GET", path), with))
}

fn app(host: &Host) -> Client {
    Client::new(mounts::address(host))
}
