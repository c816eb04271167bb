//! Hosts that come and go, more of them than a host knows at a time.

use super::*;
use crate::transport::quic::peers::PEERS_MOST;

/// Makes a host learn of many others, each of which it knew longer ago than the next.
fn pass(side: &Side) {
    for n in 0..PEERS_MOST as u128 {
        let gone = HostId((1 << 64 | n).to_be_bytes());
        side.quic.learn(gone, "127.0.0.1:1".parse().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_host_is_reached_however_many_have_gone() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    pass(&a);
    a.quic.learn(host(2), b.quic.advertised());
    assert!(asked(&a, host(2)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connection_to_a_host_that_is_forgotten_ends_and_is_made_again_when_it_is_needed() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    a.quic.learn(host(2), b.quic.advertised());
    assert!(asked(&a, host(2)).await.is_ok());
    pass(&a);
    let ended = async {
        while a.quic.traffic().open() + b.quic.traffic().open() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, ended).await.expect("it ends");
    a.quic.learn(host(2), b.quic.advertised());
    assert!(asked(&a, host(2)).await.is_ok());
}
