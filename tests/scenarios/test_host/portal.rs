//! WebSockets, webhooks, streamed responses, single-use URLs and visitors.

#![allow(unreachable_pub, reason = "the methods of a test grain must be `pub`")]

use std::time::Duration;

use granary_sdk::access::{Token, User};
use granary_sdk::handlers::{Request, Response};
use granary_sdk::prelude::*;
use granary_sdk::sockets::Message;
use granary_sdk::testing::{ConnectError, DeliveryOutcome, Fail, Host, SocketClient, Waiting, take_logs};
use portal::Portal;

const KEY: &str = "whsec_c2VjcmV0";

#[derive(Default, Serialize, Deserialize)]
pub struct Counter(i64);

#[grain]
impl Counter {
    pub fn add(&mut self, n: i64) -> i64 {
        self.0 += n;
        self.0
    }
}

fn host() -> Host {
    let host = Host::new().with::<Portal>().with::<Counter>();
    host.set_secret::<Portal>("stripe", KEY);
    host.set_secret::<Portal>("github", KEY);
    host.set_base64_secret::<Portal>("standard", KEY);
    host
}

fn get(url: &str) -> Request<&'static str> {
    Request::get(url).body("").unwrap()
}

fn join<'h>(host: &'h Host, name: &str) -> SocketClient<'h> {
    let client = host.connect::<Portal>("p", "socket", get(&format!("/?name={name}")));
    let client = client.unwrap();
    assert_eq!(client.receive(), Some(format!("hello {name}").into()));
    client
}

fn ask(client: &SocketClient<'_>, text: &str) -> Vec<Message> {
    client.send(text);
    client.receive_all()
}

fn log(host: &Host) -> Vec<String> {
    host.grain::<Portal>("p").log().unwrap()
}

fn status(host: &Host, handler: &str, request: Request) -> u16 {
    host.request::<Portal>("p", handler, request).unwrap().status().as_u16()
}

fn text(response: Result<Response, CallError>) -> String {
    match response {
        Ok(response) => String::from_utf8(response.into_body()).unwrap(),
        Err(error) => error.code().to_owned(),
    }
}

#[test]
fn a_socket_has_its_own_state_and_reaches_the_others() {
    let host = host();
    let (ann, bob) = (join(&host, "ann"), join(&host, "bob"));
    for (text, answer) in [
        ("a:b", "a:b"),
        ("count", "ann 1"),
        ("count", "ann 2"),
        ("who", "anonymous"),
        ("list", "2"),
        ("add", "1"),
        ("all:x:y", "x:y"),
    ] {
        assert_eq!(ask(&ann, text), [answer.into()], "{text}");
    }
    assert_eq!(ask(&ann, "others:z"), []);
    host.grain::<Portal>("p").announce("news".into()).unwrap();
    assert_eq!(ask(&bob, "count"), ["x:y", "z", "news", "bob 1"].map(Message::from));
    bob.send(vec![0, 255]);
    assert_eq!(bob.receive_all(), [Message::Binary(vec![0, 255])]);
    bob.close(1000, "done");
    assert_eq!(ask(&ann, "list"), ["news", "1"].map(Message::from));
    ann.disconnect();
    assert_eq!(log(&host), ["bob 1000 done", "ann 1006 "]);
}

#[test]
fn a_message_that_fails_closes_only_its_socket() {
    let host = host();
    let bystander = join(&host, "bystander");
    host.fail_next::<Counter>("p", Fail::Trap);
    for (text, code, reason, messages) in [
        ("trap", 1011, "trap", 0),
        ("error", 1011, "no thanks", 0),
        ("close", 4000, "bye", 1),
        ("add", 1011, "trap", 1),
    ] {
        let client = join(&host, text);
        client.send(text);
        assert_eq!(ask(&client, "too late"), []);
        let close = client.close_status().unwrap();
        assert_eq!((close.code, close.reason.as_str()), (code, reason));
        assert_eq!(log(&host).pop().unwrap(), format!("{text} {code} {reason}"));
        assert_eq!(host.grain::<Portal>("p").messages(), Ok(messages));
    }
    assert_eq!(bystander.close_status(), None);
    bystander.send(vec![0; (2 << 20) + 1]);
    assert_eq!(bystander.close_status().unwrap().code, 1009);
}

#[test]
fn a_socket_goes_although_its_hook_traps_or_its_grain_is_deleted() {
    let host = host();
    let (stubborn, ann, bob) = (join(&host, "stubborn"), join(&host, "ann"), join(&host, "bob"));
    stubborn.close(1000, "");
    let outcomes = Vec::from_iter(host.take_failures().into_iter().map(|it| it.outcome));
    assert_eq!(outcomes, [DeliveryOutcome::CloseHookFailed]);
    assert_eq!(ask(&ann, "list"), ["2".into()]);
    ann.send("delete");
    assert_eq!([ann, bob].map(|it| it.close_status().unwrap().code), [1001; 2]);
    assert_eq!(host.state("p", |_: &Portal| ()), None);
}

#[test]
fn a_handshake_selects_a_protocol_and_a_caller_or_is_refused() {
    let host = host();
    let offering = |protocols| Request::get("/").header("sec-websocket-protocol", protocols).body("");
    let connect = |protocols| host.connect::<Portal>("p", "socket", offering(protocols).unwrap());
    assert_eq!(connect("mqtt, chat").unwrap().protocol(), Some("chat"));
    assert_eq!(connect("mqtt").unwrap().protocol(), None);
    assert_eq!(text(host.request::<Portal>("p", "socket", get("/"))), "bad_arguments");

    let refused = host.connect::<Portal>("p", "socket", get("/?name=eve&refuse"));
    assert!(matches!(refused, Err(ConnectError::Refused(response)) if response.status() == 403));
    assert_eq!(log(&host), ["eve 1006 "]);

    let anonymous = host.connect::<Portal>("p", "private_socket", get("/"));
    assert!(matches!(anonymous, Err(ConnectError::Failed(error)) if error.code() == "unauthenticated"));
    let ann = host.connect_as::<Portal>(User::new("ann"), "p", "private_socket", get("/"));
    assert_eq!(ask(&ann.unwrap(), "who"), ["hello ", "ann"].map(Message::from));
}

#[test]
fn a_delivery_takes_effect_once_until_it_is_forgotten() {
    let host = host();
    let deliver = |body: &str| {
        [
            status(&host, "stripe", host.stripe_webhook(KEY, body)),
            status(&host, "github", host.github_webhook(KEY, "1", body)),
            status(&host, "standard", host.standard_webhook(KEY, "1", body)),
            status(&host, "brief", host.github_webhook(KEY, "1", body)),
        ]
    };
    assert_eq!(deliver(r#"{"id": "1", "fail": true}"#), [500; 4]);
    // GitHub's ID is forgotten after 7 days, Stripe's after 31, and that of Standard Webhooks after 90.
    let days = [(7 * 86_400 - 2, 6), (1, 8), (24 * 86_400, 11), (59 * 86_400, 15)];
    for (wait_seconds, logged) in [(0, 4), (0, 4), (1, 5)].into_iter().chain(days) {
        host.advance(Duration::from_secs(wait_seconds));
        assert_eq!(deliver(r#"{"id": "1"}"#), [200; 4]);
        assert_eq!(log(&host), vec!["1"; logged], "after {wait_seconds} s");
    }
}

#[test]
fn a_missing_secret_is_loud_and_no_wrong_signature() {
    let host = Host::new().with::<Portal>();
    assert_eq!(status(&host, "github", host.github_webhook(KEY, "1", "{}")), 500);
    let (level, record) = take_logs().pop().unwrap();
    assert_eq!(level, log::Level::Error);
    assert!(
        record.contains("the secret `github` of `portal` is not set"),
        "{record}"
    );
}

#[test]
fn a_delivery_is_running_until_its_task_has_ended() {
    let host = host();
    let request = || host.stripe_webhook(KEY, r#"{"id": "evt"}"#);
    let start = || host.start_request::<Portal>("p", "patient", request()).unwrap();
    let killed = start();
    assert_eq!(status(&host, "patient", request()), 409);
    assert_eq!(status(&host, "stripe", request()), 409);
    host.tasks::<Portal>("p")[0].kill();
    assert_eq!(text(killed.wait()), "killed");

    let second = start();
    assert!(second.received().is_none());
    host.grain::<Portal>("p").release().unwrap();
    assert_eq!(second.wait().unwrap().status(), 200);
    assert_eq!(status(&host, "patient", request()), 200);
    assert_eq!(log(&host), ["evt"]);
}

#[test]
fn a_download_arrives_in_parts_until_one_side_gives_up() {
    let host = host().crash_at_every_await();
    let download = |query: &str| host.start_request::<Portal>("p", "download", get(query)).unwrap();
    let whole = download("/").wait().unwrap();
    assert_eq!(whole.headers()["content-type"], "text/csv");
    assert_eq!(whole.body(), b"aaaabbbbcccc");
    let large = download("/?parts=2&size=300000").wait().unwrap().into_body();
    assert!(large == [b"a".repeat(300_000), b"b".repeat(300_000)].concat());
    assert_eq!(text(download("/?fail").wait()), "guest_error");

    let abandoned = download("/?wait");
    assert_eq!(abandoned.received().unwrap().body(), b"aaaa");
    abandoned.disconnect();
    host.grain::<Portal>("p").release().unwrap();
    host.settle();
    assert_eq!(log(&host), ["disconnected"]);
}

#[test]
fn a_single_use_url_keeps_a_request_that_comes_before_its_await() {
    let host = host();
    let approve = |origin: &str| host.start(host.prepare::<Portal>("p").approve(origin.into())).unwrap();
    assert_eq!(approve("/path").result().unwrap().unwrap_err().code(), "bad_arguments");
    let task = approve("https://app.example:8443/some/page?x");
    let url = host.grain::<Portal>("p").url().unwrap();
    assert!(url.starts_with("https://app.example:8443/v1/resume/"), "{url}");
    let post = |body| host.resume(Request::post(&url).body(body).unwrap());
    assert_eq!(host.resume(get(&url)).unwrap_err().code(), "read_only_verb");
    post("yes").unwrap();
    assert_eq!(post("no").unwrap_err().code(), "not_found");
    assert_eq!(task.waits(), [Waiting::Signal("release".into())]);
    host.grain::<Portal>("p").release().unwrap();
    assert_eq!(task.result(), Some(Ok("yes".into())));
}

#[test]
fn a_visitor_passes_only_rules_with_visitors() {
    let host = host();
    let as_visitor = |handler| text(host.request_as::<Portal>(User::visitor("7"), "p", handler, get("/")));
    assert_eq!(
        ["me", "members", "anybody"].map(as_visitor),
        ["visitor:7", "unauthenticated", "anonymous"]
    );
    let visitor = host.user(User::visitor("7"));
    assert_eq!(visitor.grain::<Portal>("p").visit().unwrap(), "visitor:7");
    assert_eq!(visitor.grain::<Portal>("p").private().unwrap_err().code(), "forbidden");

    let first = host.request::<Portal>("p", "me", get("/")).unwrap();
    let cookie = first.headers()["set-cookie"].to_str().unwrap().split(';').next();
    let again = Request::get("/").header("cookie", cookie.unwrap()).body("").unwrap();
    let subject = text(Ok(first));
    assert!(subject.starts_with("visitor:"), "{subject}");
    assert_eq!(text(host.request::<Portal>("p", "me", again)), subject);
    assert_ne!(text(host.request::<Portal>("p", "me", get("/"))), subject);
}

#[test]
fn a_login_signs_a_user_in_for_an_hour() {
    let host = host();
    let login = |name| host.request::<Portal>("p", "login", get(&format!("https://app.example/?name={name}")));
    assert_eq!(text(login("ann")), "forbidden");
    host.set_config::<Portal>("issues-user-tokens", "true");
    assert_eq!(text(login("visitor%3A7")), "bad_arguments");

    let response = login("ann").unwrap();
    let (cookie, token) = (response.headers()["set-cookie"].clone(), text(Ok(response)));
    let attributes = "Path=/; HttpOnly; SameSite=Lax; Max-Age=3600; Secure";
    assert_eq!(cookie, format!("granary-token={token}; {attributes}"));
    assert_eq!(host.user_of(&token).unwrap().claim("role"), Some("member"));
    let headers = [
        ("cookie", format!("theme=dark; granary-token={token}")),
        ("authorization", format!("Bearer {token}")),
    ];
    let members = || {
        let requests = headers
            .each_ref()
            .map(|(name, value)| Request::get("/").header(*name, value));
        requests.map(|request| text(host.request::<Portal>("p", "members", request.body("").unwrap())))
    };
    assert_eq!(members(), ["ann"; 2]);
    host.advance(Token::DEFAULT_LIFETIME);
    assert_eq!(members(), ["unauthenticated"; 2]);
}
