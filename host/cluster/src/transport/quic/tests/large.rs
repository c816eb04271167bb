//! Messages at the size limits.

use granary_protocol::membership::Settings;

use super::proxy::Proxy;
use super::*;

/// Transfers of many megabytes share the machine with other tests.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until a side has received frames and datagrams of exactly these lengths.
pub(super) async fn received(side: &Side, lengths: &[usize]) {
    let all = async {
        while side.heard.said.lock().unwrap().len() < lengths.len() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TRANSFER_TIMEOUT, all).await.expect("they arrive");
    let said = side.heard.said.lock().unwrap();
    assert_eq!(said.iter().map(|(_, frame)| frame.len()).collect::<Vec<_>>(), lengths);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frame_above_64_mib_arrives_and_blocks_nothing_smaller() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    a.quic.learn(host(2), b.quic.advertised());
    *b.heard.kept.lock().unwrap() = Some(Vec::new());
    let mut lengths = vec![65 << 20];
    a.quic.send_bulk(host(2), vec![1; 65 << 20].into());
    received(&b, &lengths).await;

    // The receiver has not released the first huge frame, so the second is held back by flow control.
    a.quic.send_bulk(host(2), vec![2; 24 << 20].into());
    for length in [200_000, 20_000, 100] {
        a.quic.send(host(2), vec![3; length].into());
        lengths.push(length);
        received(&b, &lengths).await;
    }
    assert!(asked(&a, host(2)).await.is_ok());
    let (_, waiting, dropped) = a.quic.memory();
    assert_eq!((waiting, dropped), (24 << 20, 0));

    *b.heard.kept.lock().unwrap() = None;
    lengths.push(24 << 20);
    received(&b, &lengths).await;
    assert_eq!(a.quic.memory().1, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_beyond_the_allowance_and_the_window_all_complete() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    a.quic.learn(host(2), b.quic.advertised());
    let request = Bytes::from(vec![7; 9 << 20]);
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..6 {
        let call = a.quic.call(host(2), request.clone(), TRANSFER_TIMEOUT);
        calls.spawn(async { call.await.map(|response| response.len()) });
    }
    assert_eq!(calls.join_all().await, vec![Ok(request.len() + 1); 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_longest_membership_datagram_fits_the_minimum_mtu() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    let _proxy = Proxy::between(&a, &b).await;
    let length = Settings::default().datagram_bytes;
    a.quic.datagram(host(2), vec![1; length].into());
    received(&b, &[length]).await;
}
