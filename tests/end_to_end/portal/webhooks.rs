//! Webhooks, signed by ring, and single-use URLs.

use granary_tests::mounts::address;
use granary_tests::portal::{app, read, release, until_logged, webhook};
use granary_tests::{Host, Request, cli, tasks, wait};
use serde_json::{Value, json};

use super::{RATES, rust_host};

pub(super) const SCENARIOS: [fn(&Host); 4] = [repeats, expiry, overlap, single_use];

#[test]
fn webhooks_and_urls_take_effect_once() {
    let (mut host, _key) = rust_host(&RATES);
    SCENARIOS.iter().for_each(|scenario| scenario(&host));
    survive_a_crash(&mut host);
}

fn repeats(host: &Host) {
    for scheme in ["stripe", "github", "standard"] {
        let hook = |id, age, extra: Value| webhook(scheme, &format!("/{scheme}/{scheme}"), (id, age), &extra);
        let status = |request: Request<'_>| app(host).send(&request).status;
        assert_eq!(status(hook("a", 0, json!({})).body(r#"{"id":"a"}"#)), 401, "{scheme}");
        assert_eq!(
            status(Request::new("POST", format!("/{scheme}/{scheme}")).body("{}")),
            401
        );
        if scheme != "github" {
            assert_eq!(status(hook("a", 3600, json!({}))), 401);
        }
        assert_eq!(status(hook("a", 0, json!({"fail": true}))), 500);
        assert_eq!(read(host, scheme, "log"), json!([]));
        for (id, age) in [("a", 100), ("a", 50), ("b", 0), ("a", 0)] {
            assert_eq!(status(hook(id, age, json!({"attempt": age}))), 200, "{scheme}");
        }
        assert_eq!(read(host, scheme, "log"), json!(["a", "b"]));
    }
}

fn expiry(host: &Host) {
    let hook = webhook("github", "/brief/expiry", ("a", 0), &json!({}));
    wait::until_equal("the ID is forgotten", json!(["a", "a"]), || {
        app(host).send(&hook).expect(200);
        read(host, "expiry", "log")
    });
}

fn overlap(host: &Host) {
    let hook = webhook("stripe", "/patient/overlap", ("a", 0), &json!({}));
    let running = || {
        wait::until("a task has the delivery", || {
            let listed = host.client().fetch("/v1/tasks/portal/overlap?unfinished=true").value();
            Some(format!("portal/overlap/{}", listed["tasks"][0]["id"].as_str()?))
        })
    };
    std::thread::scope(|scope| {
        let killed = scope.spawn(|| app(host).send(&hook).status);
        tasks::control(host, &running(), "kill").expect(200);
        assert_ne!(killed.join().unwrap() / 100, 2);
        let first = scope.spawn(|| app(host).send(&hook).status);
        running();
        app(host).send(&hook).expect(409);
        release(host, "overlap");
        assert_eq!(first.join().unwrap(), 200);
    });
    app(host).send(&hook).expect(200);
    assert_eq!(read(host, "overlap", "log"), json!(["a"]));
}

/// Returns the task, and the path of its URL.
fn approval(host: &Host, key: &str) -> (String, String) {
    let origin = format!("http://{}", address(host));
    let task = tasks::start(
        host,
        &format!("portal/{key}/approve"),
        &json!([format!("{origin}/any?q")]).to_string(),
    );
    let url = read(host, key, "url");
    (task, url.as_str().unwrap().strip_prefix(&origin).unwrap().to_owned())
}

fn single_use(host: &Host) {
    let (task, path) = approval(host, "a%2F..");
    let post = |path: &str, body: &[u8]| app(host).send(&Request::new("POST", path).body(body));
    assert!(app(host).fetch(&path).expect(200).text().contains("<form method=post>"));
    assert!(
        !tasks::view(host, &task)
            .to_string()
            .contains(&path["/v1/resume/".len()..])
    );
    let other = if path.starts_with("/v1/resume/A") { "B" } else { "A" };
    for wrong in [
        &format!("/v1/resume/{other}{}", &path["/v1/resume/A".len()..]),
        "/v1/resume/",
        "/v1/resume/%ff",
    ] {
        post(wrong, b"no").problem(404, "not_found");
    }
    host.client().send(&Request::new("POST", &*path)).expect(404);
    post(&path, &vec![b'x'; 600_000]).problem(413, "too_large");
    // The task does not await it yet.
    post(&path, "jä".as_bytes()).expect(200);
    post(&path, b"no").problem(404, "not_found");
    release(host, "a%2F..");
    assert_eq!(tasks::result(host, &task).value(), "jä");
    post(&path, b"no").problem(404, "not_found");
}

pub(super) fn survive_a_crash(host: &mut Host) {
    let hook = |age| webhook("stripe", "/stripe/survivor", ("a", age), &json!({}));
    app(host).send(&hook(60)).expect(200);
    let (task, path) = approval(host, "waiting");
    release(host, "waiting");
    host.kill();
    host.start_again();
    app(host).send(&hook(30)).expect(200);
    until_logged(host, "survivor", &["a"]);
    app(host).send(&Request::new("POST", path).body("later")).expect(200);
    assert_eq!(tasks::result(host, &task).value(), "later");

    host.client()
        .send(&Request::new("DELETE", "/v1/grains/portal/survivor"));
    app(host).send(&hook(0)).expect(200);
    assert_eq!(
        read(host, "survivor", "log"),
        json!([]),
        "an ID outlasts its grain's deletion"
    );
    cli::granary(host, &["secret", "rm", "portal", "stripe"]).ok();
    assert_eq!(app(host).send(&hook(0)).status / 100, 5, "the sender has to try again");
}
