//! A path between two hosts that can be cut in either direction, and carries only QUIC's minimum MTU.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::net::UdpSocket;

use super::*;

const MTU: usize = 1_200;

pub(super) struct Proxy {
    /// Whether packets are dropped, towards the server and towards the client.
    is_cut: Arc<[AtomicBool; 2]>,
}

impl Proxy {
    /// Makes `client` dial `server` through a new proxy.
    pub(super) async fn between(client: &Side, server: &Side) -> Proxy {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let proxy = Proxy { is_cut: Arc::default() };
        client.quic.learn(server.quic.me(), socket.local_addr().unwrap());
        let (ends, is_cut) = ([server, client].map(|end| end.quic.advertised()), proxy.is_cut.clone());
        tokio::spawn(async move {
            let mut packet = vec![0; 1 << 16];
            while let Ok((len, from)) = socket.recv_from(&mut packet).await {
                let to = usize::from(from == ends[0]);
                if len <= MTU && !is_cut[to].load(Ordering::Relaxed) {
                    let _ = socket.send_to(&packet[..len], ends[to]).await;
                }
            }
        });
        proxy
    }

    pub(super) fn cut(&self, to_server: bool, to_client: bool) {
        self.is_cut[0].store(to_server, Ordering::Relaxed);
        self.is_cut[1].store(to_client, Ordering::Relaxed);
    }
}
