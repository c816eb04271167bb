//! Outgoing HTTP against a fake server, and configuration.

use std::time::Duration;

use granary_sdk::effects::{EffectError, FetchError, FetchResult, Request, RequestId, Response};
use granary_sdk::prelude::*;
use granary_sdk::testing::{Fail, Host};

#[derive(Default, Serialize, Deserialize)]
pub struct Crawler {
    results: Vec<(String, String)>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum CrawlError {
    NotConfigured,
    #[from]
    Call(CallError),
    #[from]
    Effect(EffectError),
}

#[grain]
impl Crawler {
    pub fn get(&mut self, ctx: &Context, path: String, timeout_s: u64) -> Result<RequestId, CrawlError> {
        let url = ctx.config("site").ok_or(CrawlError::NotConfigured)? + &path;
        let request = Request::get(url).timeout(Duration::from_secs(timeout_s));
        Ok(ctx.fetch::<Self>(request.bearer_secret("token")).got(path)?)
    }

    pub fn cancel(&mut self, ctx: &Context, id: RequestId) -> Result<bool, EffectError> {
        ctx.cancel_fetch(id)
    }

    pub fn delete(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.delete_self()
    }

    #[callback]
    pub fn got(&mut self, path: String, result: FetchResult) {
        let text = result.map_or_else(|error| error.code, |response| response.text().into_owned());
        self.results.push((path, text));
    }
}

fn crawler() -> Host {
    let host = Host::new().with::<Crawler>();
    host.set_config::<Crawler>("site", "https://site.example");
    host
}

fn results(host: &Host) -> Vec<String> {
    let lines = |crawler: &Crawler| {
        crawler
            .results
            .iter()
            .map(|(path, text)| format!("{path} {text}"))
            .collect()
    };
    host.state("a", lines).unwrap_or_default()
}

#[test]
fn each_callback_gets_its_arguments_and_its_result_once() {
    let host = crawler();
    for path in ["/up", "/down"] {
        host.grain::<Crawler>("a").get(path.into(), 30).unwrap();
    }
    host.fail_next::<Crawler>("a", Fail::Trap);
    let answered = host.respond(|request| {
        assert_eq!(request.headers[0].secret.as_deref(), Some("token"));
        match request.url.as_str() {
            "https://site.example/up" => Ok(Response::new(200, "hello")),
            _ => Err(FetchError::new("connect_failed", "refused")),
        }
    });
    assert_eq!(answered, 2);
    host.advance(Duration::from_secs(60));
    assert_eq!(results(&host), ["/up hello", "/down connect_failed"]);
}

#[test]
fn an_unanswered_request_times_out() {
    let host = crawler();
    host.grain::<Crawler>("a").get("/slow".into(), 60).unwrap();
    host.advance(Duration::from_secs(59));
    assert_eq!(results(&host), [""; 0]);
    host.advance(Duration::from_secs(1));
    assert_eq!(results(&host), ["/slow timeout"]);
}

#[test]
fn a_request_ends_with_a_trap_a_cancellation_or_its_grain() {
    let host = crawler();
    let [a, b] = ["a", "b"].map(|key| host.grain::<Crawler>(key));
    host.fail_next::<Crawler>("a", Fail::Trap);
    a.get("/trapped".into(), 30).unwrap_err();
    let id = a.get("/cancelled".into(), 30).unwrap();
    assert_eq!([a.cancel(id), a.cancel(id)], [Ok(true), Ok(false)]);
    b.get("/deleted".into(), 30).unwrap();
    b.delete().unwrap();
    assert_eq!(host.respond(|request| panic!("{} was sent", request.url)), 0);
}

#[test]
fn a_bad_request_and_a_forged_callback_are_refused() {
    let host = Host::new().with::<Crawler>();
    let crawler = host.grain::<Crawler>("a");
    assert_eq!(
        crawler.get("/".into(), 1),
        Err(CallError::Guest(CrawlError::NotConfigured))
    );
    host.set_config::<Crawler>("site", "site.example");
    assert_eq!(crawler.get("/".into(), 1).unwrap_err().code(), "bad_request");
    host.set_config::<Crawler>("site", "https://site.example");
    assert_eq!(crawler.get("/".into(), 301).unwrap_err().code(), "bad_request");
    let forged = crawler.got("/".into(), Ok(Response::new(200, "")));
    assert_eq!(forged.unwrap_err().code(), "internal_method");
}
