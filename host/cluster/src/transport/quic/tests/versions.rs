//! Hosts of different releases: those before 0.6.0 are refused, and the next one shares this one's protocols.

use quinn::crypto::rustls::QuicServerConfig;
use quinn::{ClientConfig, ServerConfig};

use super::*;
use crate::ClusterConfig;
use crate::handle::FOLDER;
use crate::membership_thread::keep_book;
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

/// A member of 0.5.0 in the cluster of `authority`, as far as its handshake goes.
fn earlier_member(authority: &Authority) -> SocketAddr {
    let identity = Identity::of(authority, host(9), Origin::Joined).unwrap();
    let life = Life {
        incarnation: 1,
        draw: 7,
        began: Lsn(0),
    };
    let leaf = identity.leaf(life).unwrap();
    let mut tls = rustls::ServerConfig::builder_with_provider(Arc::new(granary_base::tls::provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(leaf.chain, leaf.key)
        .unwrap();
    tls.alpn_protocols = EARLIER_PEER.into_iter().chain(EARLIER_JOIN).map(Vec::from).collect();
    let config = ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls).unwrap()));
    let endpoint = Endpoint::server(config, "127.0.0.1:0".parse().unwrap()).unwrap();
    let address = endpoint.local_addr().unwrap();
    tokio::spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            if let Ok(connection) = incoming.await {
                connection.closed().await;
            }
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_earlier_release_in_its_own_cluster_keeps_a_member_from_upgrading() {
    let (own, data) = (authority(1), tempfile::tempdir().unwrap());
    let folder = data.path().join(FOLDER);
    Identity::of(&own, host(1), Origin::Joined)
        .unwrap()
        .keep(&folder)
        .unwrap();
    let check = async |stored: &[SocketAddr], seeds: &[SocketAddr]| {
        keep_book(&folder, (2..).map(host).zip(stored.iter().copied())).unwrap();
        let mut config = ClusterConfig::new("127.0.0.1:0".parse().unwrap());
        config.seeds = seeds.iter().map(ToString::to_string).collect();
        check_peer_releases(data.path(), &config).await
    };
    let (upgraded, silent) = (side(2, &own), std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
    let harmless = [
        silent.local_addr().unwrap(),
        upgraded.quic.advertised(),
        earlier_member(&authority(2)),
    ];
    assert_eq!(check(&harmless, &[]).await, Ok(()));
    assert_eq!((upgraded.quic.refusals(), upgraded.quic.lives().len()), (0, 0));

    let earlier = [earlier_member(&own)];
    for checked in [
        check(&[&harmless[..], &earlier].concat(), &[]).await,
        check(&harmless, &earlier).await,
    ] {
        let why = checked.unwrap_err();
        assert!(why.contains(ADVICE) && why.contains(&earlier[0].to_string()), "{why}");
    }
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
    let link = next.quic.peers().link(host(2)).unwrap();
    assert_eq!(tls::wire_version(&link.connection), WireVersion::NEWEST);

    let (level, token) = (wire.format_level(), token());
    next.quic.set_format_level(level);
    let refused = join(&token, host(3)).await;
    assert!(matches!(refused, Err(JoinError::Refused(why)) if why.contains(&format!("format level {level}"))));
    let upgraded = join::join_supporting(level, &token, host(3)).await;
    assert!(upgraded.is_ok(), "the token works after an upgrade");
    assert!(asked(&current(4), host(1)).await.is_err());
}
