//! Responses that a task reads while they arrive.

use granary_sdk::effects::{Request, Response};
use granary_sdk::prelude::*;
use granary_sdk::tasks::{ResponseStream, Task, WaitError};
use granary_sdk::testing::{BodyWriter, Host, TaskHandle, Waiting, simulate};

use super::grains::SECOND;

const URL: &str = "https://model.example/";

#[derive(Default, Serialize, Deserialize)]
pub struct Reader {
    read: Vec<String>,
}

async fn open(task: &Task<Reader>) -> Result<ResponseStream, WaitError> {
    task.fetch_stream(Request::get(URL)).await
}

fn note(task: &Task<Reader>, text: impl Into<Vec<u8>>) {
    task.with(|reader| reader.read.push(String::from_utf8(text.into()).unwrap()));
}

#[grain]
impl Reader {
    /// Notes the head and each chunk, and pauses after each chunk.
    #[task]
    pub async fn chunks(task: Task<Self>, pause_s: u32) -> Result<(), WaitError> {
        let mut response = open(&task).await?;
        note(&task, format!("{} {:?}", response.status, response.header("ETag")));
        while let Some(chunk) = response.next_chunk().await? {
            note(&task, chunk);
            task.sleep(pause_s * SECOND).await?;
        }
        assert_eq!(response.next_chunk().await, Ok(None));
        Ok(())
    }

    /// Notes each event, and each second without one. After `[DONE]` it drops the response and lingers.
    #[task]
    pub async fn events(task: Task<Self>) -> Result<(), WaitError> {
        let mut response = open(&task).await?;
        loop {
            match task.timeout(SECOND, response.next_event()).await {
                Ok(Ok(Some(event))) if event.data != "[DONE]" => note(&task, event.data),
                Ok(Ok(_)) => break,
                Ok(Err(error)) => {
                    assert_eq!(response.next_chunk().await, Err(error.clone()));
                    note(&task, error.code);
                    task.sleep(SECOND).await?;
                    break;
                }
                Err(_) if task.with(|reader| reader.read.iter().any(|it| it == "bored")) => break,
                Err(_) => note(&task, "bored"),
            }
        }
        drop(response);
        task.sleep(5 * SECOND).await
    }

    #[task]
    pub async fn whole(task: Task<Self>) -> Result<(u16, usize), WaitError> {
        let response = open(&task).await?.into_response().await?;
        Ok((response.status, response.body.len()))
    }
}

fn reader() -> ReaderCalls {
    Reader::calls("r".to_owned())
}

fn start<T>(host: &Host, call: Call<T>) -> (TaskHandle<'_, T>, BodyWriter<'_>) {
    (host.start(call).unwrap(), host.respond_stream(Response::new(200, "")))
}

fn host() -> Host {
    Host::new().with::<Reader>()
}

fn read(host: &Host) -> Vec<String> {
    host.state("r", |reader: &Reader| reader.read.clone()).unwrap()
}

#[test]
fn a_task_gets_the_head_and_then_each_chunk_as_it_arrives() {
    simulate(0..30, |host| {
        let host = host.with::<Reader>();
        let task = host.start(reader().chunks(0)).unwrap();
        let mut head = Response::new(201, "a");
        head.headers.push(("etag".into(), "1".into()));
        let body = host.respond_stream(head);
        assert_eq!(body.request().url, URL);
        assert_eq!(read(&host), ["201 Some(\"1\")", "a"]);
        assert_eq!(task.waits(), [Waiting::Fetch(URL.into())]);
        assert_eq!(host.respond(|_| panic!("the request has its response")), 0);
        body.write("");
        body.write("b");
        assert_eq!(read(&host)[1..], ["a", "b"]);
        body.end();
        assert_eq!(task.result(), Some(Ok(())));
    });
}

#[test]
fn a_whole_response_is_one_chunk() {
    let host = host();
    let task = host.start(reader().chunks(0)).unwrap();
    host.respond(|_| Ok(Response::new(500, "ab")));
    assert_eq!(task.result(), Some(Ok(())));
    assert_eq!(read(&host), ["500 None", "ab"]);
}

#[test]
fn chunks_wait_for_a_slow_task_and_precede_a_failure() {
    let host = host();
    let (task, body) = start(&host, reader().chunks(20));
    for chunk in ["a", "b", "c"] {
        body.write(chunk);
    }
    body.fail("connect_failed");
    assert_eq!(read(&host)[1..], ["a"]);
    host.advance(60 * SECOND);
    assert_eq!(read(&host)[1..], ["a", "b", "c"]);
    assert_eq!(task.result().unwrap().unwrap_err().code(), "connect_failed");
}

#[test]
fn the_timeout_applies_to_each_chunk() {
    let host = host();
    let (task, body) = start(&host, reader().chunks(0));
    for _ in 0..2 {
        host.advance(29 * SECOND);
        body.write("a");
    }
    assert!(!body.is_closed());
    host.advance(30 * SECOND);
    assert!(body.is_closed());
    assert_eq!(task.result().unwrap().unwrap_err().code(), "timeout");
}

#[test]
fn an_event_may_span_chunks_and_outlasts_a_read_that_has_timed_out() {
    let host = host();
    let (_task, body) = start(&host, reader().events());
    body.write(b"data: a\n\ndata: b\n\ndata: \xc3");
    host.advance(SECOND);
    body.write(b"\xa9\n\n");
    assert_eq!(read(&host), ["a", "b", "bored", "é"]);
}

#[test]
fn dropping_a_response_closes_it_whether_or_not_a_read_is_pending() {
    for is_pending in [false, true] {
        let host = host();
        let (task, body) = start(&host, reader().events());
        match is_pending {
            true => host.advance(2 * SECOND),
            false => body.write("data: [DONE]\n\n"),
        }
        assert!(body.is_closed() && task.result().is_none());
        body.end();
        host.advance(5 * SECOND);
        assert_eq!(task.result(), Some(Ok(())));
    }
}

#[test]
fn a_cancellation_fails_all_later_reads_and_closes_the_response() {
    let host = host();
    let (task, body) = start(&host, reader().events());
    task.cancel();
    assert_eq!(read(&host), ["cancelled"]);
    assert!(body.is_closed() && task.result().is_none());
}

#[test]
fn a_killed_task_closes_its_response() {
    let host = host();
    let (task, body) = start(&host, reader().chunks(0));
    task.kill();
    assert!(body.is_closed());
    assert_eq!(task.result().unwrap().unwrap_err().code(), "killed");
}

#[test]
fn at_most_four_mebibytes_are_collected() {
    let fill = |body: &BodyWriter<'_>| (0..16).for_each(|_| body.write([b'x'; 256 << 10]));
    for excess in ["", "x"] {
        let host = host();
        let (task, body) = start(&host, reader().whole());
        fill(&body);
        body.write(excess);
        body.end();
        match excess {
            "" => assert_eq!(task.result(), Some(Ok((200, 4 << 20)))),
            _ => assert_eq!(task.result().unwrap().unwrap_err().code(), "response_too_large"),
        }
    }
    let host = host();
    let (_task, body) = start(&host, reader().events());
    body.write("data: ");
    fill(&body);
    assert!(body.is_closed());
    assert_eq!(read(&host), ["response_too_large"]);
}

#[test]
#[should_panic(expected = "no task waits for the response to a `fetch_stream`")]
fn a_stream_needs_a_request() {
    host().respond_stream(Response::new(200, ""));
}
