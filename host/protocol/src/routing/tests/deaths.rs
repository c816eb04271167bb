//! What one host's routing knew of another that has died.

use super::*;

#[test]
fn a_grain_comes_back_at_once_when_the_host_that_it_was_handed_to_dies() {
    let mut routing = Routing::new(host(1), Settings::default(), 7);
    let (grain, token, mut out) = (grain(1), Token(1), Vec::new());
    let to = Ballot {
        counter: 2,
        host: host(2),
        incarnation: 1,
    };
    let death = directory::Input::Seen(seen(2, Some(MemberStatus::Alive), MemberStatus::Down));
    let request = RouteRequest {
        token,
        grain,
        policy: Policy::Primary,
        from: Some(host(3)),
        forward_state: ForwardState {
            hops: 1,
            granted: Some(2),
            tried: None,
        },
    };
    for input in [
        Input::Handed { grain, to },
        Input::Directory(death),
        Input::Request(request),
    ] {
        routing.handle(Time(0), input, &mut out);
    }
    let activate = Some(2);
    assert_eq!(out, [Output::Serve { token, activate }]);
}

#[test]
fn a_dead_host_that_is_named_after_its_death_gets_no_requests() {
    let mut routing = Routing::new(host(1), Settings::default(), 7);
    let (grain, mut out) = (grain(1), Vec::new());
    let ballot = Ballot {
        counter: 2,
        host: host(2),
        incarnation: 1,
    };
    let death = directory::Input::Seen(seen(2, Some(MemberStatus::Alive), MemberStatus::Down));
    let request = RouteRequest {
        token: Token(1),
        grain,
        policy: Policy::Primary,
        from: Some(host(3)),
        forward_state: ForwardState::default(),
    };
    routing.handle(Time(0), Input::Directory(death), &mut out);
    routing.handle(Time(0), Input::Learned { grain, ballot }, &mut out);
    assert_eq!(routing.forward_cached(Time(0), grain), None);
    routing.handle(Time(0), Input::Request(request), &mut out);
    assert_eq!((routing.counts().forwarded, routing.counts().asked), (0, 1), "{out:?}");
}
