//! Tests of admission control: goodput and latency in the [model](super::model), and the rules one by one.

use super::model::{Clients, MS, SECOND, run};
use super::*;

const TIMEOUT: u64 = 10 * SECOND;

#[test]
fn a_closed_loop_is_queued_and_never_refused() {
    for connections in [64, 256, 2_000, 8_000] {
        let [seen] = run(None, 4, [Clients::closed(connections)]);
        assert!(seen.refused == 0 && seen.goodput >= 95, "{connections}: {seen:?}");
    }
}

#[test]
fn an_open_loop_below_capacity_is_never_refused() {
    for cost in [MS / 10, MS, 50 * MS] {
        let clients = Clients {
            cost,
            ..Clients::open(75)
        };
        let [seen] = run(None, 20_000 * cost / SECOND, [clients]);
        assert!(seen.refused == 0 && seen.goodput >= 70, "{cost} ns: {seen:?}");
    }
}

#[test]
fn sustained_overload_is_shed_and_the_rest_is_answered_within_its_deadline() {
    for (cost, percent) in [(MS, 200), (MS, 1_000), (20 * MS, 200), (100 * MS, 200)] {
        let clients = Clients {
            cost,
            ..Clients::open(percent)
        };
        let [seen] = run(None, if cost > MS { 120 } else { 20 }, [clients]);
        assert!(
            seen.refused > 0 && seen.goodput >= 85,
            "{cost} ns, {percent} %: {seen:?}"
        );
        assert!(seen.slowest < TIMEOUT, "{cost} ns, {percent} %: {seen:?}");
    }
}

#[test]
fn refusals_do_not_crowd_out_work_under_a_tight_target() {
    for clients in [Clients::open(200), Clients::open(1_000), Clients::closed(2_000)] {
        let [seen] = run(Some(10 * MS), 6, [clients]);
        assert!(seen.refused > 0 && seen.goodput >= 70, "{clients:?}: {seen:?}");
    }
}

#[test]
fn thousands_of_refused_connections_do_not_crowd_out_a_slow_hosts_work() {
    let clients = Clients {
        cost: MS,
        ..Clients::closed(10_000)
    };
    let [seen] = run(Some(10 * MS), 20, [clients]);
    assert!(seen.refused > 0 && seen.goodput >= 85, "{seen:?}");
}

#[test]
fn a_latency_target_bounds_the_latency_of_answered_calls() {
    let [seen] = run(Some(10 * MS), 4, [Clients::open(150)]);
    assert!(seen.refused > 0 && seen.slowest < 30 * MS, "{seen:?}");
}

#[test]
fn blocked_calls_neither_wait_nor_take_the_place_of_others() {
    let sleepers = Clients {
        blocked: 2 * SECOND,
        ..Clients::closed(3_000)
    };
    let [alone] = run(None, 8, [sleepers]);
    assert!(alone.refused == 0 && alone.slowest < 2_100 * MS, "{alone:?}");
    let [sleepers, busy] = run(None, 8, [sleepers, Clients::closed(500)]);
    assert_eq!((sleepers.refused, busy.refused), (0, 0));
    assert!(sleepers.goodput + busy.goodput >= 95, "{sleepers:?}, {busy:?}");
}

#[test]
fn a_flooded_grain_does_not_delay_others() {
    for cost in [MS / 10, 5 * MS] {
        let flood = Clients {
            is_flood: true,
            cost,
            ..Clients::closed(5_000)
        };
        let [flood, others] = run(None, 6, [flood, Clients::open(25)]);
        assert!(flood.answered > 0 && flood.refused > 0, "{cost} ns: {flood:?}");
        assert!(others.refused == 0 && others.goodput >= 24, "{cost} ns: {others:?}");
        assert!(others.slowest < 100 * MS, "{cost} ns: {others:?}");
    }
}

fn with_slots(slots: usize) -> Admission {
    Admission::new(Settings {
        slots,
        ..Settings::of_threads(1)
    })
}

#[test]
fn a_short_deadline_goes_first_and_is_refused_at_its_middle() {
    let (mut admission, mut out) = (with_slots(1), Vec::new());
    let timeouts = [(1, TIMEOUT), (2, TIMEOUT), (3, SECOND), (4, SECOND)];
    let [first, _, short, late] =
        timeouts.map(|(grain, timeout)| admission.arrive(Time(0), Source::Client, grain, timeout).0);
    admission.leave(Time(MS), first, None, &mut out);
    admission.probed(Time(500 * MS), SECOND, &mut out);
    assert_eq!(out, [(short, Verdict::Start)]);
    admission.probed(Time(501 * MS), SECOND, &mut out);
    assert_eq!(out[1..], [(late, Verdict::Refuse)]);
    assert!(admission.has_waiting());
}

#[test]
fn a_flooded_grain_and_peers_do_not_use_the_slots_of_other_clients() {
    let mut admission = with_slots(16);
    let mut starts = |source, grain| admission.arrive(Time(0), source, grain, TIMEOUT).1;
    let flood = (0..100).filter(|_| starts(Source::Client, 0)).count();
    assert_eq!(flood, usize::from(CALLS_PER_GRAIN) + 16);
    assert_eq!((1..100).filter(|grain| starts(Source::Peer, *grain)).count(), 16);
    assert_eq!((1..100).filter(|grain| starts(Source::Client, *grain)).count(), 8);
}

#[test]
fn nothing_is_left_when_all_calls_have_left_or_been_refused() {
    let (mut admission, mut out) = (with_slots(4), Vec::new());
    let arrive = |call: u64| admission.arrive(Time(0), Source::Client, call % 3, (1 + call % 2) * TIMEOUT);
    let mut tickets: Vec<Ticket> = (0..100).map(arrive).map(|(ticket, _)| ticket).collect();
    (0..10).for_each(|_| admission.probed(Time(6 * SECOND), 0, &mut out));
    tickets.retain(|ticket| !out.contains(&(*ticket, Verdict::Refuse)));
    assert!(tickets.len() < 60 && admission.has_waiting());
    for ticket in tickets.into_iter().rev() {
        admission.leave(Time(6 * SECOND), ticket, None, &mut out);
    }
    assert!(!admission.has_waiting());
    assert!(admission.lanes.iter().all(|lane| (lane.running, lane.limit) == (0, 4)));
    assert!(admission.per_grain.iter().all(|calls| *calls == 0));
}
