//! Uploads and downloads of blobs over HTTP, and an outage of the bucket.

use granary_tests::bucket::Bucket;
use granary_tests::mounts::{APP, address, mount};
use granary_tests::{Client, Host, Request, cli, files, tool, wait};
use serde_json::{Value, json};

fn call(host: &Host, method: &str, args: Value) -> Value {
    host.client()
        .call(&format!("files/a/{method}"), &args.to_string())
        .value()
}

fn url(host: &Host, name: &str, max_bytes: usize) -> String {
    call(host, "upload_url", json!([name, max_bytes]))
        .as_str()
        .unwrap()
        .to_owned()
}

fn usage(host: &Host) -> Value {
    host.client().fetch("/v1/blobs/files/a").value()["usage"].take()
}

fn start(mut host: Host) -> Host {
    host.add_flags(&APP);
    host.start_again();
    host.deploy("files");
    mount(&host, &["/download files/a download"]);
    host
}

#[test]
fn smoke_an_uploaded_file_is_served_in_ranges_and_not_as_a_page() {
    let (mut host, page) = (start(Host::prepared(&[])), files::contents("<script>-9000000"));
    let put = Request::new("PUT", url(&host, "ä b/../c", 10_000_000)).header("content-type", "text/html");
    let put = put.body(page.clone());
    let info = Client::new(address(&host)).send(&put).value();
    assert_eq!(
        (&info["size"], &info["type"]),
        (&json!(page.len()), &json!("text/html"))
    );
    host.client().send(&put).problem(404, "not_found");
    host.kill();
    host.start_again();

    let (mut app, get) = (
        Client::new(address(&host)),
        Request::new("GET", "/download?name=%C3%A4%20b/../c"),
    );
    let whole = app.send(&get);
    assert!(whole.expect(200).body == page.as_bytes());
    let etag = whole.header("etag").unwrap().to_owned();
    for (name, value) in [
        ("content-type", "text/html; charset=utf-8"),
        ("content-security-policy", "sandbox"),
        ("x-content-type-options", "nosniff"),
        ("cache-control", "private, no-cache"),
    ] {
        assert_eq!(whole.header(name), Some(value));
    }
    assert_eq!(whole.header("granary-blob"), None);
    let range = get.clone().header("range", "bytes=4194000-4195000");
    let part = app.send(&range.clone().header("if-range", &etag));
    assert_eq!(part.expect(206).text(), page[4_194_000..=4_195_000]);
    assert_eq!(part.header("content-range"), Some("bytes 4194000-4195000/9000000"));
    app.send(&get.clone().header("if-none-match", &etag)).expect(304);
    app.send(&get.clone().header("range", "bytes=9000000-")).expect(416);
    let head = app.send(&Request::new("HEAD", "/download?name=%C3%A4%20b/../c").header("range", "bytes=1-2"));
    assert_eq!(head.expect(200).header("content-length"), Some("9000000"));

    let retyped = Request::new("PUT", url(&host, "ä b/../c", 10_000_000)).header("content-type", "image/svg+xml");
    app.send(&retyped.body(page)).expect(200);
    let retyped = app.send(&get.clone().header("if-none-match", &etag));
    assert_eq!(retyped.expect(200).header("content-type"), Some("image/svg+xml"));

    call(&host, "put", json!(["ä b/../c", "new"]));
    assert_eq!(app.send(&range.header("if-range", &etag)).expect(200).text(), "new");
    call(&host, "remove", json!(["ä b/../c"]));
    app.send(&get).expect(404);
}

#[test]
fn an_upload_that_fails_binds_nothing_and_frees_its_quota() {
    let host = start(Host::prepared(&[]));
    cli::granary(&host, &["config", "set", "files", "blob_quota", "6MiB"]).ok();
    let put = |path: &str, size| host.client().send(&Request::new("PUT", path).body(vec![1; size]));
    let head = |path: &str, framing: &str| format!("PUT {path} HTTP/1.1\r\nhost: localhost\r\n{framing}\r\n\r\n");

    let (cut_off, mut client) = (url(&host, "cut", 6 << 20), host.client());
    host.client()
        .call("files/a/upload_url", r#"["more", 1]"#)
        .problem(413, "blob_quota");
    client
        .write_bytes(head(&cut_off, "content-length: 6000000").as_bytes())
        .unwrap();
    client.write_bytes(&vec![1; 5 << 20]).unwrap();
    host.until_metric("granary_blob_written_bytes_total", 1.0);
    client.close();
    wait::until_equal("the reservation has ended", json!(0), || {
        usage(&host)["reserved_bytes"].take()
    });
    let directory = std::fs::read_dir(host.blobs().join("files"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap();
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    put(&cut_off, 1).problem(404, "not_found");

    let (unannounced, mut client) = (url(&host, "long", 3), host.client());
    let request = head(&unannounced, "transfer-encoding: chunked") + "4\r\nabcd\r\n0\r\n\r\n";
    client.write_bytes(request.as_bytes()).unwrap();
    client.read().unwrap().problem(413, "too_large");
    // The refusal comes instead of `100 Continue`.
    let (announced, mut client) = (url(&host, "long", 3), host.client());
    let request = head(&announced, "content-length: 4\r\nexpect: 100-continue");
    client.write_bytes(request.as_bytes()).unwrap();
    client.read().unwrap().problem(413, "too_large");
    put(&url(&host, "refused", 3), 3).problem(422, "guest_error");
    assert_eq!(
        (&usage(&host)["count"], &usage(&host)["reserved_bytes"]),
        (&json!(0), &json!(0))
    );

    let unused = url(&host, "small", 3);
    for (name, value) in [
        ("content-type", "multipart/form-data; boundary=x"),
        ("content-type", "application/x-www-form-urlencoded"),
        ("content-range", "bytes 5-5/6"),
        ("if-none-match", "*"),
        ("content-md5", "AAAA"),
    ] {
        let request = Request::new("PUT", &*unused).header(name, value).body("a");
        host.client().send(&request).problem(400, "bad_arguments");
    }
    put(&unused, 0).expect(200);
    assert_eq!(call(&host, "uploads", json!([])), json!(["small"]));
    assert_eq!(call(&host, "text", json!(["small"])), "");
}

#[test]
fn slow_a_download_may_pause_for_longer_than_other_responses() {
    let host = start(Host::prepared(&["--http-reply-timeout", "100ms"]));
    let upload = Request::new("PUT", url(&host, "film", 30 << 20)).body(vec![1; 30 << 20]);
    host.client().send(&upload).expect(200);
    let mut player = Client::new(address(&host));
    player.write(&Request::new("GET", "/download?name=film")).unwrap();
    // Another client that stops reading later is closed, so the limit has passed.
    let (mut other, range) = (
        host.client(),
        "/v1/grains/files/a/range?name=film&offset=0&length=4000000",
    );
    (0..4).for_each(|_| other.write(&Request::new("GET", range)).unwrap());
    host.until_metric("granary_http_slow_readers_total", 1.0);
    assert_eq!(player.read().unwrap().expect(200).body.len(), 30 << 20);
}

#[test]
fn slow_uploads_that_find_no_memory_wait_for_the_others() {
    let host = start(Host::prepared(&[]));
    let (mut clients, file) = (Vec::new(), vec![1; 6 << 20]);
    for number in 0..10 {
        let (path, mut client) = (url(&host, &number.to_string(), file.len()), host.client());
        let head = format!(
            "PUT {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n",
            file.len()
        );
        client.write_bytes(head.as_bytes()).unwrap();
        clients.push(client);
    }
    host.until_metric("granary_http_memory_refused_total", 1.0);
    std::thread::scope(|scope| {
        for client in &mut clients {
            scope.spawn(|| {
                client.write_bytes(&file).unwrap();
                client.read().unwrap().expect(200);
            });
        }
    });
    assert_eq!(usage(&host)["count"], 10);
}

/// `set_down` begins and ends an outage of the host's store.
fn survives_an_outage(host: &Host, set_down: impl Fn(bool)) {
    let until_written = || {
        wait::until_equal("the puts are written", json!(0), || {
            usage(host)["unwritten_bytes"].take()
        })
    };
    call(host, "put", json!(["before", "stored"]));
    until_written();

    set_down(true);
    call(host, "put", json!(["during", "waiting"]));
    // More than may wait for the store.
    for _ in 0..9 {
        call(host, "push_many", json!([4, 1_000_000]));
    }
    assert_eq!(call(host, "push", json!(["last"])), 37);
    assert_eq!(call(host, "text", json!(["during"])), "waiting");
    assert_eq!(call(host, "entries", json!([36, 37])), json!(["last"]));
    host.client()
        .call("files/a/text", r#"["before"]"#)
        .problem(503, "overloaded");
    let upload = Request::new("PUT", url(host, "file", 1)).body("a");
    assert_eq!(
        host.client().send(&upload).problem(503, "overloaded")["committed"],
        "no"
    );
    host.until_metric("granary_blob_store_failing", 1.0);

    set_down(false);
    until_written();
    assert_eq!(call(host, "text", json!(["before"])), "stored");
    assert_eq!(call(host, "text", json!(["during"])), "waiting");
    assert_eq!(
        call(host, "entries", json!([0, 1]))[0].as_str().unwrap().len(),
        1_000_000
    );
    assert_eq!(host.metric("granary_blob_damaged_reads_total"), Some(0.0));
}

#[test]
fn slow_calls_and_pushes_succeed_while_the_bucket_is_down() {
    if !tool::is_there("calls_and_pushes_succeed_while_the_bucket_is_down", "garage") {
        return;
    }
    let (bucket, mut host) = (Bucket::garage(), Host::prepared(&[]));
    files::use_bucket(&mut host, &bucket);
    survives_an_outage(&start(host), |is_down| bucket.set_down(is_down));
}

#[test]
fn calls_and_pushes_succeed_while_the_directory_is_unmounted() {
    let host = start(Host::prepared(&[]));
    let (store, aside) = (host.blobs(), host.scratch().join("aside"));
    survives_an_outage(&host, |is_down| {
        if is_down {
            std::fs::rename(&store, &aside).unwrap();
            std::fs::create_dir(&store).unwrap();
        } else {
            // This fails if the host has written below the mount point.
            std::fs::rename(&aside, &store).unwrap();
        }
    });
}
