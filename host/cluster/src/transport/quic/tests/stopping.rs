//! Questions to a host that stops.

use super::*;

/// Waits until a host has taken on so many questions. An answered one counts until the other side is known to have the
/// answer.
pub(super) async fn until_taken(to: &Side, questions: usize) {
    let taken = async {
        while to.quic.questions() != questions {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, taken).await.expect("it's taken on");
}

/// Asks a question that is taken on and never answered, of a host that has no other.
async fn endless(from: &Side, to: &Side) -> tokio::task::JoinHandle<Result<Bytes, CallError>> {
    until_taken(to, 0).await;
    let (quic, whom) = (from.quic.clone(), to.quic.me());
    let asking = tokio::spawn(async move { quic.call(whom, Bytes::from_static(b"endless"), PATIENCE).await });
    until_taken(to, 1).await;
    asking
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_stops_sends_back_what_comes_too_late_and_counts_what_it_has_taken_on() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    a.quic.learn(host(2), b.quic.advertised());
    assert!(asked(&a, host(2)).await.is_ok());
    let _under_way = endless(&a, &b).await;
    b.quic.refuse();
    assert!(matches!(asked(&a, host(2)).await, Err(CallError::NotSent(_))));
    assert_eq!(b.quic.questions(), 1, "the earlier one is worked on");
}

/// A sender may send a question again only if nobody has begun with it.
#[tokio::test(flavor = "multi_thread")]
async fn a_close_says_whether_questions_without_an_answer_were_taken_on() {
    for is_answered in [true, false] {
        let authority = authority(1);
        let (a, b) = (side(1, &authority), side(2, &authority));
        a.quic.learn(host(2), b.quic.advertised());
        let asking = endless(&a, &b).await;
        b.quic.close(is_answered);
        let end = asking.await.unwrap();
        assert_eq!(matches!(end, Err(CallError::NotSent(_))), is_answered, "{end:?}");
        assert_eq!(matches!(end, Err(CallError::Unknown(_))), !is_answered, "{end:?}");
    }
}

/// If certificates were dated, a clock that was wrong when a host joined would keep it out once it's right.
#[test]
fn what_an_authority_signs_holds_whatever_its_clock_says() {
    let authority = authority(1);
    let applicant = Applicant::new(host(2)).unwrap();
    let signed = authority.admit(host(2), applicant.public_key()).unwrap();
    for certificate in [&signed[..], authority.certificate()] {
        let has = |text: &[u8]| certificate.windows(text.len()).any(|part| part == text);
        assert!(has(b"700101000000Z") && has(b"99991231000000Z"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_host_fails_its_rpcs_at_once_and_is_reached_again_later() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    a.quic.learn(host(2), b.quic.advertised());
    let asking = endless(&a, &b).await;
    a.quic.abandon(host(2));
    let expected = CallError::Unknown("the connection was closed".to_owned());
    assert_eq!(asking.await.unwrap(), Err(expected));
    while let Err(error) = asked(&a, host(2)).await {
        assert_eq!(error, CallError::NotSent("the host has been declared dead".to_owned()));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_rpc_to_a_host_that_has_come_back_does_not_fail_for_an_earlier_dial() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    assert!(matches!(asked(&a, host(2)).await, Err(CallError::NotSent(_))));
    b.quic.learn(host(1), a.quic.advertised());
    asked(&b, host(1)).await.unwrap();
    asked(&a, host(2)).await.unwrap();
}

/// As behind a firewall that rejects only new flows.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_port_check_is_no_crash_while_the_connection_responds() {
    let authority = authority(1);
    let (a, b) = (side(1, &authority), side(2, &authority));
    a.quic.learn(host(2), b.quic.advertised());
    asked(&a, host(2)).await.unwrap();
    // A connected socket takes no datagram from another address, so the kernel rejects them.
    let rejecting = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    rejecting.connect(b.quic.advertised()).unwrap();
    a.quic.learn(host(2), rejecting.local_addr().unwrap());
    assert!(!a.quic.has_crashed(host(2)).await.unwrap());
    assert_eq!(*b.heard.said.lock().unwrap(), []);
}

#[tokio::test]
async fn an_rpc_stops_waiting_for_a_dial_when_its_host_is_declared_dead() {
    let authority = authority(1);
    let (a, silent) = (side(1, &authority), std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
    a.quic.learn(host(2), silent.local_addr().unwrap());
    let call = a.quic.call(host(2), Bytes::from_static(b"?"), Duration::from_secs(60));
    let (result, ()) = tokio::join!(biased; call, async { a.quic.declared_dead(host(2)) });
    let expected = CallError::NotSent("the host has been declared dead".to_owned());
    assert_eq!(result, Err(expected));
}
