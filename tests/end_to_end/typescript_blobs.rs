//! A TypeScript grain's blobs and log on three real hosts. The SDK's own tests have the details.

use std::fs;

use granary_tests::cli::granary_in;
use granary_tests::mounts::{APP, address, mount};
use granary_tests::{Client, Cluster, Host, Request, built};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::own_crate::new;
use crate::typescript::{has_tools, link_packages};

/// The guest `journal` before its array has become a log.
const WITH_ARRAY: &str = "
    import { grain, type Uint } from 'granary-sdk';
    @grain
    export class Journal {
      #entries: { text: string }[] = [];
      fill(count: Uint, bytes: Uint): Uint {
        while (this.#entries.length < count) this.#entries.push({ text: `${this.#entries.length}`.padEnd(bytes, '.') });
        return count;
      }
    }";

/// One test, because each build and each host that compiles the engine takes seconds.
#[test]
fn slow_files_and_a_log_that_was_an_array_outlast_a_kill() {
    if !has_tools("typescript_blobs::slow_files") {
        return;
    }
    let (mut cluster, directory) = (Cluster::start_with(3, &APP), TempDir::new().unwrap());
    let host = &cluster.hosts[0];
    let project = new(directory.path(), &["files", "--lang", "typescript"]);
    link_packages(&project, "project", &["package.json"]);
    let deploy = |host: &Host, script: &str| {
        fs::write(project.join("src/index.ts"), script).unwrap();
        granary_in(&project, host, &["deploy"], &[]).ok();
    };
    deploy(host, WITH_ARRAY);
    host.client().call("journal/a/fill", "[3000, 100]").expect(200);
    let guest = built::repository().join("guest-sdk/typescript/test/guests/files.ts");
    deploy(host, &fs::read_to_string(guest).unwrap());
    mount(host, &["/download files/a download"]);

    let mut client = host.client();
    assert_eq!(client.call("journal/a/fill", "[2000, 100]").integer(), 5000);
    client.call("journal/a/set", r#"[700, {"text": "7"}]"#).expect(200);
    client.call("journal/a/dropBefore", "[698]").expect(200);
    client.call("files/a/put", r#"["note", "grüß"]"#).expect(200);
    let undone = client.call("files/a/putInBoth", r#"["b", "note", "other", true]"#);
    undone.problem(422, "guest_error");
    let video = Vec::from_iter((0..5_000_000_u32).map(|at| (at % 251) as u8));
    let url = client.call("files/a/uploadUrl", r#"["a b/ü", 5000000]"#).value();
    let upload = Request::new("PUT", url.as_str().unwrap()).header("content-type", "video/mp4");
    let info = client.send(&upload.body(video.clone())).value();
    assert_eq!([&info["size"], &info["type"]], [&json!(5_000_000), &json!("video/mp4")]);

    cluster.hosts[0].kill();
    cluster.hosts[0].start_again();
    cluster.settle();
    let host = &cluster.hosts[1];
    let mut client = host.client();
    assert_eq!(client.call("files/a/text", r#"["note"]"#).value(), "grüß");
    assert_eq!(client.call("files/b/text", r#"["note"]"#).value(), Value::Null);
    let expected = (698..5000).map(|index| match index {
        700 => json!({"text": "7"}),
        _ => json!({"text": format!("{index:.<100}")}),
    });
    assert!(client.call("journal/a/slice", "[]").value() == Value::from_iter(expected));
    // Across two pieces.
    let range = client.call("files/a/range", r#"["a b/ü", 4194303, 3]"#);
    assert_eq!(range.value(), "XV5f");
    let whole = client.call("files/a/range", r#"["a b/ü"]"#);
    whole.problem(413, "too_large");
    is_downloaded(&mut Client::new(address(host)), &video);
}

fn is_downloaded(app: &mut Client, video: &[u8]) {
    let request = || Request::new("GET", "/download?name=a%20b/%C3%BC");
    let whole = app.send(&request());
    assert!(whole.expect(200).body == video);
    let headers = ["content-type", "content-security-policy", "x-own", "granary-blob"].map(|it| whole.header(it));
    assert_eq!(
        headers,
        [Some("video/mp4"), Some("sandbox allow-same-origin"), Some("yes"), None]
    );
    let part = app.send(&request().header("range", "bytes=10-12"));
    assert_eq!(part.expect(206).body, video[10..13]);
    let page = app.fetch("/download?name=note&page");
    assert_eq!(page.expect(200).header("content-security-policy"), None);
    app.fetch("/download?name=other").expect(404);
}
