//! Visitors, and the tokens that an application issues.

use granary_tests::mounts::APP;
use granary_tests::portal::{Peer, app};
use granary_tests::secrets::Key;
use granary_tests::{Host, Reply, Request, cli};

use super::{RATES, rust_host, start};

pub(super) const SCENARIOS: [fn(&Host); 3] = [visitor_tokens, visitor_cookies, logins];

#[test]
fn smoke_visitors_and_signed_in_users_get_only_what_admits_them() {
    let (host, _key) = rust_host(&RATES);
    SCENARIOS.iter().for_each(|scenario| scenario(&host));
}

fn with<'a>(request: Request<'a>, token: &str) -> Request<'a> {
    request.header("authorization", &format!("Bearer {token}"))
}

fn get(host: &Host, path: &str, token: &str) -> Reply {
    app(host).send(&with(Request::new("GET", path), token))
}

/// A visitor's token and subject.
fn visit(host: &Host, token: &str) -> (String, String) {
    let reply = app(host)
        .send(&with(Request::new("POST", "/v1/visitors"), token))
        .value();
    ["token", "subject"]
        .map(|field| reply[field].as_str().unwrap().to_owned())
        .into()
}

fn cookie(reply: &Reply) -> &str {
    let set = reply.header("set-cookie").unwrap();
    assert!(set.contains("HttpOnly") && set.contains("SameSite=Lax"), "{set}");
    set.split(';').next().unwrap()
}

fn visitor_tokens(host: &Host) {
    let (token, subject) = visit(host, "");
    assert!(subject.starts_with("visitor:") && visit(host, "").1 != subject);
    assert_eq!(visit(host, &token).1, subject);
    assert_eq!(get(host, "/v1/grains/portal/a/visit", &token).value(), *subject);
    assert_eq!(get(host, "/me/a", &token).text(), subject);
    assert_eq!(get(host, "/anybody/a", &token).text(), "anonymous");
    get(host, "/members/a", &token).problem(401, "unauthenticated");
    get(host, "/v1/grains/portal/a/private", &token).problem(403, "forbidden");
    get(host, "/v1/grains/portal/a/log", &token).problem(403, "forbidden");
    // The API needs no token here, and must not take this one for none.
    let inspect = with(Request::new("GET", "/v1/cluster"), &token);
    host.client().send(&inspect).problem(403, "forbidden");
    host.client().send(&Request::new("POST", "/v1/visitors")).expect(404);

    let other = visit(host, "").0;
    let forged = format!(
        "{}.{}",
        token.rsplit_once('.').unwrap().0,
        other.rsplit_once('.').unwrap().1
    );
    get(host, "/me/a", &forged).problem(401, "unauthenticated");
    assert_ne!(visit(host, &forged).1, subject);
}

fn visitor_cookies(host: &Host) {
    let first = app(host).fetch("/me/a");
    let again = Request::new("GET", "/me/a").header("cookie", &format!("a=ü; {}; b", cookie(&first)));
    let second = app(host).send(&again);
    assert_eq!((second.text(), second.header("set-cookie")), (first.text(), None));
    let page = app(host).send(&Request::new("POST", "/v1/visitors").header("cookie", cookie(&first)));
    assert_eq!(page.value()["subject"], first.text());
    // A form on a page with `referrer-policy: no-referrer`.
    let form = Request::new("POST", "/me/a").header("cookie", cookie(&first));
    let form = form.header("origin", "null").header("sec-fetch-site", "same-origin");
    assert_eq!(app(host).send(&form).text(), first.text());
    let foreign = app(host).send(&again.header("origin", "https://other.example"));
    assert_eq!((foreign.status, foreign.header("set-cookie")), (401, None));
    let foreign = Request::new("POST", "/v1/visitors").header("origin", "https://other.example");
    app(host).send(&foreign).problem(403, "forbidden");
}

fn logins(host: &Host) {
    let login = |name: &str| app(host).fetch(&format!("/login/a?name={name}"));
    cli::granary(host, &["config", "set", "portal", "issues-user-tokens", "false"]).ok();
    assert!(
        !login("ann")
            .problem(403, "forbidden")
            .to_string()
            .contains("granary config")
    );
    host.has_logged("granary config set portal issues-user-tokens true");
    cli::granary(host, &["config", "set", "portal", "issues-user-tokens", "true"]).ok();
    assert_ne!(login("visitor:1").status, 200);
    let signed_in = login("ann");
    let (token, cookie) = (signed_in.expect(200).text(), cookie(&signed_in));
    assert_eq!(get(host, "/v1/grains/portal/a/private", &token).value(), "ann");
    for path in ["/me/a", "/members/a", "/anybody/a"] {
        let request = Request::new("GET", path).header("cookie", cookie);
        assert_eq!(
            [get(host, path, &token).text(), app(host).send(&request).text()],
            ["ann", "ann"]
        );
    }
    let call = Request::new("GET", "/v1/grains/portal/a/private").header("cookie", cookie);
    app(host).send(&call).problem(401, "unauthenticated");

    let who = |query: &str, headers: &[(&'static str, &str)]| {
        let mut peer = Peer::try_open(host, &format!("/private_socket/a{query}"), headers)?;
        peer.text();
        Ok(peer.ask("who"))
    };
    assert_eq!(who("", &[("cookie", cookie)]), Ok("ann".into()));
    assert_eq!(
        who("", &[("cookie", cookie), ("origin", "https://other.example")]),
        Err(401_u16)
    );
    let ticket = app(host)
        .send(&with(Request::new("POST", "/v1/tickets"), &token))
        .value();
    let query = format!("?granary-ticket={}", ticket["ticket"].as_str().unwrap());
    assert_eq!([who(&query, &[]), who(&query, &[])], [Ok("ann".into()), Err(401)]);

    cli::granary(host, &["config", "set", "portal", "issues-user-tokens", "false"]).ok();
    get(host, "/members/a", &token).problem(401, "unauthenticated");
}

#[test]
fn slow_a_visitor_keeps_its_identity_through_a_key_rotation() {
    let (mut host, old) = rust_host(&[]);
    let (new, (token, subject)) = (Key::of("b"), visit(&host, ""));
    let mut restart_with = |flags: &[&str]| {
        host.kill();
        host.set_flags(&[&APP[..], &new.flags(), flags].concat());
        host.start_again();
        get(&host, "/me/a", &token)
    };
    assert_eq!(
        restart_with(&["--previous-secret-key-file", old.flags()[1]]).text(),
        subject
    );
    restart_with(&[]).problem(401, "unauthenticated");
}

#[test]
fn slow_new_identities_do_not_raise_a_visitors_rate_limit() {
    let (host, _key) = rust_host(&["--app-rate", "2"]);
    let tokens = [visit(&host, "").0, visit(&host, "").0];
    let mut client = app(&host);
    let mut calls = tokens
        .iter()
        .cycle()
        .take(1000)
        .map(|token| client.send(&with(Request::new("GET", "/v1/grains/portal/a/visit"), token)));
    let refused = calls.find(|reply| reply.status != 200).unwrap();
    assert!(refused.problem(429, "quota").to_string().contains("this address"));
}

#[test]
fn nobody_becomes_a_visitor_unless_a_type_admits_them() {
    let (host, _key) = start(&[]);
    app(&host)
        .send(&Request::new("POST", "/v1/visitors"))
        .problem(404, "not_found");
    let keyless = Host::start_with(&APP);
    keyless.deploy("portal");
    let refused = app(&keyless).send(&Request::new("POST", "/v1/visitors"));
    assert!(!refused.problem(500, "internal").to_string().contains("--"));
    keyless.has_logged("--secret-key-file");
}
