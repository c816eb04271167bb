//! The framing of typed RPCs, against the enums with which released hosts encode them.

use serde::Deserialize;

use super::*;
use crate::{RpcOutcome, Since};

const PEER: HostId = HostId([7; 16]);

#[derive(Serialize, Deserialize)]
struct Double(u32);
rpc!(Double => (u32, Since<6, String>), Services(1, 2), since V4);

#[derive(Serialize, Deserialize)]
struct Fail;
rpc!(Fail => (), Keys(0, 0), since V4);

#[derive(Serialize, Deserialize)]
struct Untagged(u8);
rpc!(Untagged => u8, Claims, since V6);

#[derive(Serialize)]
enum OldRequest {
    Unknown,
    Double(u32),
}

#[derive(Debug, PartialEq, Deserialize)]
enum OldResponse {
    First,
    Second,
    Doubled(u32),
    Elsewhere(HostId),
}

struct Service;

impl Handler<Double> for Service {
    async fn handle(self: &Arc<Self>, from: HostId, Double(n): Double) -> RpcResult<Double> {
        match n {
            0 => Err(RpcError::Redirect(from)),
            1 => Err(CallFailure::before(Code::TooLarge, "no").into()),
            2 => Err(RpcError::Unsupported),
            _ => Ok((2 * n, Since(Some("new".to_owned())))),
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

async fn respond(version: WireVersion, request: impl Into<Bytes>) -> Option<Bytes> {
    match router().handle(PEER, version, request.into()).await {
        RpcOutcome::With(response) => Some(response),
        RpcOutcome::NotTaken => None,
        RpcOutcome::Lost => panic!("the router loses nothing"),
    }
}

async fn double(version: WireVersion, n: u32) -> Option<Bytes> {
    respond(version, encode_request(Topic::Services, &OldRequest::Double(n))).await
}

#[test]
fn a_request_has_the_bytes_of_an_enum_variant() {
    let (handle, _inbox) = crate::channel_to_task();
    let old = encode_request(Topic::Services, &OldRequest::Double(300));
    assert_eq!(handle.encode_for(PEER, &Double(300)), Ok(old));
    assert_eq!(handle.encode_for(PEER, &Untagged(9)).unwrap(), [7, 9][..]);
}

#[tokio::test]
async fn a_later_field_travels_only_in_its_wire_version() {
    let old = double(WireVersion::V5, 300).await.unwrap();
    assert_eq!(decode(&old), Some(OldResponse::Doubled(600)));
    assert_eq!(decode_response::<Double>(WireVersion::V5, &old), Ok((600, Since(None))));
    let (closed, _inbox) = crate::channel_to_task();
    assert_eq!(closed.decode_from::<Double>(PEER, &old), Ok((600, Since(None))));
    let new = double(WireVersion::V6, 300).await.unwrap();
    let expected = (600, Since(Some("new".to_owned())));
    assert_eq!(decode_response::<Double>(WireVersion::V6, &new), Ok(expected));
}

#[tokio::test]
async fn redirects_and_refusals_keep_their_released_tags() {
    let version = WireVersion::V6;
    let redirect = double(version, 0).await.unwrap();
    assert_eq!(decode(&redirect), Some(OldResponse::Elsewhere(PEER)));
    assert_eq!(
        decode_response::<Double>(version, &redirect),
        Err(RpcError::Redirect(PEER))
    );

    let refusal = double(version, 1).await.unwrap();
    assert_eq!(refusal, b"\x12\x09too_large\x02no"[..]);
    let failure = CallFailure::before(Code::TooLarge, "no");
    assert_eq!(decode_response::<Double>(version, &refusal), Err(failure.into()));

    let refusal = respond(version, vec![4, 0]).await.unwrap();
    assert_eq!(refusal, b"\x04\x02no"[..]);
    assert_eq!(decode_response::<Fail>(version, &refusal), Err(RpcError::refused("no")));
    assert_eq!(refusal_tag(Topic::Tapes), Some(8));
}

#[tokio::test]
async fn what_cannot_be_decoded_or_carried_is_not_taken() {
    let version = WireVersion::V6;
    let unknown = encode_request(Topic::Services, &OldRequest::Unknown).to_vec();
    for request in [
        vec![],
        vec![3],
        vec![99, 1],
        unknown,
        vec![3, 1],
        vec![3, 1, 5, 0],
        vec![7, 255],
    ] {
        assert_eq!(respond(version, request.clone()).await, None, "{request:?}");
    }
    assert_eq!(double(version, 2).await, None);
    assert_eq!(respond(version, vec![7, 1]).await.unwrap(), [2][..]);
    for response in [&[][..], &[9, 1], &[2], &[18, 1], &[3, 1]] {
        assert_eq!(decode_response::<Double>(version, response), Err(RpcError::Malformed));
    }
}

#[test]
#[should_panic(expected = "two RPCs have the tag Some(1) of Services")]
fn a_tag_cannot_be_used_twice() {
    router().add::<Double>(&Arc::new(Service));
}
