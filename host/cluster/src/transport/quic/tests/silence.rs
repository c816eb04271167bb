//! Connections whose peer falls silent.

use super::proxy::Proxy;
use super::*;

async fn connected() -> (Side, Side, Proxy) {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    let proxy = Proxy::between(&a, &b).await;
    asked(&a, host(2)).await.unwrap();
    (a, b, proxy)
}

async fn samples(side: &Side, count: usize) {
    for _ in 0..count {
        side.quic.watchdog.next_sample().await;
    }
}

async fn until_closed(connection: &quinn::Connection) {
    let closed = tokio::time::timeout(PATIENCE, connection.closed()).await;
    assert_eq!(closed, Ok(quinn::ConnectionError::LocallyClosed));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_connection_stays_open_with_hardly_any_packets() {
    let (a, _b, _proxy) = connected().await;
    let link = a.quic.peers().link(host(2)).unwrap();
    samples(&a, 4).await;
    let before = link.connection.stats().frame_tx;
    samples(&a, 8).await;
    let after = link.connection.stats().frame_tx;
    assert!(
        after.ping + after.datagram - before.ping - before.datagram <= 1,
        "{after:?}"
    );
    assert_eq!(link.connection.close_reason(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_response_is_awaited_until_the_peer_falls_silent() {
    let (a, _b, proxy) = connected().await;
    let call = tokio::spawn(a.quic.call(host(2), Bytes::from_static(b"endless"), 3 * PATIENCE));
    samples(&a, 8).await;
    assert!(!call.is_finished());
    proxy.cut(true, true);
    let ended = tokio::time::timeout(PATIENCE, call).await.unwrap().unwrap();
    assert_eq!(ended, Err(CallError::Unknown("the connection was closed".to_owned())));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unused_connections_of_a_silent_peer_end_too() {
    let (a, b, proxy) = connected().await;
    a.quic.send_bulk(host(2), Bytes::from_static(b"bulk"));
    b.heard.until(|heard| heard.said.lock().unwrap().len() == 1).await;
    samples(&a, 4).await;
    let [dialled, accepted] = [&a, &b].map(|side| side.quic.traffic().connections());
    assert_eq!([dialled.len(), accepted.len()], [2, 2]);
    proxy.cut(true, true);
    // One side uses a connection, and the other's membership suspects the peer.
    a.quic.datagram(host(2), Bytes::from_static(b"probe"));
    b.quic.check_port(host(1));
    for connection in dialled.iter().chain(&accepted) {
        until_closed(connection).await;
    }
}
