//! Outgoing HTTP against a mock server, and configuration.

use granary_sdk::effects::{EffectError, FetchError, Request, Response};
use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::testing::{Fail, Host, TaskHandle};

use super::grains::SECOND;

#[derive(Default, Serialize, Deserialize)]
pub struct Crawler;

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, GrainError)]
pub enum CrawlError {
    NotConfigured,
    #[from]
    Call(CallError),
    #[from]
    Wait(WaitError),
}

#[grain]
impl Crawler {
    #[task]
    pub async fn get(task: Task<Self>, path: String, timeout_s: u32) -> Result<String, CrawlError> {
        let url = task.config("site").ok_or(CrawlError::NotConfigured)? + &path;
        let request = Request::get(url).timeout(timeout_s * SECOND);
        Ok(task.fetch(request.bearer_secret("token")).await?.text().into_owned())
    }

    pub fn delete(&mut self, ctx: &Context) -> Result<(), EffectError> {
        ctx.delete_self()
    }
}

fn crawler() -> Host {
    let host = Host::new().with::<Crawler>();
    host.set_config::<Crawler>("site", "https://site.example");
    host
}

fn get<'h>(host: &'h Host, path: &str, timeout_s: u32) -> TaskHandle<'h, String, CrawlError> {
    let call = host.prepare::<Crawler>("a").get(path.into(), timeout_s);
    host.start(call).unwrap()
}

fn code(task: &TaskHandle<'_, String, CrawlError>) -> String {
    task.result().unwrap().unwrap_err().code().to_owned()
}

#[test]
fn each_task_gets_the_result_of_its_request() {
    let host = crawler();
    let [up, down] = ["/up", "/down"].map(|path| get(&host, path, 30));
    let answered = host.respond(|request| {
        assert_eq!(request.headers[0].secret.as_deref(), Some("token"));
        match request.url.as_str() {
            "https://site.example/up" => Ok(Response::new(200, "hello")),
            _ => Err(FetchError::new("connect_failed", "refused")),
        }
    });
    assert_eq!(answered, 2);
    assert_eq!(up.result(), Some(Ok("hello".into())));
    assert_eq!(code(&down), "connect_failed");
}

#[test]
fn an_unanswered_request_times_out() {
    let host = crawler();
    let slow = get(&host, "/slow", 60);
    host.advance(59 * SECOND);
    assert_eq!(slow.result(), None);
    host.advance(SECOND);
    assert_eq!(code(&slow), "timeout");
}

#[test]
fn a_request_ends_with_a_trap_a_cancellation_or_its_grain() {
    let host = crawler();
    let none_is_sent = || assert_eq!(host.respond(|request| panic!("{} was sent", request.url)), 0);
    host.fail_next::<Crawler>("a", Fail::Trap);
    let trapped = host.prepare::<Crawler>("a").get("/trapped".into(), 30);
    assert_eq!(host.start(trapped).unwrap_err().code(), "trap");
    none_is_sent();
    get(&host, "/cancelled", 30).cancel();
    none_is_sent();
    get(&host, "/deleted", 30);
    host.grain::<Crawler>("a").delete().unwrap();
    none_is_sent();
}

#[test]
fn a_bad_request_is_refused() {
    let host = Host::new().with::<Crawler>();
    let unconfigured = CallError::Guest(CrawlError::NotConfigured);
    assert_eq!(get(&host, "/", 1).result(), Some(Err(unconfigured)));
    host.set_config::<Crawler>("site", "site.example");
    assert_eq!(code(&get(&host, "/", 1)), "bad_request");
    host.set_config::<Crawler>("site", "https://site.example");
    assert_eq!(code(&get(&host, "/", 301)), "bad_request");
}
