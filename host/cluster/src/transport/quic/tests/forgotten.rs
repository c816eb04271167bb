//! A host that hears nothing for a while forgets its connections, and its peers don't know.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::net::UdpSocket;

use super::*;
use crate::transport;

/// Carries packets between one client and `server`. Returns the address for the client.
async fn relay(server: SocketAddr, is_cut: Arc<AtomicBool>) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut packet = vec![0; 1 << 16];
        let mut client = None;
        while let Ok((len, from)) = socket.recv_from(&mut packet).await {
            let to = if from == server { client } else { Some(server) };
            if from != server {
                client = Some(from);
                if is_cut.load(Ordering::Relaxed) {
                    continue;
                }
            }
            if let Some(to) = to {
                let _ = socket.send_to(&packet[..len], to).await;
            }
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn a_question_is_asked_again_when_the_peer_has_forgotten_the_connection() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    let is_cut = Arc::new(AtomicBool::new(false));
    a.quic.learn(host(2), relay(b.quic.advertised(), is_cut.clone()).await);
    assert!(asked(&a, host(2)).await.is_ok());
    is_cut.store(true, Ordering::Relaxed);
    let forgotten = async {
        while b.quic.traffic().open() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, forgotten).await.expect("it's forgotten");
    is_cut.store(false, Ordering::Relaxed);
    let answer = transport::ask(&*a.quic, host(2), Bytes::from_static(b"?"), PATIENCE).await;
    assert_eq!(answer, Ok(Bytes::from_static(b"\x01?")));
}
