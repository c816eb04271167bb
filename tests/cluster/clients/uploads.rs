//! The scenarios for uploads. An operation has the upload's `path` and the name of a `file`, and optionally its `type`.
//! With `stream`, the client gets the bytes and no file, and with `size` also their length.

use std::fs::{self, File};

use granary_tests::{Host, port};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::driver::{Driver, Language};
use super::proxy::Proxy;
use super::with;

/// Several of a client's chunks and a part of one.
const SIZE: u64 = 1_000_001;

pub(super) fn run_scenarios(host: &Host, language: Language) {
    let files = Files::deploy(host);
    a_file_is_uploaded_once_past_a_host_that_refuses_connections(&files, language);
    a_refused_upload_has_the_hosts_error_and_leaves_no_blob(&files, language);
    an_upload_whose_response_is_lost_is_not_repeated(&files, language);
}

struct Files<'a> {
    host: &'a Host,
    directory: TempDir,
}

impl<'a> Files<'a> {
    fn deploy(host: &'a Host) -> Files<'a> {
        let directory = TempDir::new().unwrap();
        host.deploy("files");
        let pattern = Vec::from_iter((0..SIZE).map(|at| (at * 31 % 251) as u8));
        fs::write(directory.path().join("pattern"), &pattern).unwrap();
        fs::write(directory.path().join("short"), "short").unwrap();
        fs::write(directory.path().join("empty"), "").unwrap();
        let large = File::create(directory.path().join("large")).unwrap();
        large.set_len(100_000_000).unwrap();
        Files { host, directory }
    }

    fn call(&self, client: &Driver, method: &str, args: &Value) -> Value {
        let target = format!("files/{}/{method}", client.name);
        self.host.served(&target, &args.to_string()).json()
    }

    /// The operation that sends `file` to a new URL for the blob `name`.
    fn upload(&self, client: &Driver, name: &str, file: &str) -> Value {
        let path = self.call(client, "upload_url", &json!([name, SIZE]));
        json!({"op": "upload", "path": path, "file": self.directory.path().join(file)})
    }
}

fn a_file_is_uploaded_once_past_a_host_that_refuses_connections(files: &Files<'_>, language: Language) {
    let urls = [format!("http://{}", port::own()), files.host.url()];
    let same = json!(["pattern", SIZE, 0]).to_string();
    let hash = files.host.served("files/other/put_pattern", &same).json()["hash"].take();
    for mut client in language.connect(&urls) {
        // First, because a stream that the failed attempt had read from would lack its start.
        let stream = with(files.upload(&client, "stream", "pattern"), &json!({"stream": true}));
        let info = json!({"name": "stream", "size": SIZE, "hash": hash, "type": "application/octet-stream"});
        assert_eq!(client.ok(&stream), info, "{}", client.name);

        let file = with(files.upload(&client, "file", "pattern"), &json!({"type": "image/png"}));
        assert_eq!(
            client.ok(&file),
            with(info, &json!({"name": "file", "type": "image/png"}))
        );
        client.fails(&file, "not_found", "no");
        let empty = files.upload(&client, "empty", "empty");
        assert_eq!(client.ok(&empty)["size"], 0);
        assert_eq!(
            files.call(&client, "uploads", &json!([])),
            json!(["stream", "file", "empty"])
        );
    }
}

fn a_refused_upload_has_the_hosts_error_and_leaves_no_blob(files: &Files<'_>, language: Language) {
    for mut client in language.connect(&[files.host.url()]) {
        // These are refused while far more is unsent than the sockets hold.
        let large = files.upload(&client, "large", "large");
        client.fails(&large, "too_large", "no");
        client.fails(&large, "not_found", "no");
        let large = files.upload(&client, "large", "large");
        client.fails(&with(large, &json!({"stream": true})), "too_large", "no");

        let refused = files.upload(&client, "refused", "short");
        client.fails(&refused, "guest_error", "no");
        for size in [0, 4, 6] {
            let upload = files.upload(&client, "other size", "short");
            client.fails(
                &with(upload, &json!({"stream": true, "size": size})),
                "bad_arguments",
                "no",
            );
        }
        for path in ["/v1/modules", "/v1/resume/upload/", "/v1/resume/upload/../../modules"] {
            client.fails(&with(refused.clone(), &json!({"path": path})), "bad_arguments", "no");
        }
        assert_eq!(files.call(&client, "list", &json!([""])), json!([]));
    }
}

fn an_upload_whose_response_is_lost_is_not_repeated(files: &Files<'_>, language: Language) {
    let proxy = Proxy::start(files.host.address());
    for mut client in language.connect(&[proxy.url(), files.host.url()]) {
        let upload = files.upload(&client, "lost", "short");
        proxy.lose(1);
        client.fails(&upload, "disconnected", "unknown");
        assert_eq!(files.call(&client, "text", &json!(["lost"])), "short");
    }
}
