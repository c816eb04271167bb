//! `granary blobs` and its routes, and what the other commands say about blobs.

use std::fs;
use std::path::{Path, PathBuf};

use granary_tests::cli::granary;
use granary_tests::{Host, Request, wait};
use serde_json::{Value, json};

fn started() -> Host {
    let host = Host::start();
    host.deploy("files");
    host
}

/// Puts a blob, and waits until the store has it. Returns its piece.
fn put(host: &Host, key: &str, name: &str, text: &str) -> PathBuf {
    let before = pieces(&host.blobs());
    let args = json!([name, text]).to_string();
    host.client().call(&format!("files/{key}/put"), &args).expect(200);
    wait::until("the store has the blob", || {
        let page = host.client().fetch(&format!("/v1/blobs/files/{key}")).value();
        (page["usage"]["unwritten_bytes"] == 0).then_some(())
    });
    let mut all = pieces(&host.blobs()).into_iter();
    all.find(|it| !before.contains(it)).unwrap()
}

fn pieces(store: &Path) -> Vec<PathBuf> {
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().map(|it| it.unwrap().path());
    let files = entries(store.join("files")).flat_map(entries);
    files.filter(|it| it.extension().is_some_and(|it| it == "0")).collect()
}

/// Runs `granary blobs WORDS` as the owner, and returns all that it has printed.
#[track_caller]
fn blobs(host: &Host, code: i32, words: &[&str]) -> String {
    let data = host.data();
    let ended = granary(host, &[&["blobs"], words, &["--data", data.to_str().unwrap()]].concat());
    format!("{}{}", ended.expect(code).stdout, ended.stderr)
}

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in:\n{text}");
}

#[test]
fn an_operator_lists_downloads_and_deletes_blobs() {
    let host = started();
    for (name, text) in [("..", "dots"), ("docs/a b?.html", "<script>"), ("docs/\u{202e}z", "")] {
        let args = json!([name, text]).to_string();
        host.client().call("files/a%2Fb/put", &args).expect(200);
    }
    let listed = blobs(&host, 0, &["ls", "files/a/b", "--prefix", "docs/"]);
    has(&listed, "docs/a b?.html\n");
    has(&listed, r#""docs/\u{202e}z""#);
    has(&listed, "the grain has 3 blobs, 12");
    assert_eq!(listed.lines().count(), 3);
    has(granary(&host, &["inspect", "files/a/b"]).ok(), "3 blobs, 12");
    let status: Value = serde_json::from_str(granary(&host, &["inspect", "files/a/b", "--json"]).ok()).unwrap();
    assert_eq!(status["blobs"]["bytes"], 12);

    let page = |query: &str| host.client().fetch(&format!("/v1/blobs/files/a%2Fb?{query}")).value();
    let first = page("limit=2");
    let fields = Vec::from_iter(first["blobs"][0].as_object().unwrap().keys());
    assert_eq!(fields.len(), ["name", "size", "hash", "type", "stored"].len());
    let last = page(&format!("limit=1&cursor={}", first["next"].as_str().unwrap()));
    assert_eq!(last["blobs"][0]["name"], "docs/\u{202e}z");
    assert_eq!(last["next"], Value::Null);

    let file = host.client().fetch("/v1/blobs/files/a%2Fb/docs%2Fa%20b%3F.html");
    assert_eq!(file.expect(200).text(), "<script>");
    assert_eq!(file.header("content-disposition"), Some("attachment"));
    assert_eq!(file.header("content-security-policy"), Some("sandbox"));
    assert_eq!(blobs(&host, 0, &["get", "files/a/b", ".."]), "dots");
    let copy = host.scratch().join("copy");
    let get = |code, name| blobs(&host, code, &["get", "files/a/b", name, "-o", copy.to_str().unwrap()]);
    get(0, "..");
    has(&get(1, "absent"), "has no blob `absent`");
    assert_eq!(fs::read_to_string(&copy).unwrap(), "dots");

    has(&blobs(&host, 2, &["rm", "files/a/b", "--prefix", ""]), "--yes");
    has(&blobs(&host, 2, &["rm", "files/a/b", ".log/1/2"]), "part of a log");
    has(&blobs(&host, 1, &["rm", "files/a/b", "docs/"]), "has no blob");
    let neither = Request::new("DELETE", "/v1/blobs/files/a%2Fb");
    host.client().send(&neither).problem(400, "bad_arguments");
    let by_prefix = ["rm", "files/a/b", "--prefix", "docs/", "--yes"];
    assert_eq!(blobs(&host, 0, &by_prefix), "deleted 2 blobs\n");
    has(&blobs(&host, 1, &by_prefix), "nothing was deleted");
    assert_eq!(blobs(&host, 0, &["rm", "files/a/b", ".."]), "deleted 1 blob\n");
    assert_eq!(host.client().call("files/a%2Fb/list", r#"[""]"#).value(), json!([]));
    let audit = fs::read_to_string(host.data().join("audit.log")).unwrap();
    has(&audit, r#""prefix":"docs/""#);

    let quota = |kind, value| granary(&host, &["config", "set", kind, "blob_quota", value]);
    has(&quota("files", "20GB").expect(1).stderr, "such as 500MiB");
    has(&quota("later", "20GB").expect(0).stderr, "unable to store blobs");
    assert_eq!(quota("files", "1KiB").expect(0).stderr, "");
    assert_eq!(page("")["usage"]["quota_bytes"], 1024);
}

#[test]
fn slow_missing_pieces_a_stopped_sweep_and_a_failing_store_are_named() {
    let host = started();
    put(&host, "a", "kept", "1");
    let (lost, all_lost) = (put(&host, "a", "lost", "2"), put(&host, "b", "only", "3"));
    has(&blobs(&host, 0, &["sweep"]), "grains have 3 blobs");
    blobs(&host, 0, &["status"]);

    fs::remove_file(lost).unwrap();
    fs::remove_dir_all(all_lost.parent().unwrap()).unwrap();
    has(&blobs(&host, 1, &["get", "files/a", "lost"]), "missing or damaged");
    assert_eq!(host.metric("granary_blob_damaged_reads_total"), Some(1.0));
    let status = || granary(&host, &["status"]).ok().to_owned();
    for said in [blobs(&host, 1, &["sweep"]), blobs(&host, 1, &["status"]), status()] {
        has(&said, "the blob `lost` of `files/a` lacks a piece");
        has(&said, "the blob `only` of `files/b` lacks a piece");
    }
    assert_eq!(host.metric("granary_blobs_missing"), Some(2.0));
    blobs(&host, 0, &["rm", "files/a", "lost"]);
    blobs(&host, 0, &["rm", "files/b", "only"]);
    blobs(&host, 0, &["sweep"]);
    assert_eq!(host.metric("granary_blobs_missing"), Some(0.0));

    // As another cluster would.
    fs::write(host.blobs().join("stop.json"), "1").unwrap();
    host.until_metric("granary_blob_sweep_stopped", 1.0);
    has(&status(), "the sweep is stopped");
    has(&blobs(&host, 1, &["sweep"]), "granary blobs adopt");
    has(&blobs(&host, 2, &["adopt"]), "--yes");
    blobs(&host, 0, &["adopt", "--yes"]);
    blobs(&host, 0, &["status"]);

    let (store, away) = (host.blobs(), host.scratch().join("away"));
    fs::rename(&store, &away).unwrap();
    has(&status(), "failing: ");
    assert_eq!(host.metric("granary_blob_store_failing"), Some(1.0));
    blobs(&host, 1, &["sweep"]);
    fs::rename(&away, &store).unwrap();
    blobs(&host, 0, &["status"]);
}

#[test]
fn a_sweep_that_ignores_the_retention_outlasts_its_client() {
    let mut host = started();
    let (kept, _) = (put(&host, "a", "kept", "1"), put(&host, "a", "deleted", "2"));
    blobs(&host, 0, &["rm", "files/a", "deleted"]);
    has(&blobs(&host, 0, &["sweep"]), "deleted 0 pieces, and kept 1 unused");
    has(&blobs(&host, 2, &["sweep", "--now"]), "--yes");

    // It might now be a copy of a host that is down.
    host.kill();
    host.start_again();
    has(&blobs(&host, 1, &["sweep", "--now", "--yes"]), "granary blobs adopt");
    has(&blobs(&host, 0, &["sweep"]), "deleted 0 pieces, and kept 1 unused");
    blobs(&host, 0, &["adopt", "--yes"]);

    let mut client = host.owner();
    let sweep = Request::new("POST", "/v1/cluster/blobs/sweep?now=true");
    client.write(&sweep).unwrap();
    has(&client.into_lines().next().unwrap(), "200");
    // This one waits for the other, and has nothing left to delete.
    let after = wait::until("the second sweep is queued", || {
        Some(host.owner().send(&Request::new("POST", "/v1/cluster/blobs/sweep"))).filter(|it| it.status == 200)
    });
    assert_eq!(after.json()["report"]["unused_pieces"], 0);
    assert_eq!(pieces(&host.blobs()), [kept]);
}
