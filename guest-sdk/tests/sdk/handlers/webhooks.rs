//! The three schemes against their published examples, and what is and is not recorded.

use std::time::Duration;

use granary_sdk::effects::EffectError;
use granary_sdk::handlers::{Request, Response, forward};
use granary_sdk::prelude::*;
use granary_sdk::secrets;
use granary_sdk::testing::{Fail, Host};
use granary_sdk::webhooks::Webhook;

const KEY: &str = "whsec_c2VjcmV0";
const EVENT: &str = r#"{"id": "evt", "n": 1}"#;

#[derive(Default, Serialize, Deserialize)]
pub struct Inbox {
    sum: u32,
}

#[derive(Deserialize)]
struct Event {
    n: u32,
}

/// The query names the scheme, and the header `x-sender` the sender.
fn webhook(request: &Request) -> Webhook {
    let webhook = match request.uri().query() {
        Some("github") => Webhook::github("key"),
        Some("standard") => Webhook::standard("key"),
        Some("rotating") => Webhook::stripe("next").or_secret("key"),
        Some("custom") => Webhook::custom("own", |_, request| match request.uri().path() {
            "/forged" => Ok(None),
            "/full" => Err(EffectError {
                code: "quota".into(),
                message: "no room".into(),
            }),
            path => Ok(Some(path[1..].to_owned())),
        }),
        _ => Webhook::stripe("key"),
    };
    let sender = request.headers().get("x-sender");
    webhook.sender(sender.map_or("", |name| name.to_str().unwrap()))
}

#[grain]
impl Inbox {
    #[http]
    pub fn receive(&mut self, ctx: &Context, request: Request) -> Result<Response, EffectError> {
        webhook(&request).receive(ctx, &request, |delivery| {
            self.sum += delivery.json::<Event>()?.n;
            Ok(Response::builder().status(202).body("thanks").unwrap())
        })
    }

    #[http]
    #[read]
    pub fn verify(&self, ctx: &Context, request: Request) -> Response {
        let verified = webhook(&request).verify(ctx, &request);
        verified.map_or_else(Response::from, |delivery| Response::new(delivery.id.into()))
    }

    #[read]
    pub fn sign(&self, ctx: &Context, text: String) -> Result<Vec<u8>, EffectError> {
        secrets::sign(ctx, "key", text)
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Inbox2 {
    sum: u32,
}

#[grain(name = "inbox")]
impl Inbox2 {
    #[http]
    pub fn receive(&mut self, ctx: &Context, request: Request) -> Response {
        Webhook::stripe("key").receive(ctx, &request, |_| self.sum += 100)
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Door;

#[grain(stateless)]
impl Door {
    #[http]
    pub fn route(&self, ctx: &Context, request: Request) -> Response {
        match Webhook::stripe("key").verify(ctx, &request) {
            Ok(delivery) => forward::<Inbox>(delivery.id, "receive"),
            Err(rejection) => rejection.into(),
        }
    }
}

fn host() -> Host {
    let host = Host::new().with::<Inbox>();
    host.set_secret::<Inbox>("key", KEY);
    host
}

fn send(host: &Host, (handler, url): (&str, &str), mut request: Request) -> Response {
    *request.uri_mut() = url.parse().unwrap();
    host.request::<Inbox>("i", handler, request).unwrap()
}

fn receive(host: &Host, url: &str, request: Request) -> u16 {
    send(host, ("receive", url), request).status().as_u16()
}

fn verify(host: &Host, url: &str, request: Request) -> u16 {
    send(host, ("verify", url), request).status().as_u16()
}

fn post(headers: &[(&str, &str)], body: &str) -> Request {
    let request = Request::post("/");
    let request = headers
        .iter()
        .fold(request, |it, (name, value)| it.header(*name, *value));
    request.body(body.into()).unwrap()
}

fn edit(mut request: Request, name: &'static str, change: impl FnOnce(&str) -> String) -> Request {
    let value = change(request.headers()[name].to_str().unwrap());
    request.headers_mut().insert(name, value.parse().unwrap());
    request
}

#[test]
fn a_signature_is_that_of_rfc_4231() {
    let host = Host::new().with::<Inbox>();
    let sign = || host.grain::<Inbox>("i").sign("what do ya want for nothing?".into());
    assert_eq!(sign().unwrap_err().code(), "unknown_secret");
    host.set_secret::<Inbox>("key", "Jefe");
    let hex: String = sign().unwrap().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843");
}

#[test]
fn the_example_of_github_verifies() {
    let host = host();
    host.set_secret::<Inbox>("key", "It's a Secret to Everybody");
    let signature = "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
    let headers = [("x-hub-signature-256", signature), ("x-github-delivery", "1")];
    assert_eq!(verify(&host, "/?github", post(&headers, "Hello, World!")), 200);
    assert_eq!(verify(&host, "/?github", post(&headers, "Hello, World?")), 401);
    assert_eq!(verify(&host, "/?github", post(&headers[..1], "Hello, World!")), 400);
    assert_eq!(verify(&host, "/?github", post(&headers[1..], "Hello, World!")), 401);
}

/// The example's timestamp is before the start of the test clock. So the test reproduces the published signature, and
/// then signs the same data with the current time.
#[test]
fn the_example_of_standard_webhooks_verifies_under_both_sets_of_headers() {
    let (host, key) = (host(), "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw");
    host.set_base64_secret::<Inbox>("key", key);
    let (id, body) = ("msg_p5jXN8AQM9LWM0D4loKWxJek", r#"{"test": 2432232314}"#);
    let sign = |timestamp| {
        let signature = host.grain::<Inbox>("i").sign(format!("{id}.{timestamp}.{body}"));
        let json = serde_json::to_string(&Bytes(signature.unwrap())).unwrap();
        format!("v1,{}", json.trim_matches('"'))
    };
    let (published, current) = (sign("1614265330"), sign("1767225600"));
    assert_eq!(published, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    assert_eq!(
        host.standard_webhook(key, id, body).headers()["webhook-signature"],
        current
    );
    for prefix in ["webhook", "svix"] {
        let names = ["id", "timestamp", "signature"].map(|name| format!("{prefix}-{name}"));
        let status = |id, timestamp, signatures: &str| {
            let headers = [(&*names[0], id), (&*names[1], timestamp), (&*names[2], signatures)];
            verify(&host, "/?standard", post(&headers, body))
        };
        assert_eq!(
            status(id, "1767225600", &format!("v1a,AAAA {published} {current}")),
            200
        );
        assert_eq!(status(id, "1767225600", &current.replace("v1,", "v2,")), 401);
        assert_eq!(status("msg_other", "1767225600", &current), 401);
        assert_eq!(status(id, "1614265330", &published), 401);
    }
}

#[test]
fn stripe_accepts_any_of_a_few_signatures_of_version_1() {
    let host = host();
    // The signature is from Python's `hmac`, over `1767225600.` and the event.
    let header = "t=1767225600,v1=c73120b5e506e691d414cbd0d38bfea5b3270f50e6ad7ad529df9867c5349e23";
    assert_eq!(host.stripe_webhook(KEY, EVENT).headers()["stripe-signature"], header);
    let status = |header: &str| verify(&host, "/", post(&[("stripe-signature", header)], EVENT));
    let after_wrong = |count| header.replace(',', &format!(",{}", format!("v1={},", "0".repeat(64)).repeat(count)));
    assert_eq!([status(header), status(&after_wrong(7))], [200; 2]);
    for wrong in [
        after_wrong(8),
        header.replace("v1=", "v0="),
        header.replace("600,", "601,"),
        header.replace("t=1767225600,", ""),
        header[..header.len() - 1].to_owned(),
    ] {
        assert_eq!(status(&wrong), 401, "{wrong}");
    }
}

#[test]
fn a_timestamp_may_be_five_minutes_off_in_either_direction() {
    let (host, sender) = (host(), Host::new());
    host.advance(Duration::from_secs(301));
    for (pause_seconds, status) in [(0, 401), (1, 200), (600, 200), (1, 401)] {
        sender.advance(Duration::from_secs(pause_seconds));
        assert_eq!(verify(&host, "/", sender.stripe_webhook(KEY, EVENT)), status);
    }
}

#[test]
fn a_request_that_is_rejected_runs_no_code() {
    let host = host();
    let mut get = host.stripe_webhook(KEY, EVENT);
    *get.method_mut() = "GET".parse().unwrap();
    let response = send(&host, ("receive", "/"), get);
    assert_eq!(response.status(), 405);
    assert_eq!(response.headers()["allow"], "POST");
    let garbled = |header: &str| header.replace("t=", "t=x");
    let mut large = host.stripe_webhook(KEY, EVENT);
    large.body_mut().resize((4 << 20) + 1, b' ');
    for (url, request, status) in [
        ("/", post(&[], EVENT), 401),
        ("/", host.stripe_webhook("another key", EVENT), 401),
        (
            "/",
            edit(host.stripe_webhook(KEY, EVENT), "stripe-signature", garbled),
            401,
        ),
        ("/", host.stripe_webhook(KEY, r#"{"n": 1}"#), 400),
        ("/", large, 413),
        ("/?github", host.github_webhook(KEY, &"x".repeat(257), EVENT), 400),
        (
            "/?standard",
            host.standard_webhook("whsec_b3RoZXI=", "another key", EVENT),
            401,
        ),
        ("/forged?custom", post(&[], EVENT), 401),
        ("/full?custom", post(&[], EVENT), 503),
    ] {
        assert_eq!(receive(&host, url, request), status, "{url}");
    }
    assert_eq!(host.state("i", |inbox: &Inbox| inbox.sum), Some(0));
}

#[test]
fn a_key_of_standard_webhooks_may_be_set_as_its_text() {
    let host = host();
    assert_eq!(
        receive(&host, "/?standard", host.standard_webhook(KEY, "id", EVENT)),
        202
    );
}

#[test]
fn only_a_committed_success_is_recorded_and_an_upgrade_keeps_it() {
    let host = host();
    let deliver = |body: &str| host.request::<Inbox>("i", "receive", host.stripe_webhook(KEY, body));
    assert_eq!(deliver(r#"{"id": "evt"}"#).unwrap_err().code(), "bad_arguments");
    host.fail_next::<Inbox>("i", Fail::Trap);
    assert_eq!(deliver(EVENT).unwrap_err().code(), "trap");
    assert_eq!(deliver(EVENT).unwrap().status(), 202);
    assert!(host.upgrade::<Inbox2>().is_empty());
    assert_eq!(deliver(EVENT).unwrap().status(), 200);
    assert_eq!(host.state("i", |inbox: &Inbox2| inbox.sum), Some(1));
}

#[test]
fn a_rotation_remembers_deliveries_and_blames_no_sender_for_a_missing_secret() {
    let host = host();
    let deliver = |key| receive(&host, "/?rotating", host.stripe_webhook(key, EVENT));
    assert_eq!([deliver("new"), deliver(KEY)], [500, 202]);
    host.set_secret::<Inbox>("next", "new");
    assert_eq!([deliver("new"), deliver(KEY), deliver("other")], [200, 200, 401]);
}

#[test]
fn senders_do_not_share_ids_whatever_their_names() {
    let host = host();
    let deliver = |(sender, id)| receive(&host, &format!("/{id}?custom"), post(&[("x-sender", sender)], EVENT));
    let deliveries = [("a", "b:c"), ("a:b", "c"), ("a%3Ab", "c"), ("", "c")];
    assert_eq!(deliveries.map(deliver), [202; 4]);
    assert_eq!(deliveries.map(deliver), [200; 4]);
}

#[test]
fn github_may_send_a_form() {
    let host = host();
    let form = host.github_webhook(KEY, "1", "payload=%7B%22n%22%3A+5%7D");
    assert_eq!(receive(&host, "/?github", form), 202);
    assert_eq!(host.state("i", |inbox: &Inbox| inbox.sum), Some(5));
}

#[test]
fn a_front_door_verifies_before_it_picks_a_grain() {
    let host = host().with::<Door>();
    host.set_secret::<Door>("key", KEY);
    let route = |key| host.request::<Door>("any", "route", host.stripe_webhook(key, EVENT));
    assert_eq!(route("forged").unwrap().status(), 401);
    assert_eq!(host.state("evt", |inbox: &Inbox| inbox.sum), None);
    assert_eq!(route(KEY).unwrap().status(), 202);
}

#[test]
#[should_panic(expected = "left: 500")]
fn a_forgotten_secret_is_a_server_error() {
    let host = Host::new().with::<Inbox>();
    assert_eq!(receive(&host, "/", host.stripe_webhook(KEY, EVENT)), 202);
}

#[test]
fn the_output_of_a_failed_test_names_the_forgotten_secret() {
    let mut test = std::process::Command::new(std::env::current_exe().unwrap());
    let output = test
        .args(["a_forgotten_secret_is_a_server_error", "--nocapture"])
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        printed.contains("the secret `key` of `inbox` is not set: call `host.set_secret`"),
        "{printed}"
    );
}
