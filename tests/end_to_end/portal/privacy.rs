//! What caches, disks and strangers get to see, and what one client's mistakes cost the others.

use granary_tests::mounts::mount;
use granary_tests::portal::{app, deliver, login, read, until_logged, webhook};
use granary_tests::secrets::{self, SECRET};
use granary_tests::web_server::WebServer;
use granary_tests::{Host, Request, built, cli};
use serde_json::json;
use tempfile::NamedTempFile;

use super::{RATES, rust_host};

pub(super) const SCENARIOS: [fn(&Host); 4] = [private_responses, bodies, secret_in_a_query, undecoded_webhook_secret];
const FORM: &str = "application/x-www-form-urlencoded";

#[test]
fn nothing_personal_is_cached_or_stored() {
    let (host, _key) = rust_host(&RATES);
    a_stranger_gets_no_advice_and_a_browser_gets_a_page(&host);
    SCENARIOS.iter().for_each(|scenario| scenario(&host));
}

#[test]
fn the_requests_of_a_page_wait_for_the_rate_limit() {
    let (host, _key) = rust_host(&["--app-rate", "10"]);
    let clients = Vec::from_iter((0..40).map(|_| app(&host)));
    std::thread::scope(|scope| {
        for mut client in clients {
            scope.spawn(move || assert_eq!(client.send(&Request::new("GET", "/anybody/a")).status, 200));
        }
    });
}

fn private_responses(host: &Host) {
    cli::granary(host, &["config", "set", "portal", "issues-user-tokens", "true"]).ok();
    let cookie = format!("granary-token={}; other={SECRET}", login(host, "ann"));
    for (path, expected) in [
        ("/login/a?name=ann", "private, no-cache"),
        ("/members/a", "private, no-cache"),
        ("/v1/grains/portal/a/private", "no-store"),
        ("/missing", "no-store"),
    ] {
        let reply = app(host).send(&Request::new("GET", path).header("cookie", &cookie));
        assert_eq!(reply.header("cache-control"), Some(expected), "{path}");
    }
    secrets::assert_not_stored(host);
}

fn bodies(host: &Host) {
    let check = |query: &str, kind: &str, body: &str| {
        let request = Request::new("POST", format!("/check/p{query}")).header("cookie", &format!("a={SECRET}"));
        app(host).send(&request.header("content-type", kind).body(body))
    };
    let (form, json) = (format!("password={SECRET}"), json!({ "password": SECRET }).to_string());
    assert_eq!(
        [
            check("", FORM, &form).status,
            check("?json=1", "application/json", &json).status
        ],
        [200, 200]
    );
    let traps = host.metric("granary_failed_turns_total");
    for _ in 0..10 {
        check("", "application/json", &json).problem(400, "guest_error");
        check("", "multipart/form-data; boundary=b", &form).problem(400, "guest_error");
        let refusal = check("?json=1", FORM, &form).problem(400, "guest_error");
        assert!(!refusal.to_string().contains(SECRET));
    }
    assert_eq!(host.metric("granary_failed_turns_total"), traps);
    assert_eq!(read(host, "p", "log"), json!(["20", "20"]));
    secrets::assert_not_stored(host);
}

pub(super) fn set_secret(host: &Host, name: &str, value: &str, flags: &[&str]) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, value).unwrap();
    let set = ["secret", "set", "portal", name, "--file", file.path().to_str().unwrap()];
    cli::granary(host, &[&set[..], flags].concat()).ok();
}

fn secret_in_a_query(host: &Host) {
    let server = WebServer::start(|request, _| {
        let is_right = request.path == format!("/find?q=1&api%2Fkey={SECRET}")
            && request.headers["authorization"] == format!("Bearer {SECRET}");
        (200, is_right.to_string().into())
    });
    server.allow(host, "portal");
    let look_up = || {
        host.client()
            .call("portal/q/look_up", &json!([server.url("/find?q=1")]).to_string())
    };
    let flags = [
        "--origin",
        server.origin(),
        "--in",
        "query:api/key",
        "--in",
        "header:authorization",
    ];
    set_secret(host, "key", SECRET, &flags[..4]);
    assert!(look_up().text().contains("may not be sent in `header:authorization`"));
    set_secret(host, "key", SECRET, &flags);
    look_up().value();
    until_logged(host, "q", &["200 true"]);
    secrets::assert_not_stored(host);
}

fn undecoded_webhook_secret(host: &Host) {
    // The Base64 of the key that `webhook` signs with.
    set_secret(host, "standard", "whsec_d2hzZWNfdGVzdA==", &["--crypto"]);
    let delivery = webhook("standard", "/standard/undecoded", ("msg_1", 0), &json!({}));
    assert_eq!(deliver(host, &delivery).status, 200);
}

fn a_stranger_gets_no_advice_and_a_browser_gets_a_page(host: &Host) {
    let get = |path| Request::new("GET", path);
    for (request, status, advice) in [
        (get("/login/a?name=ann"), 403, "granary config set"),
        (
            get("/v1/socket").header("origin", "https://other.example"),
            403,
            "--allow-origin",
        ),
    ] {
        let refusal = app(host).send(&request).problem(status, "forbidden").to_string();
        assert!(!refusal.contains(advice), "{refusal}");
        host.has_logged(advice);
    }
    for (path, heading) in [("/members/a", "401 Unauthorized"), ("/missing", "404 Not Found")] {
        let page = app(host).send(&get(path).header("accept", "text/html,*/*;q=0.8"));
        assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
        assert!(page.text().contains(&format!("<h1>{heading}</h1>")), "{}", page.text());
    }
}

#[test]
fn slow_mistakes_with_mounts_are_named() {
    let (host, _key) = rust_host(&[]);
    a_joined_key_never_collides_and_any_other_is_named(&host);
    a_deploy_that_removes_a_handler_names_its_mount(&host);
}

fn a_joined_key_never_collides_and_any_other_is_named(host: &Host) {
    mount(host, &["/joined/{org}/{id} portal/{org/id} check"]);
    let post = |path| {
        app(host).send(
            &Request::new("POST", path)
                .header("content-type", FORM)
                .body("password=a"),
        )
    };
    assert_eq!(post("/joined/acme/plan").status, 200);
    assert_eq!(read(host, "acme%2Fplan", "log"), json!(["1"]));
    post("/joined/acme%2Flabs/plan").problem(400, "bad_key");
    assert!(!cli::granary(host, &["status"]).ok().contains("mount"));

    let mounted = cli::granary(host, &["mount", "/old/{org}/{id}", "portal/{org}-{id}", "check"]);
    assert!(
        mounted.expect(0).stderr.contains("`portal/{org/id}` cannot collide"),
        "{mounted:?}"
    );
    assert_eq!(post("/old/acme/plan").status, 200);
    assert_eq!(read(host, "acme-plan", "log"), json!(["1"]));
    assert!(
        cli::granary(host, &["status"])
            .ok()
            .contains("the mount /old/{org}/{id}")
    );
}

fn a_deploy_that_removes_a_handler_names_its_mount(host: &Host) {
    let counter = built::module("counter");
    let refused = cli::granary(host, &["deploy", counter.to_str().unwrap(), "--type", "portal"]);
    let says = "`stripe` was removed, and is mounted at `/stripe/{key}`";
    assert!(refused.code != 0 && refused.stderr.contains(says), "{}", refused.stderr);
    let unclear = cli::granary(host, &["secret", "set", "portal", "stripe"]);
    assert!(unclear.expect(2).stderr.contains("--crypto"), "{}", unclear.stderr);
}
