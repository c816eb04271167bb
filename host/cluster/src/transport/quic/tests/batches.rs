//! Calls that share a stream. The tests have one worker, so calls that are started together make one batch.

use futures_util::future::join_all;
use tokio::task::JoinHandle;

use super::stopping::until_taken;
use super::*;
use crate::wire::Topic;

fn request(text: &str) -> Bytes {
    [&[Topic::Grains as u8], text.as_bytes()].concat().into()
}

fn response(text: &str) -> Bytes {
    [&[1], &request(text)[..]].concat().into()
}

async fn pair() -> (Side, Side) {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    a.quic.learn(host(2), b.quic.advertised());
    asked(&a, host(2)).await.unwrap();
    until_taken(&b, 0).await;
    (a, b)
}

fn start<const N: usize>(from: &Side, texts: [&str; N]) -> [JoinHandle<Result<Bytes, CallError>>; N] {
    from.quic.wakeups().pretend_load();
    texts.map(|text| tokio::spawn(from.quic.call(host(2), request(text), PATIENCE)))
}

#[tokio::test]
async fn each_call_of_a_batch_has_its_own_outcome_and_waits_for_no_other() {
    let (a, b) = pair().await;
    let texts = ["gated", "endless", "unreadable", "fatal", "panicking", "?"];
    let [gated, endless, unreadable, fatal, panicking, plain] = start(&a, texts);
    assert_eq!(plain.await.unwrap(), Ok(response("?")));
    assert!(matches!(unreadable.await.unwrap(), Err(CallError::NotSent(_))));
    assert_eq!(fatal.await.unwrap(), RpcOutcome::Lost.into_result());
    assert_eq!(panicking.await.unwrap(), RpcOutcome::Lost.into_result());
    assert_eq!(b.quic.questions(), 1, "two calls on one stream");
    b.heard.gate.notify_one();
    assert_eq!(gated.await.unwrap(), Ok(request("gated")));
    assert!(!endless.is_finished());
}

#[tokio::test]
async fn many_calls_of_any_size_get_their_own_responses() {
    let (a, b) = pair().await;
    let texts: [String; 500] = std::array::from_fn(|number| number.to_string().repeat(number % 7 * number / 5));
    let responses = join_all(start(&a, texts.each_ref().map(String::as_str))).await;
    for (text, got) in texts.iter().zip(responses) {
        assert_eq!(got.unwrap(), Ok(response(text)));
    }
    until_taken(&b, 0).await;
}

#[tokio::test]
async fn a_stopping_host_refuses_a_whole_batch_as_unsent() {
    let (a, b) = pair().await;
    b.quic.refuse();
    for refused in join_all(start(&a, ["?", "endless"])).await {
        assert!(matches!(refused.unwrap(), Err(CallError::NotSent(_))));
    }
}

#[tokio::test]
async fn the_rest_of_a_batch_that_was_partly_answered_is_never_reported_as_unsent() {
    let (a, b) = pair().await;
    let [plain, endless] = start(&a, ["?", "endless"]);
    plain.await.unwrap().unwrap();
    b.quic.close(true);
    assert!(matches!(endless.await.unwrap(), Err(CallError::Unknown(_))));
}
