//! Host a cannot reach host c directly, and both reach b.

use granary_protocol::membership::BrokenLink;

use super::proxy::Proxy;
use super::*;
use crate::transport::quic::relay::CIRCUITS_MOST;

/// c is the one host that [`Heard`] lists as alive.
const A: HostId = HostId([1; 16]);
const B: HostId = HostId([2; 16]);
const C: HostId = HostId([9; 16]);
/// Covers several dials.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Triangle {
    a: Side,
    b: Side,
    c: Side,
    a_to_c: Proxy,
    authority: Authority,
}

impl Triangle {
    /// Starts with the link cut.
    async fn cut() -> Triangle {
        let authority = authority(1);
        let identity = Identity::of(&authority, B, Origin::Founded).unwrap();
        let b = begun(identity, None, 1, 0);
        let (a, c) = (side(1, &authority), side(9, &authority));
        for (from, to) in [(&a, &b), (&b, &a), (&b, &c)] {
            from.quic.learn(to.quic.me(), to.quic.advertised());
            reaches(from, to.quic.me()).await;
        }
        let a_to_c = Proxy::between(&a, &c).await;
        a_to_c.cut(true, true);
        Triangle {
            a,
            b,
            c,
            a_to_c,
            authority,
        }
    }

    async fn relayed() -> Triangle {
        let hosts = Triangle::cut().await;
        hosts.until_shown(&hosts.a, &[broken(Some(B))]).await;
        hosts
    }

    /// Sends from a to c, as membership does all the time, until `viewer` shows these links.
    async fn until_shown(&self, viewer: &Side, links: &[BrokenLink]) {
        until("the links are shown", || {
            self.a.quic.datagram(C, Bytes::from_static(b"probe"));
            viewer.quic.broken_links() == links
        })
        .await;
    }

    /// Returns a call from a that c has accepted, and answers once its gate opens.
    async fn gated_call(&self) -> tokio::task::JoinHandle<Result<Bytes, CallError>> {
        let call = tokio::spawn(self.a.quic.call(C, Bytes::from_static(b"gated"), TIMEOUT));
        until("c accepts the request", || self.c.quic.questions() == 1).await;
        call
    }
}

fn broken(via: Option<HostId>) -> BrokenLink {
    BrokenLink { from: A, to: C, via }
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let polling = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.expect(what);
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_datagrams_and_rpcs_pass_a_relay_that_sees_none_of_them() {
    let hosts = Triangle::relayed().await;
    let Triangle { a, b, c, .. } = &hosts;
    assert_eq!(
        asked(a, C).await,
        Ok(Bytes::from_static(b"\x01?")),
        "c knows the caller"
    );
    // The long one exceeds the windows of the hops.
    let (short, long) = (Bytes::from_static(b"frame"), Bytes::from(vec![7; 2 << 20]));
    a.quic.send(C, short.clone());
    a.quic.send_bulk(C, long.clone());
    for sent in [short, long, Bytes::from_static(b"probe")] {
        until("it arrives", || {
            c.heard.said.lock().unwrap().contains(&(A, sent.clone()))
        })
        .await;
    }
    assert!(b.heard.said.lock().unwrap().is_empty());
    hosts.until_shown(b, &[broken(Some(B))]).await;
    assert_eq!(a.quic.relay_counts().relayed_peers, 1);
    assert!(b.quic.relay_counts().forwarded_bytes > 2 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healed_link_is_used_again_and_a_relayed_rpc_still_completes() {
    let hosts = Triangle::relayed().await;
    let call = hosts.gated_call().await;
    hosts.a_to_c.cut(false, false);
    hosts.until_shown(&hosts.a, &[]).await;
    hosts.c.heard.gate.notify_one();
    assert_eq!(call.await.unwrap(), Ok(Bytes::from_static(b"gated")));
    until("the circuit ends", || hosts.b.quic.relay_counts().circuits == 0).await;
    assert!(asked(&hosts.a, C).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_turns_one_way_is_relayed_and_the_lost_response_is_unknown() {
    let hosts = Triangle::relayed().await;
    hosts.a_to_c.cut(false, false);
    hosts.until_shown(&hosts.a, &[]).await;
    let call = hosts.gated_call().await;
    hosts.a_to_c.cut(false, true);
    hosts.c.heard.gate.notify_one();
    hosts.until_shown(&hosts.a, &[broken(Some(B))]).await;
    assert!(asked(&hosts.a, C).await.is_ok());
    assert!(matches!(call.await.unwrap(), Err(CallError::Unknown(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_calls_on_a_broken_link_end_when_a_relay_replaces_it() {
    let hosts = Triangle::relayed().await;
    hosts.a_to_c.cut(false, false);
    hosts.until_shown(&hosts.a, &[]).await;
    let (call, direct) = (hosts.gated_call().await, hosts.a.quic.peers().link(C).unwrap());
    hosts.a_to_c.cut(true, false);
    hosts.until_shown(&hosts.a, &[broken(Some(B))]).await;
    assert!(direct.connection.close_reason().is_some());
    assert!(matches!(call.await.unwrap(), Err(CallError::Unknown(_))));
}

/// Packets from c keep the connection from timing out, and repeat old acknowledgements.
#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_only_receives_is_relayed() {
    let hosts = Triangle::relayed().await;
    hosts.a_to_c.cut(false, false);
    hosts.until_shown(&hosts.a, &[]).await;
    hosts.a_to_c.cut(true, false);
    hosts.until_shown(&hosts.a, &[broken(Some(B))]).await;
    assert!(asked(&hosts.a, C).await.is_ok());
}

/// A relay that stops gracefully says that it has answered everything it accepted. That says nothing about the target.
#[tokio::test(flavor = "multi_thread")]
async fn an_rpc_has_an_unknown_outcome_when_its_relay_stops() {
    let hosts = Triangle::relayed().await;
    let call = hosts.gated_call().await;
    hosts.b.quic.close(true);
    assert!(matches!(call.await.unwrap(), Err(CallError::Unknown(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_refused_while_the_original_is_connected_through_a_relay() {
    let hosts = Triangle::relayed().await;
    let copy = started(1, &hosts.authority, 2, 0);
    copy.quic.learn(C, hosts.c.quic.advertised());
    assert!(matches!(asked(&copy, C).await, Err(CallError::NotSent(_))));
    refused(&hosts.c, 1).await;
    assert!(asked(&hosts.a, C).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_the_relay_accepts_is_still_refused_by_the_target() {
    let hosts = Triangle::cut().await;
    let original = started(1, &hosts.authority, 2, 0);
    original.quic.learn(C, hosts.c.quic.advertised());
    reaches(&original, C).await;
    until("the earlier incarnation is told to exit", || {
        hosts.a.quic.send(C, Bytes::from_static(b"an acknowledgement"));
        hosts.a.heard.disowned.lock().unwrap().iter().any(|(by, _)| *by == C)
    })
    .await;
    assert!(hosts.c.heard.said.lock().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_relay_opens_no_further_circuit() {
    let hosts = Triangle::cut().await;
    let all = hosts
        .b
        .quic
        .relay
        .circuits
        .try_acquire_many(CIRCUITS_MOST as u32)
        .unwrap();
    assert!(matches!(asked(&hosts.a, C).await, Err(CallError::NotSent(_))));
    assert_eq!(hosts.b.quic.relay_counts().forwarded_bytes, 0);
    drop(all);
    hosts.until_shown(&hosts.a, &[broken(Some(B))]).await;
}
