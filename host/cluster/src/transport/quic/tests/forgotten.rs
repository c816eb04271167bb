//! A host that hears nothing for a while forgets its connections, and its peers don't know.

use super::proxy::Proxy;
use super::*;
use crate::transport;

#[tokio::test(flavor = "multi_thread")]
async fn a_question_is_asked_again_when_the_peer_has_forgotten_the_connection() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    let proxy = Proxy::between(&a, &b).await;
    assert!(asked(&a, host(2)).await.is_ok());
    proxy.cut(true, false);
    let forgotten = async {
        while b.quic.traffic().open() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, forgotten).await.expect("it's forgotten");
    proxy.cut(false, false);
    let answer = transport::ask(&*a.quic, host(2), Bytes::from_static(b"?"), PATIENCE).await;
    assert_eq!(answer, Ok(Bytes::from_static(b"\x01?")));
}
