//! HTTP handlers, their mounts and the application's listener.

use granary_tests::keys::{Keys, user_flags};
use granary_tests::mounts::{APP, address, mount};
use granary_tests::streams::Socket;
use granary_tests::{Client, Host, Reply, Request, cli, wait};
use serde_json::{Value, json};

const SERVICE_TOKEN: &str = "0123456789abcdef-service";

fn site(flags: &[&str]) -> (Host, Client) {
    let host = Host::start_with(&[&APP, flags].concat());
    host.deploy("site");
    host.deploy("site-door");
    let app = Client::new(address(&host));
    (host, app)
}

fn bearer<'a>(method: &'a str, path: &str, token: &str) -> Request<'a> {
    Request::new(method, path).header("authorization", &format!("Bearer {token}"))
}

fn cookies(reply: &Reply) -> Vec<&str> {
    let set = reply.headers.iter().filter(|(name, _)| name == "set-cookie");
    set.map(|(_, value)| value.as_str()).collect()
}

fn has_header(seen: &Value, start: &str) -> bool {
    let headers = seen["headers"].as_array().unwrap();
    headers.iter().any(|line| line.as_str().unwrap().starts_with(start))
}

#[test]
fn smoke_a_handler_is_public_only_while_it_is_mounted_and_keeps_what_it_has_acknowledged() {
    let (mut host, mut app) = site(&[]);
    let bytes = Vec::from_iter((0..=255).cycle().take(100_000));
    let put = Request::new("PUT", "/files/a%2Fb/more").body(bytes.clone());
    app.send(&put).problem(404, "not_found");
    mount(&host, &["/files/{name} site/{name} store", "/slow site/a/b slow"]);
    let stored = app.send(&put);
    assert_eq!((stored.status, cookies(&stored)), (201, vec!["a=1", "b=2"]));
    assert_eq!(stored.body, bytes);
    assert_eq!(
        app.send(&Request::new("POST", "/slow").body("later"))
            .expect(200)
            .text(),
        "later"
    );

    host.kill();
    host.start_again();
    let mut app = Client::new(address(&host));
    assert_eq!(app.send(&put).header("x-writes"), Some("3"));
    let listed = cli::granary(&host, &["mount"]);
    assert_eq!(listed.ok(), "/files/{name}  site/{name} store\n/slow  site/a/b slow");
    cli::granary(&host, &["unmount", "/files/{other}/"]).ok();
    app.send(&put).problem(404, "not_found");
}

#[test]
fn slow_a_mount_that_could_not_work_is_refused() {
    let (host, mut app) = site(&[]);
    host.deploy("counter");
    for (words, says) in [
        ("mount /a sight/a", "no module of type `sight`"),
        ("mount /a counter/a", "has no HTTP handler"),
        ("mount /a site/a", "several HTTP handlers"),
        ("mount /a site/a writes", "its handlers: store, show"),
        ("mount /a site show", "needs a key"),
        ("mount /a site/{id} show", "the key has {id}"),
        ("mount /a/* site/a show", "everything below"),
        ("unmount /a", "nothing is mounted at `/a`"),
    ] {
        let ended = cli::granary(&host, &Vec::from_iter(words.split(' ')));
        assert!(
            ended.code != 0 && ended.stderr.contains(says),
            "{words}: {}",
            ended.stderr
        );
    }
    mount(&host, &["/ site/a show"]);
    host.owner()
        .send(&Request::new("DELETE", "/v1/modules/site?confirm=site"))
        .expect(200);
    app.fetch("/").problem(500, "internal");
    host.has_logged("an HTTP handler that is not deployed");
    assert!(
        cli::granary(&host, &["mount"])
            .ok()
            .contains("the type is not deployed")
    );
}

#[test]
fn slow_a_bad_request_or_response_changes_nothing() {
    let (host, mut app) = site(&["--http-body-limit", "4000"]);
    mount(&host, &["/ site/a store"]);
    let post = |path: &str, body: &[u8]| Request::new("POST", path).body(body);
    app.send(&post("/", &[0; 3001])).problem(413, "too_large");
    app.send(&Request::new("GET", "/").body("x"))
        .problem(400, "bad_arguments");
    app.send(&Request::new("TRACE", "/")).expect(405);
    for query in ["status", "header", "forward", "large"] {
        let refused = app.send(&post(&format!("/?{query}"), b"a\r\nset-cookie: b"));
        assert!(
            !refused.problem(500, "trap")["detail"]
                .as_str()
                .unwrap()
                .contains("panicked")
        );
    }
    assert_eq!(
        app.send(&post("/?error", b"")).problem(422, "guest_error")["error"],
        "no such thing"
    );
    assert_eq!(host.client().call("site/a/writes", "[]").integer(), 0);
    app.send(&post("/", &[0; 3000])).expect(201);
}

#[test]
fn slow_a_handler_can_be_a_task() {
    let (host, _) = site(&[]);
    a_handlers_tasks_leave_nothing_behind(&host);
    a_task_goes_on_after_its_response(&host);
}

fn a_handlers_tasks_leave_nothing_behind(host: &Host) {
    let mut app = Client::new(address(host));
    mount(host, &["/ site/a slow"]);
    let tasks = || {
        host.client().fetch("/v1/tasks/site/a").value()["tasks"]
            .as_array()
            .unwrap()
            .len()
    };
    app.fetch("/").expect(200);
    wait::until_equal("the response is dropped", 0, tasks);
    assert_eq!(app.fetch("/?trap").problem(500, "trap")["committed"], "yes");
    wait::until_equal("the paused task is gone", 0, tasks);

    let mut leaving = Client::new(address(host));
    leaving.write(&Request::new("GET", "/")).unwrap();
    leaving.close();
    wait::until_equal("the task ends", 2, || {
        host.client().call("site/a/writes", "[]").integer()
    });
    wait::until_equal("nobody's response is dropped", 0, tasks);
}

fn a_task_goes_on_after_its_response(host: &Host) {
    let mut app = Client::new(address(host));
    mount(host, &["/slow/{key} site/{key} slow", "/store/{key} site/{key} store"]);
    for size in [10, 600_000] {
        let body = vec![b'x'; size];
        let reply = app.send(&Request::new("POST", format!("/slow/{size}?early")).body(body.clone()));
        assert!(reply.expect(200).body == body, "{size}");
        assert_eq!(reply.header("content-length"), (size == 10).then_some("10"));
        app = Client::new(address(host));
        app.fetch(&format!("/store/{size}")).expect(201);
        wait::until_equal("the work is done", 2, || {
            host.client().call(&format!("site/{size}/writes"), "[]").integer()
        });
        wait::until_equal("the task is dropped", json!([]), || {
            host.client().fetch(&format!("/v1/tasks/site/{size}")).value()["tasks"].take()
        });
    }
}

#[test]
fn slow_the_largest_request_comes_back_from_a_handler_and_from_a_task() {
    for (flags, size) in [(&[][..], 6 << 20), (&["--http-body-limit", "12MiB"], 9 << 20)] {
        let (host, mut app) = site(flags);
        mount(&host, &["/slow site/a slow", "/store site/b store"]);
        let body = vec![b'x'; size];
        for (path, status) in [("/store", 201), ("/slow", 200)] {
            let reply = app.send(&Request::new("POST", path).body(body.clone()));
            assert!(reply.expect(status).body == body, "{path}: {} bytes", reply.body.len());
        }
    }
}

#[test]
fn a_handler_sees_the_client_and_no_made_up_headers() {
    let request = Request::new("GET", "/show/a%20b?q=1")
        .header("host", "Shop.example:8443")
        .header("cookie", "a=1")
        .header("cookie", "b=2")
        .header("x-forwarded-for", "192.0.2.9, 192.0.2.1")
        .header("x-forwarded-proto", "https")
        .header("x-real-ip", "192.0.2.9");
    for (flags, scheme, client) in [
        (&[][..], "http", "127.0.0.1"),
        (&["--app-proxy", "127.0.0.0/8"], "https", "192.0.2.1"),
    ] {
        let (host, mut app) = site(flags);
        mount(&host, &["/show site/any show"]);
        app.send(&request).problem(403, "forbidden");
        mount(&host, &["shop.example/show site/shop show"]);
        let seen = app.send(&request).value();
        assert_eq!(
            (&seen["key"], &seen["caller"]),
            (&json!("shop"), &json!({"kind": "anonymous"}))
        );
        assert_eq!(seen["url"], format!("{scheme}://shop.example:8443/show/a%20b?q=1"));
        assert!(has_header(&seen, "cookie: a=1; b=2") && has_header(&seen, &format!("x-forwarded-for: {client}")));
        assert!(!seen.to_string().contains("192.0.2.9"), "{seen}");
        for outside in ["/show/../admin", "/show/%2e%2E/admin", "/shows"] {
            app.fetch(outside).problem(404, "not_found");
        }
    }
}

#[test]
fn the_application_has_users_and_never_service_rights() {
    let (keys, files) = (Keys::generate(), tempfile::tempdir().unwrap());
    let (public_key, tokens) = (keys.path("public.pem"), keys.path("tokens"));
    std::fs::write(&tokens, format!("backend {SERVICE_TOKEN} admin\n")).unwrap();
    std::fs::write(files.path().join("page.html"), "a page").unwrap();
    let others = [
        "--token-file",
        &tokens,
        "--static",
        files.path().to_str().unwrap(),
        "--allow-origin",
        "https://a.example",
    ];
    let (host, mut app) = site(&[&user_flags("--users-public-key", &public_key)[..], &others].concat());
    mount(&host, &["/ site/a show", "/door site-door"]);
    let (ann, expired) = (
        keys.token(json!({"sub": "ann"})),
        keys.token(json!({"sub": "ann", "exp": 1})),
    );

    assert_eq!(app.fetch("/page.html").text(), "a page");
    assert_eq!(app.send(&bearer("GET", "/", &ann)).value()["caller"]["subject"], "ann");
    for (token, is_passed) in [(SERVICE_TOKEN, false), (&expired, true), ("its-own", true)] {
        let seen = app.send(&bearer("GET", "/v1/cluster", token)).value();
        assert_eq!(seen["caller"]["kind"], "anonymous");
        assert_eq!(has_header(&seen, "authorization"), is_passed, "{seen}");
    }

    let own = app.send(&bearer("GET", "/door/own?ann", &ann));
    assert_eq!((own.text().as_str(), cookies(&own)), ("ann", vec!["door=1"]));
    app.send(&bearer("GET", "/door/own?bob", &ann))
        .problem(403, "forbidden");
    let anonymous = app.fetch("/door/own?ann");
    anonymous.problem(401, "unauthenticated");
    assert_eq!(
        (anonymous.header("granary-owner-socket"), cookies(&anonymous)),
        (None, vec!["door=1"])
    );
    assert!(
        app.send(&bearer("GET", "/door/own?ann", &expired))
            .text()
            .contains("has expired")
    );
    let preflight = Request::new("OPTIONS", "/door/own?ann").header("origin", "https://a.example");
    let allowed = app.send(&preflight.header("access-control-request-method", "GET"));
    assert_eq!(
        allowed.expect(204).header("access-control-allow-origin"),
        Some("https://a.example")
    );
    app.fetch("/door/again").problem(508, "chain_too_deep");

    let writes = "/v1/grains/site/ann/writes";
    assert_eq!(app.send(&bearer("GET", writes, &ann)).integer(), 0);
    app.send(&bearer("GET", writes, SERVICE_TOKEN))
        .problem(401, "unauthenticated");
    let made_up = json!([{"method": "GET", "url": "http://a.example/", "headers": [], "body": ""}]);
    let direct = bearer("POST", "/v1/grains/site/ann/own", &ann).body(made_up.to_string());
    app.send(&direct).problem(403, "forbidden");
    let mut socket = Socket::try_open(address(&host), &[]).unwrap();
    socket.send(&json!({"op": "auth", "id": 1, "token": SERVICE_TOKEN}));
    assert_eq!(socket.closed().0, "unauthenticated");
}

#[test]
fn a_page_from_a_handler_cannot_use_an_api_that_needs_no_token() {
    let (host, mut app) = site(&["--allow-origin", "http://127.0.0.1:*"]);
    let origin = format!("http://{}", address(&host));
    let call = Request::new("POST", "/v1/grains/site/a/writes");
    host.client().send(&call).expect(200);
    let call = call.header("origin", &origin);
    host.client().send(&call).problem(403, "forbidden");
    // Listing an origin would not help, so the refusal must not advise it.
    let unlisted = Request::new("POST", "/v1/grains/site/a/writes").header("origin", "https://app.example");
    let problem = host.client().send(&unlisted).problem(403, "forbidden").to_string();
    assert!(problem.contains("--app-listen"), "{problem}");
    app.send(&call).problem(401, "unauthenticated");
    assert_eq!(
        Socket::try_open(host.address(), &[("origin", &origin)]).unwrap_err(),
        403
    );
    let mut socket = Socket::try_open(address(&host), &[("origin", &origin)]).unwrap();
    socket.request("call", 1, "site/a/writes", json!({}));
    assert_eq!(socket.closed().0, "unauthenticated");
}

#[test]
fn slow_anonymous_requests_are_limited_by_address() {
    let (host, mut app) = site(&["--app-rate", "1", "--app-proxy", "127.0.0.1"]);
    mount(&host, &["/ site/a show"]);
    let from = |address: &str| Request::new("GET", "/").header("x-forwarded-for", address);
    // All at once, because the first requests beyond the limit wait for their turn.
    let listener = address(&host);
    let refused = std::thread::scope(|scope| {
        let send = |client| scope.spawn(move || Client::new(listener).send(&from(&format!("2001:db8::{client}"))));
        let replies = Vec::from_iter((0..60).map(send))
            .into_iter()
            .map(|it| it.join().unwrap());
        replies.into_iter().find(|reply| reply.status != 200)
    });
    refused.expect("one network has one limit").problem(429, "quota");
    app.send(&from("2001:db8:1::1")).expect(200);
}

#[test]
fn a_planned_restart_keeps_the_listener_and_gives_no_connection_to_the_api() {
    let (host, mut app) = site(&[]);
    mount(&host, &["/files site/a store"]);
    let before = address(&host);
    app.fetch("/v1/cluster").problem(404, "not_found");
    host.restart();
    assert_eq!(address(&host), before);
    if let Ok(reply) = app.try_send(&Request::new("GET", "/v1/cluster")) {
        reply.problem(404, "not_found");
    }
    Client::new(before).fetch("/files").expect(201);
}
