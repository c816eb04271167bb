//! Single-use URLs that are dropped or cancelled, the head of a streamed response, and the ends of responses.

use std::time::Duration;

use granary_sdk::handlers::{self, Request, Response};
use granary_sdk::prelude::*;
use granary_sdk::tasks::{Task, WaitError};
use granary_sdk::testing::Host;

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Default, Serialize, Deserialize)]
pub struct Job {
    url: String,
    is_ready: bool,
}

#[grain]
impl Job {
    /// Gives the URL an hour, and then waits for another.
    #[task]
    pub async fn expire(task: Task<Self>) -> Result<(), WaitError> {
        let callback = task.url("https://app.example")?;
        task.with(|job| job.url = callback.url().to_owned());
        assert!(task.timeout(HOUR, callback).await.unwrap_err().is_timeout());
        task.sleep(HOUR).await
    }

    /// Has a URL while a cancellation arrives in a shielded wait. Returns which of the next two waits fail.
    #[task]
    pub async fn hesitate(task: Task<Self>, awaits_url: bool) -> Result<[bool; 2], WaitError> {
        let callback = task.url("https://app.example")?;
        task.shield(task.until(|job| job.is_ready)).await?;
        let first = match awaits_url {
            true => callback.await.is_err(),
            false => task.sleep(Duration::ZERO).await.is_err(),
        };
        Ok([first, task.sleep(Duration::ZERO).await.is_err()])
    }

    pub fn go_on(&mut self) {
        self.is_ready = true;
    }

    /// Streams with the status in the query, and ends with a body of its own.
    #[http]
    #[task]
    pub async fn report(task: Task<Self>, request: Request) -> Result<Response, WaitError> {
        let head = Response::builder().status(request.uri().query().unwrap());
        let mut body = handlers::stream(&task, head.body(()).unwrap()).await?;
        body.send("").await?;
        body.send("begin ").await?;
        task.sleep(Duration::from_secs(120)).await?;
        Ok(Response::new("end".into()))
    }

    #[task]
    pub async fn stream_to_nobody(task: Task<Self>) -> bool {
        let refused = handlers::stream(&task, Response::new(())).await;
        refused.is_err_and(|error| error.is_disconnected())
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Feed {
    done: u32,
}

#[grain]
impl Feed {
    /// Stays silent for an hour with the query `silent`. Then it ends its body, and works for another.
    #[http]
    #[task]
    pub async fn follow(task: Task<Self>, request: Request) -> Result<Response, WaitError> {
        let mut body = handlers::stream(&task, Response::new(())).await?;
        body.send("news").await?;
        if request.uri().query() == Some("silent") {
            task.sleep(HOUR).await?;
        }
        let work = async {
            task.sleep(HOUR).await?;
            task.with(|feed| feed.done += 1);
            Ok::<_, WaitError>(())
        };
        body.end_then(work).await
    }
}

#[test]
fn an_upgrade_aborts_a_silent_stream_but_waits_for_the_work_after_a_response() {
    let host = Host::new().with::<Feed>();
    let follow = |key, url| host.start_request::<Feed>(key, "follow", Request::get(url).body("").unwrap());
    assert_eq!(follow("ended", "/").unwrap().wait().unwrap().body(), b"news");
    let silent = follow("silent", "/?silent").unwrap();
    assert_eq!(silent.received().unwrap().body(), b"news");
    assert_eq!(host.upgrade::<Feed>().len(), 2);
    host.advance(Duration::from_secs(5));
    assert_eq!(silent.wait().unwrap_err().code(), "deadline");
    assert_eq!(Vec::from_iter(host.upgrade::<Feed>().into_keys()), ["ended"]);
    host.advance(HOUR);
    let done = |key| host.state(key, |feed: &Feed| feed.done).unwrap();
    assert_eq!([done("ended"), done("silent")], [1, 0]);
}

#[test]
fn a_url_that_is_dropped_is_withdrawn() {
    let host = Host::new().with::<Job>();
    let task = host.start(host.prepare::<Job>("j").expire()).unwrap();
    host.advance(HOUR);
    let url = host.state("j", |job: &Job| job.url.clone()).unwrap();
    let late = host.resume(Request::post(url).body("").unwrap());
    assert_eq!((late.unwrap_err().code(), task.result()), ("not_found", None));
}

#[test]
fn a_cancellation_is_seen_once_whether_or_not_the_url_is_awaited() {
    for awaits_url in [false, true] {
        let host = Host::new().with::<Job>();
        let task = host.start(host.prepare::<Job>("j").hesitate(awaits_url)).unwrap();
        task.cancel();
        host.grain::<Job>("j").go_on().unwrap();
        assert_eq!(task.result(), Some(Ok([true, false])), "{awaits_url}");
    }
}

#[test]
fn the_head_of_a_stream_is_checked_and_counts_instead_of_the_result() {
    let host = Host::new().with::<Job>();
    let report = |url| host.start_request::<Job>("j", "report", Request::get(url).body("").unwrap());
    let response = report("/?206").unwrap().wait().unwrap();
    assert_eq!(
        (response.status().as_u16(), &response.body()[..]),
        (206, &b"begin end"[..])
    );
    assert_eq!(report("/?101").unwrap_err().code(), "trap");
    let task = host.start(host.prepare::<Job>("j").stream_to_nobody()).unwrap();
    assert_eq!(task.result(), Some(Ok(true)));
}
