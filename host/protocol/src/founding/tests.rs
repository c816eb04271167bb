//! The rules of founding, one at a time. `model` combines them with faults.

use super::*;

fn address(n: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n as u8], 7778))
}

fn waiting(n: u8, size: u32) -> Founding {
    Founding::new(HostId([n; 16]), n.into(), Some(size), None)
}

fn survey(answers: impl IntoIterator<Item = Answer>) -> Survey {
    let answers = answers.into_iter().enumerate();
    Survey {
        answers: answers.map(|(n, answer)| (address(n), answer)).collect(),
        is_complete: true,
    }
}

fn of(hosts: &[&Founding]) -> Survey {
    survey(hosts.iter().map(|host| Answer::Waiting(host.report())))
}

fn member(cluster: u8, admits: bool) -> Answer {
    let cluster = ClusterId([cluster; 16]);
    Answer::Member { cluster, admits }
}

fn next(host: &mut Founding, survey: &Survey) -> Output {
    let mut out = Vec::new();
    host.handle(survey, &mut out);
    out.pop().unwrap()
}

/// Host 1 is a candidate, and hosts 2 and 3 have voted for it.
fn elected() -> [Founding; 3] {
    let [mut a, mut b, mut c] = [1, 2, 3].map(|n| waiting(n, 3));
    next(&mut a, &of(&[&b, &c]));
    next(&mut b, &of(&[&a, &c]));
    next(&mut c, &of(&[&a, &b]));
    [a, b, c]
}

#[test]
fn the_lowest_host_founds_once_all_others_have_saved_their_votes() {
    let [mut a, mut b, mut c] = [1, 2, 3].map(|n| waiting(n, 3));
    assert_eq!(next(&mut a, &of(&[&b, &c])), Output::Wait(Obstacle::Election));
    let mut out = Vec::new();
    b.handle(&of(&[&a, &c]), &mut out);
    let voted = [Output::SaveVote(a.report.candidacy), Output::Publish(b.report())];
    assert_eq!(out[..2], voted);
    assert_eq!(next(&mut a, &of(&[&b, &c])), Output::Wait(Obstacle::Election));
    next(&mut c, &of(&[&a, &b]));
    assert_eq!(next(&mut a, &of(&[&b, &c])), Output::Found);
}

#[test]
fn a_host_counts_once_however_many_addresses_it_has() {
    let (mut a, b) = (waiting(1, 3), waiting(2, 3));
    let survey = of(&[&a, &b, &b]);
    let too_few = Obstacle::TooFew { found: 2, size: 3 };
    assert_eq!(next(&mut a, &survey), Output::Wait(too_few));
}

#[test]
fn a_vote_from_a_host_that_appeared_after_the_candidacy_does_not_count() {
    let [mut a, b, c] = elected();
    // Host 3 is wiped and returns as host 4. The two never ran at the same time.
    let mut wiped = waiting(4, 3);
    next(&mut wiped, &of(&[&a, &b]));
    assert_eq!(wiped.report.vote, c.report.vote);
    assert_eq!(next(&mut a, &of(&[&b, &wiped])), Output::Wait(Obstacle::Election));
    assert_ne!(a.report.candidacy, c.report.vote);
}

#[test]
fn a_vote_is_released_only_by_its_candidate() {
    let [a, b, c] = elected();
    let mut b = Founding::new(b.report.host, 99, Some(3), b.report.vote);
    let mut lower = waiting(0, 3);
    next(&mut lower, &of(&[&b, &c]));
    let silent = Obstacle::SilentCandidate(a.report.host);
    assert_eq!(next(&mut b, &of(&[&lower, &c])), Output::Wait(silent));
    next(&mut b, &of(&[&lower, &a, &c]));
    assert_eq!(b.report.vote, a.report.candidacy);
    let restarted = Founding::new(a.report.host, 98, Some(3), None);
    next(&mut b, &of(&[&lower, &restarted, &c]));
    assert_eq!(b.report.vote, lower.report.candidacy);
}

#[test]
fn a_silent_seed_a_different_size_or_a_copied_directory_prevents_founding() {
    let [a, b, c] = elected();
    let obstacle = |survey: Survey| next(&mut a.clone(), &survey);
    let incomplete = Survey {
        is_complete: false,
        ..of(&[&b, &c])
    };
    assert_eq!(obstacle(incomplete), Output::Wait(Obstacle::SilentSeed));
    for size in [None, Some(2), Some(4)] {
        let host = HostId([4; 16]);
        let other = Founding::new(host, 4, size, None);
        let mismatch = Obstacle::SizeMismatch { host, size };
        assert_eq!(obstacle(of(&[&b, &c, &other])), Output::Wait(mismatch));
    }
    for host in [a.report.host, b.report.host] {
        let copy = Founding::new(host, 99, Some(3), None);
        assert_eq!(obstacle(of(&[&b, &c, &copy])), Output::Wait(Obstacle::Duplicate(host)));
    }
}

#[test]
fn a_host_that_has_seen_a_member_only_joins() {
    let [mut a, b, c] = elected();
    assert_eq!(
        next(&mut a, &survey([member(7, false)])),
        Output::Wait(Obstacle::NoAdmitter)
    );
    assert_eq!(a.report.candidacy, None);
    assert_eq!(next(&mut a, &of(&[&b, &c])), Output::Wait(Obstacle::NoAdmitter));
    let two = survey([member(7, true), member(8, true)]);
    assert_eq!(next(&mut a, &two), Output::Wait(Obstacle::SeveralClusters));
    let members = survey([member(7, true), member(7, false), member(7, true)]);
    let tried = [next(&mut a, &members), next(&mut a, &members)];
    assert_eq!(tried, [2, 0].map(|n| Output::Join(address(n))));
}

#[test]
fn a_host_without_an_expected_size_never_founds() {
    let mut host = Founding::new(HostId([1; 16]), 1, None, None);
    assert_eq!(next(&mut host, &survey([])), Output::Wait(Obstacle::JoinOnly));
    assert_eq!(next(&mut host, &survey([member(7, true)])), Output::Join(address(0)));
}
