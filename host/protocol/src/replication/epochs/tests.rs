//! One host's reads, and the responses of its three replicas.

use super::*;
use crate::replication::tests::{GRAIN, ballot, host};

const TIMEOUT: u64 = 100;

fn counter(count: u64) -> Counter {
    Counter { incarnation: 1, count }
}

fn read(ticket: u64) -> Read {
    Read {
        grain: GRAIN,
        ballot: ballot(1),
        ticket,
        sees: Seq(0),
    }
}

fn confirmed_at(stamps: [u64; 3]) -> Confirmations {
    Confirmations {
        quorum: 2,
        stamps: (1..=3).map(host).zip(stamps).collect(),
    }
}

fn wake(epochs: &mut Epochs, now: u64) -> Vec<Output> {
    let mut out = Vec::new();
    epochs.wake(Time(now), &mut out);
    out
}

fn respond(epochs: &mut Epochs, from: u8, round: u64, epoch: u64) -> Vec<Output> {
    let mut out = Vec::new();
    epochs.respond(host(from), (counter(round), counter(epoch)), 10, &mut out);
    out
}

/// Has seen the epoch 7 of three replicas in round 1, after the stamp 10.
fn informed() -> Epochs {
    let mut epochs = Epochs::new(1, TIMEOUT, Rules::default());
    assert!(!epochs.read(Time(0), read(0), &confirmed_at([5; 3])));
    assert_eq!(wake(&mut epochs, 0).len(), 3);
    for from in 1..=3 {
        assert_eq!(respond(&mut epochs, from, 1, 7), []);
    }
    assert_eq!(epochs.deadline(), None);
    epochs
}

#[test]
fn one_request_for_each_replica_confirms_all_earlier_reads_and_no_later_one() {
    let mut epochs = informed();
    assert!((1..=50).all(|ticket| epochs.read(Time(1), read(ticket), &confirmed_at([11; 3]))));
    let requests = [1, 2, 3].map(|to| Output::Send(host(to), Message::Request(counter(2))));
    assert_eq!(wake(&mut epochs, 1), requests);
    assert!(epochs.read(Time(2), read(51), &confirmed_at([11; 3])));
    assert_eq!(respond(&mut epochs, 1, 2, 7), []);
    assert_eq!(respond(&mut epochs, 1, 2, 7), [], "a duplicate");
    assert_eq!(respond(&mut epochs, 2, 3, 7), [], "not requested yet");
    let confirmed = Vec::from_iter((1..=50).map(|ticket| Output::Confirmed(read(ticket))));
    assert_eq!(respond(&mut epochs, 2, 2, 7), confirmed);
    assert_eq!(respond(&mut epochs, 3, 2, 7), []);
}

#[test]
fn a_confirmation_from_before_the_epoch_was_seen_does_not_count() {
    let mut epochs = informed();
    assert!(!epochs.read(Time(1), read(1), &confirmed_at([11, 10, 10])));
    assert!(epochs.read(Time(1), read(2), &confirmed_at([11, 11, 10])));
    assert_eq!(wake(&mut epochs, 1).len(), 2);
}

#[test]
fn a_read_goes_to_its_proposer_once_too_many_epochs_have_changed() {
    let mut epochs = informed();
    assert!(epochs.read(Time(1), read(1), &confirmed_at([11; 3])));
    wake(&mut epochs, 1);
    assert_eq!(respond(&mut epochs, 1, 2, 7), []);
    assert_eq!(respond(&mut epochs, 2, 2, 8), []);
    assert_eq!(respond(&mut epochs, 3, 2, 8), [Output::Unconfirmed(read(1))]);
    assert!(epochs.reads.is_empty() && epochs.deadline().is_none());
}

#[test]
fn a_response_to_an_earlier_process_is_ignored() {
    let (mut epochs, mut out) = (informed(), Vec::new());
    assert!(epochs.read(Time(1), read(1), &confirmed_at([11; 3])));
    wake(&mut epochs, 1);
    let (incarnation, count) = (0, 2);
    for from in 1..=3 {
        epochs.respond(host(from), (Counter { incarnation, count }, counter(7)), 10, &mut out);
    }
    assert_eq!(out, []);
}

#[test]
fn silent_or_slow_replicas_delay_only_the_first_read() {
    let mut epochs = informed();
    assert!(epochs.read(Time(1), read(1), &confirmed_at([11; 3])));
    wake(&mut epochs, 1);
    respond(&mut epochs, 1, 2, 7);
    assert_eq!(epochs.deadline(), Some(Time(1 + TIMEOUT)));
    assert_eq!(wake(&mut epochs, 1 + TIMEOUT), [Output::Unconfirmed(read(1))]);
    assert_eq!(respond(&mut epochs, 2, 2, 7), []);
    assert!(!epochs.read(Time(200), read(2), &confirmed_at([99; 3])));
    assert_eq!(wake(&mut epochs, 200).len(), 2);
    assert!(!epochs.read(Time(201), read(3), &confirmed_at([99; 3])));
    assert_eq!(wake(&mut epochs, 201), [], "one request at a time to each");
}

#[test]
fn a_takeover_changes_only_the_epoch_of_its_host_and_none_comes_back() {
    let mut takeovers = Takeovers::default();
    let epochs = [Displaced::Nobody, Displaced::Host(host(1)), Displaced::Everybody].map(|displaced| {
        takeovers.count(displaced);
        (takeovers.of(host(1)), takeovers.of(host(2)))
    });
    assert_eq!(epochs, [(0, 0), (1, 0), (2, 2)]);
}
