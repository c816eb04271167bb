//! The framing of typed RPCs.

use serde::Deserialize;

use super::*;
use crate::RpcOutcome;

const PEER: HostId = HostId([7; 16]);

#[derive(Serialize, Deserialize)]
struct Double(u32);
rpc!(Double => u32, Services(1, 2));

#[derive(Serialize, Deserialize)]
struct Fail;
rpc!(Fail => (), Keys(0, 0));

#[derive(Serialize, Deserialize)]
struct Untagged(u8);
rpc!(Untagged => u8, Claims);

struct Service;

impl Handler<Double> for Service {
    async fn handle(self: &Arc<Self>, from: HostId, Double(n): Double) -> RpcResult<Double> {
        match n {
            0 => Err(RpcError::Redirect(from)),
            1 => Err(CallFailure::before(Code::TooLarge, "no").into()),
            2 => Err(RpcError::Unsupported),
            _ => Ok(2 * n),
        }
    }
}

impl Handler<Fail> for Service {
    async fn handle(self: &Arc<Self>, _: HostId, _: Fail) -> RpcResult<Fail> {
        Err(RpcError::refused("no"))
    }
}

impl Handler<Untagged> for Service {
    async fn handle(self: &Arc<Self>, _: HostId, Untagged(n): Untagged) -> RpcResult<Untagged> {
        n.checked_add(1).ok_or_else(|| RpcError::refused("overflow"))
    }
}

fn router() -> Router {
    let (mut router, service) = (Router::default(), Arc::new(Service));
    router.add::<Double>(&service);
    router.add::<Fail>(&service);
    router.add::<Untagged>(&service);
    router
}

async fn respond(request: impl Into<Bytes>) -> Option<Bytes> {
    match router().handle(PEER, request.into()).await {
        RpcOutcome::With(response) => Some(response),
        RpcOutcome::NotTaken => None,
        RpcOutcome::Lost => panic!("the router loses nothing"),
    }
}

async fn double(n: u32) -> Option<Bytes> {
    respond(encode_rpc(&Double(n))).await
}

#[tokio::test]
async fn a_request_and_its_response_start_with_their_tags() {
    assert_eq!(encode_rpc(&Double(5)), [3, 1, 5][..]);
    assert_eq!(encode_rpc(&Untagged(9)), [7, 9][..]);
    let response = double(5).await.unwrap();
    assert_eq!(response, [2, 10][..]);
    assert_eq!(decode_response::<Double>(&response), Ok(10));
}

#[tokio::test]
async fn redirects_and_refusals_have_tags_of_their_own() {
    let redirect = double(0).await.unwrap();
    assert_eq!(decode(&redirect), Some((REDIRECT, PEER)));
    assert_eq!(decode_response::<Double>(&redirect), Err(RpcError::Redirect(PEER)));

    let refusal = double(1).await.unwrap();
    assert_eq!(refusal, b"\x12\x09too_large\x02no"[..]);
    let failure = CallFailure::before(Code::TooLarge, "no");
    assert_eq!(decode_response::<Double>(&refusal), Err(failure.into()));

    let refusal = respond(vec![4, 0]).await.unwrap();
    assert_eq!(refusal, b"\x04\x02no"[..]);
    assert_eq!(decode_response::<Fail>(&refusal), Err(RpcError::refused("no")));
    assert_eq!(refusal_tag(Topic::Tapes), Some(8));
}

#[tokio::test]
async fn what_cannot_be_decoded_or_carried_is_not_taken() {
    for request in [
        vec![],
        vec![3],
        vec![99, 1],
        vec![3, 0],
        vec![3, 1],
        vec![3, 1, 5, 0],
        vec![7, 255],
    ] {
        assert_eq!(respond(request.clone()).await, None, "{request:?}");
    }
    assert_eq!(double(2).await, None);
    assert_eq!(respond(vec![7, 1]).await.unwrap(), [2][..]);
    for response in [&[][..], &[9, 1], &[2], &[18, 1], &[3, 1]] {
        assert_eq!(decode_response::<Double>(response), Err(RpcError::Malformed));
    }
}

#[test]
#[should_panic(expected = "two RPCs have the tag Some(1) of Services")]
fn a_tag_cannot_be_used_twice() {
    router().add::<Double>(&Arc::new(Service));
}
