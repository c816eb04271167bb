//! The shipped configurations of nginx, in front of a host or of a script.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};

use granary_tests::cli::{granary, run};
use granary_tests::collector::Collector;
use granary_tests::keys::{Keys, user_flags};
use granary_tests::{Client, Host, built, files, mounts, port, tool, wait};
use serde_json::{Value, json};

use crate::tls::curl;

const APP: &str = "nginx.conf";
const API: &str = "nginx-api.conf";

/// A cache that keeps whatever it can, as another site in the same nginx might have set up.
const CACHE: &str = "proxy_cache_path cache keys_zone=all:1m; proxy_cache all; proxy_cache_valid 1h; \
    proxy_ignore_headers Cache-Control Vary Set-Cookie;";

/// nginx with a shipped file; ended when dropped.
struct Nginx {
    process: Child,
    address: SocketAddr,
    /// What stands for port 80.
    plain: SocketAddr,
}

impl Nginx {
    /// `more` goes into the `server` block for HTTPS.
    fn start(file: &str, keys: &Keys, address: SocketAddr, hosts: &[SocketAddr], more: &str) -> Option<Nginx> {
        let program = tool::nginx(file)?;
        let recipe = fs::read_to_string(built::repository().join("tools/packaging").join(file)).unwrap();
        let (listed, cache) = match file {
            APP => ("server 127.0.0.1:8777", CACHE),
            _ => ("server 127.0.0.1:7777", ""),
        };
        let for_each_host = |line: &str| match line.split_once(listed) {
            Some((_, rest)) => String::from_iter(hosts.iter().map(|host| format!("server {host}{rest}"))),
            None => line.to_owned(),
        };
        let plain = port::own();
        let recipe = String::from_iter(recipe.split_inclusive('\n').map(for_each_host))
            .replace("listen 443", &format!("{more} listen {address}"))
            .replace("listen 80", &format!("listen {plain}"))
            .replace("/etc/granary/", &keys.path(""));
        let paths =
            ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
        let (paths, file) = (paths.concat(), keys.path("nginx.conf"));
        let top = "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}";
        let http = format!("access_log off; {paths} {cache}\n{recipe}");
        fs::write(&file, format!("{top} http {{ {http} }}")).unwrap();
        let process = Command::new(program).args(["-p", &keys.path(""), "-c", &file]).spawn();
        let nginx = Nginx {
            process: process.unwrap(),
            address,
            plain,
        };
        wait::until("nginx listens", || TcpStream::connect(address).ok());
        Some(nginx)
    }

    /// A TLS connection, as the standard input and output of a process.
    fn connect(&self) -> Child {
        let mut client = Command::new("openssl");
        client.args(["s_client", "-quiet", "-connect", &self.address.to_string()]);
        client
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        client.spawn().unwrap()
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn an_application_works_behind_nginx() {
    let keys = Keys::generate();
    let public_key = keys.path("public.pem");
    let users = user_flags("--users-public-key", &public_key);
    let listen = port::own().to_string();
    let mut host = Host::start_with(&[&users[..], &["--app-listen", &listen, "--app-proxy", "127.0.0.1"]].concat());
    // The second host is down, so nginx has to pass a request on.
    let hosts = [mounts::address(&host), port::own()];
    let log = format!("access_log {};", keys.path("access.log"));
    let Some(nginx) = Nginx::start(APP, &keys, port::own(), &hosts, &log) else {
        return;
    };
    host.deploy("site");
    host.deploy("files");
    let lines = [
        "/show/{key} site/{key} show",
        "/store site/ann store",
        "/own site/ann own",
        "/download files/a download",
    ];
    mounts::mount(&host, &lines);
    let browser = Browser {
        origin: format!("https://{}", nginx.address),
        ann: format!("authorization: Bearer {}", keys.token(json!({"sub": "ann"}))),
        keys: &keys,
    };

    let moved = run(&mut curl(&keys, &["-i", &format!("http://{}/a%2Fb?c", nginx.plain)]));
    assert!(moved.ok().starts_with("HTTP/1.1 308"), "{moved:?}");
    assert!(
        moved.ok().contains("Location: https://127.0.0.1/a%2Fb?c\r"),
        "{moved:?}"
    );
    handlers_see_the_client(&browser);
    assert_eq!(browser.get("/own", &["-H", &browser.ann]), "ann");
    assert!(browser.get("/own", &["-i"]).starts_with("HTTP/2 401"), "it was cached");
    assert!(browser.get("/v1/modules", &["-i"]).starts_with("HTTP/2 404"));
    assert!(browser.get("/v1/resume/se-cret", &["-i"]).starts_with("HTTP/2 404"));
    large_messages_pass(&browser);
    a_websocket_passes(&browser, &nginx);
    let log = fs::read_to_string(keys.path("access.log")).unwrap();
    assert!(log.contains("/own") && !log.contains("/v1/resume"), "{log}");

    let mut watch = browser.curl("/v1/watch/site/ann/writes", &["-N", "-H", &browser.ann]);
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let mut events = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(events.any(|line| line == "data: 2"));
    browser.get("/store", &["-d", ""]);
    assert!(events.any(|line| line == "data: 3"));
    host.kill();
    assert!(!watch.wait().unwrap().success(), "a cut stream looks complete");

    // All hosts have now failed recently, as after a rolling restart. The first one that is back must serve at once.
    assert!(browser.get("/own", &["-i"]).starts_with("HTTP/2 502"));
    host.start_again();
    assert_eq!(browser.get("/own", &["-H", &browser.ann]), "ann");
}

struct Browser<'a> {
    keys: &'a Keys,
    origin: String,
    /// The header that signs in a user.
    ann: String,
}

impl Browser<'_> {
    fn curl(&self, path: &str, words: &[&str]) -> Command {
        let mut command = curl(self.keys, words);
        command.arg(format!("{}{path}", self.origin));
        command
    }

    fn get(&self, path: &str, words: &[&str]) -> String {
        run(&mut self.curl(path, words)).ok().to_owned()
    }
}

fn handlers_see_the_client(browser: &Browser<'_>) {
    let (address, scheme) = ("x-forwarded-for: 192.0.2.1", "x-forwarded-proto: http");
    let cookie = format!("cookie: a={}", "b".repeat(20_000));
    let words = ["--interface", "127.0.0.2", "-H", address, "-H", scheme, "-H", &cookie];
    let seen: Value = serde_json::from_str(&browser.get("/show/a%2Fb?c", &words)).unwrap();
    assert_eq!(seen["url"], format!("{}/show/a%2Fb?c", browser.origin));
    assert_eq!(seen["key"], "a/b");
    let headers = seen["headers"].as_array().unwrap();
    assert!(headers.contains(&json!("x-forwarded-for: 127.0.0.2")), "{seen}");
}

/// Each is above one of nginx's default limits.
fn large_messages_pass(browser: &Browser<'_>) {
    let header = "h".repeat(60_000);
    let response = browser.get("/store?header", &["--http1.1", "-i", "-d", &header]);
    assert!(response.contains(&format!("x-name: {header}")), "{response:.300}");

    let (path, body) = (browser.keys.path("body"), files::contents("body-2000000"));
    fs::write(&path, &body).unwrap();
    assert!(browser.get("/store", &["--data-binary", &format!("@{path}")]) == body);

    let blob = files::contents("blob-9000000");
    fs::write(&path, &blob).unwrap();
    let arguments = ["-H", &browser.ann, "--json", r#"["blob", 9000000]"#];
    let url: String = serde_json::from_str(&browser.get("/v1/grains/files/a/upload_url", &arguments)).unwrap();
    browser.get(&url, &["--fail", "--upload-file", &path]);
    assert!(browser.get("/download?name=blob", &[]) == blob);
}

fn a_websocket_passes(browser: &Browser<'_>, nginx: &Nginx) {
    let mut client = nginx.connect();
    let mut input = client.stdin.take().unwrap();
    let head = [
        "GET /v1/socket HTTP/1.1",
        &format!("host: {}\r\norigin: {}", nginx.address, browser.origin),
        &browser.ann,
        "upgrade: websocket\r\nconnection: upgrade",
        "sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n",
    ];
    input.write_all(head.join("\r\n").as_bytes()).unwrap();
    let (mut output, mut status) = (BufReader::new(client.stdout.take().unwrap()), String::new());
    output.read_line(&mut status).unwrap();
    assert!(status.starts_with("HTTP/1.1 101"), "{status}");
    let call = br#"{"op": "call", "id": 1, "type": "site", "key": "ann", "method": "writes"}"#;
    // A text frame whose mask is zero.
    let frame = [&[0x81, 0x80 | call.len() as u8, 0, 0, 0, 0], &call[..]].concat();
    input.write_all(&frame).unwrap();
    let mut messages = output
        .split(b'}')
        .map(|bytes| bytes.unwrap().escape_ascii().to_string());
    let reply = messages.find(|message| !message.contains("heartbeat")).unwrap();
    assert!(reply.contains("result"), "{reply}");
    client.kill().unwrap();
    client.wait().unwrap();
}

#[test]
fn slow_everything_works_under_a_sub_path_of_nginx() {
    let (keys, address, collector) = (Keys::generate(), port::own(), Collector::start());
    let (origin, ca_file) = (format!("https://{address}"), keys.path("cert.pem"));
    // The same nginx puts TLS in front of the collector and the identity provider's keys.
    let (otlp, jwks) = (format!("{origin}/otlp"), format!("{origin}/jwks"));
    let flags = [
        &user_flags("--users-jwks", &jwks)[..],
        &["--otlp", &otlp, "--ca-file", &ca_file],
    ]
    .concat();
    let host = Host::start_with(&flags);
    let more = format!(
        "location /otlp/ {{ proxy_pass {}/; }} location /jwks {{ return 200 '{}'; }}",
        collector.url(),
        keys.jwks()
    );
    let Some(_nginx) = Nginx::start(API, &keys, address, &[host.address()], &more) else {
        return;
    };
    host.deploy("courier");
    let (base, token) = (format!("{origin}/granary"), keys.token(json!({"sub": "a/b c%"})));
    let target = ["--host", &format!("{base}/"), "--ca-file", &ca_file, "--token", &token];
    let call = |grain: &str| granary(&host, &[&["call", grain, "own"], &target[..]].concat());
    wait::until_equal("the host has the keys", 0, || call("courier/a/b c%").code);
    assert!(call("courier/other").expect(1).stderr.contains("forbidden"));
    wait::until("a trace arrives", || (!collector.spans().is_empty()).then_some(()));

    let get = |path: &str, more: &[&str]| run(curl(&keys, &["-iL", &format!("{base}{path}")]).args(more));
    for page in ["", "/", "/dashboard", "/dashboard/"] {
        assert!(get(page, &[]).ok().contains(r#"src="dashboard/main.js""#), "{page}");
    }
    let script = get("/dashboard/main.js", &["-H", &format!("origin: {origin}")]);
    assert!(script.ok().starts_with("HTTP/2 200"), "{script:?}");
    let anonymous = get("/v1/modules", &[]);
    assert!(anonymous.ok().starts_with("HTTP/2 401") && !anonymous.ok().contains("owner-socket"));
    Client::new(host.address())
        .fetch("/v1/modules")
        .problem(401, "unauthenticated");
    let minted = granary(&host, &["user-token", "ann"]);
    assert!(minted.expect(1).stderr.contains("only `granary dev`"), "{minted:?}");

    let described = granary(&host, &["describe", "courier"]);
    let line = |name: &str| {
        described
            .ok()
            .lines()
            .find(|line| line.contains(name))
            .unwrap()
            .to_owned()
    };
    assert!(line(" own()").ends_with("users whose claim `sub` matches the key"));
    assert!(line("topic  guests").ends_with("users whom `is_invited` admits"));
    let paths: Value = host.client().fetch("/v1/openapi.json").value()["paths"].take();
    let rule = |path: &str| paths[path]["post"]["x-granary-users"].clone();
    assert_eq!(rule("/v1/grains/courier/{key}/own"), json!({"key": "sub"}));
    assert_eq!(rule("/v1/send/courier/{key}/own"), Value::Null);
}

/// The upstream is a script, which gets the start of a body that never ends.
#[test]
fn nginx_streams_a_large_upload_and_does_not_log_its_url() {
    for (file, prefix) in [(APP, ""), (API, "/granary")] {
        let (keys, upstream) = (Keys::generate(), TcpListener::bind("127.0.0.1:0").unwrap());
        let log = format!("access_log {};", keys.path("access.log"));
        let Some(nginx) = Nginx::start(file, &keys, port::own(), &[upstream.local_addr().unwrap()], &log) else {
            return;
        };
        let mut client = nginx.connect();
        let line = format!("PUT {prefix}/v1/resume/upload/se-cret HTTP/1.1");
        let head = format!("{line}\r\nhost: localhost\r\ncontent-length: 5000000000");
        write!(client.stdin.as_mut().unwrap(), "{head}\r\n\r\nthe start\n").unwrap();
        let (socket, _) = upstream.accept().unwrap();
        let mut received = BufReader::new(socket).lines().map(Result::unwrap);
        assert_eq!(received.next().unwrap(), "PUT /v1/resume/upload/se-cret HTTP/1.1");
        assert!(received.any(|line| line == "the start"));
        client.kill().unwrap();
        client.wait().unwrap();
        // nginx has ended the request once it closes this connection.
        assert_eq!(received.next(), None);

        drop(upstream);
        run(&mut curl(&keys, &[&format!("https://{}/other", nginx.address)]));
        let log = wait::until("a later request is logged", || {
            Some(fs::read_to_string(keys.path("access.log")).unwrap()).filter(|log| log.contains("/other"))
        });
        assert!(!log.contains("se-cret"), "{log}");
    }
}

/// The upstream is a script here, so that it can leave out `x-accel-buffering` and wait for the client.
#[test]
fn slow_nginx_passes_events_at_once_and_upgrades_connections() {
    let (keys, upstream) = (Keys::generate(), TcpListener::bind("127.0.0.1:0").unwrap());
    let Some(nginx) = Nginx::start(API, &keys, port::own(), &[upstream.local_addr().unwrap()], "") else {
        return;
    };
    let (stream, upgrade) = (
        "200 OK\r\ncontent-type: text/event-stream",
        "101 OK\r\nupgrade: websocket",
    );
    for (header, status) in [("accept: text/event-stream", stream), ("upgrade: websocket", upgrade)] {
        let mut client = nginx.connect();
        let mut input = client.stdin.take().unwrap();
        write!(
            input,
            "GET /granary/v1/x?y=%2F HTTP/1.1\r\nhost: localhost:1\r\n{header}\r\n\r\n"
        )
        .unwrap();
        let (mut socket, _) = upstream.accept().unwrap();
        let mut received = BufReader::new(socket.try_clone().unwrap()).lines().map(Result::unwrap);
        let head = Vec::from_iter(received.by_ref().take_while(|line| !line.is_empty())).join("\n");
        assert!(
            head.starts_with("GET /v1/x?y=%2F HTTP/1.1\nHost: localhost:1"),
            "{head}"
        );
        write!(socket, "HTTP/1.1 {status}\r\n\r\ndata: first\n\n").unwrap();
        let mut output = BufReader::new(client.stdout.take().unwrap()).lines();
        assert!(output.any(|line| line.unwrap() == "data: first"));
        if status == upgrade {
            assert!(head.contains("Upgrade: websocket\nConnection: upgrade"), "{head}");
            writeln!(input, "a frame").unwrap();
            assert_eq!(received.next().unwrap(), "a frame");
        }
        client.kill().unwrap();
        client.wait().unwrap();
    }
}
