//! Hosts of different releases: those before 0.6.0 are refused, and the next one shares this one's protocols.

use quinn::{ClientConfig, ServerConfig};

use super::*;
use crate::transport::quic::incompatible::lacks_common_protocol;
use crate::transport::quic::join::{JoinResponse, anonymous};

/// What a host of 0.5.0 offers to its peers.
const EARLIER_PEER: [&str; 7] = [
    "granary/8",
    "granary/7",
    "granary/6",
    "granary/5",
    "granary/4",
    "granary-relay/1",
    "granary-replace/1",
];
/// What it offers when it joins.
const EARLIER_JOIN: [&str; 4] = ["granary-join/6", "granary-join/5", "granary-join/4", "granary-join/3"];
const ADVICE: &str = "stop all hosts, replace the binary";

fn speaks(wire: WireVersion, n: u8, authority: &Authority) -> Side {
    let identity = Identity::of(authority, host(n), Origin::Founded).unwrap();
    speaking(wire, "127.0.0.1:0", identity, Some(authority.clone()), 1, 0)
}

/// An endpoint with the protocols of 0.5.0. Protocols are compared before certificates, so it needs no valid one.
fn earlier_release(offered: &[&str]) -> Endpoint {
    let bytes = |names: &[&str]| names.iter().map(|name| name.as_bytes().to_vec()).collect();
    let accepted = [&EARLIER_PEER[..], &EARLIER_JOIN].concat();
    listening(anonymous::with_protocols(bytes(&accepted), bytes(offered)).unwrap())
}

fn listening((server, client): (ServerConfig, ClientConfig)) -> Endpoint {
    let mut endpoint = Endpoint::server(server, "127.0.0.1:0".parse().unwrap()).unwrap();
    endpoint.set_default_client_config(client);
    let accepting = endpoint.clone();
    tokio::spawn(async move {
        while let Some(incoming) = accepting.accept().await {
            assert!(incoming.await.is_err(), "no handshake completes");
        }
    });
    endpoint
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_of_an_earlier_release_gets_no_connection_in_either_direction() {
    let (mine, earlier) = (side(1, &authority(1)), earlier_release(&EARLIER_PEER));
    let dialled = earlier.connect(mine.quic.advertised(), "granary").unwrap().await;
    assert!(lacks_common_protocol(&dialled.unwrap_err()));
    refused(&mine, 1).await;

    mine.quic.learn(host(2), earlier.local_addr().unwrap());
    let failure = asked(&mine, host(2)).await;
    assert!(
        matches!(&failure, Err(CallError::NotSent(why)) if why.contains(ADVICE)),
        "{failure:?}"
    );
    assert!(mine.quic.lives().is_empty() && mine.heard.said.lock().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_waits_to_join_is_not_taken_for_an_earlier_release() {
    let (mine, waiting) = (side(1, &authority(1)), listening(anonymous::configs().unwrap()));
    mine.quic.learn(host(2), waiting.local_addr().unwrap());
    let failure = asked(&mine, host(2)).await;
    assert!(
        matches!(&failure, Err(CallError::NotSent(why)) if why.contains("certificate")),
        "{failure:?}"
    );
    assert_eq!(mine.quic.refusals(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_across_the_releases_is_refused_with_advice() {
    let (mine, earlier) = (side(1, &authority(1)), earlier_release(&EARLIER_JOIN));
    let connection = earlier
        .connect(mine.quic.advertised(), "granary")
        .unwrap()
        .await
        .unwrap();
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    send.write_all(b"a request").await.unwrap();
    send.finish().unwrap();
    let response = crate::decode(&receive.read_to_end(1 << 10).await.unwrap());
    assert!(matches!(response, Some(JoinResponse::Refused(why)) if why.contains(ADVICE)));

    let mut token = mine.quic.token(PATIENCE).unwrap().unwrap();
    token.address = earlier.local_addr().unwrap();
    let failure = join(&token, host(2)).await.err().unwrap();
    assert!(
        matches!(failure, JoinError::Incompatible(_)) && failure.to_string().contains(ADVICE),
        "{failure}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_release_admits_this_one_until_the_format_level_has_risen() {
    let (authority, wire) = (authority(1), WireVersion::NEWEST.next());
    let next = speaks(wire, 1, &authority);
    let token = || next.quic.token(PATIENCE).unwrap().unwrap();
    let current = |n| {
        let current = side(n, &authority);
        current.quic.learn(host(1), next.quic.advertised());
        current
    };
    assert!(join(&token(), host(2)).await.is_ok());
    let peer = current(2);
    assert!(asked(&peer, host(1)).await.is_ok() && asked(&next, host(2)).await.is_ok());
    assert_eq!(next.quic.wire_version(host(2)), Some(WireVersion::NEWEST));

    let (level, token) = (wire.format_level(), token());
    next.quic.set_format_level(level);
    let refused = join(&token, host(3)).await;
    assert!(matches!(refused, Err(JoinError::Refused(why)) if why.contains(&format!("format level {level}"))));
    let upgraded = join::join_supporting(level, &token, host(3)).await;
    assert!(upgraded.is_ok(), "the token works after an upgrade");
    assert!(asked(&current(4), host(1)).await.is_err());
}
