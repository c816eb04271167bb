//! Shares, order of service and cancellation, with futures that the tests poll by hand.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use super::*;

type Permits = FairPermits<u32, u32>;
type Waiter<'a> = Pin<Box<dyn Future<Output = Permit<u32, u32>> + 'a>>;

/// Takes all that `key` gets, with a new member for each permit.
fn fill(permits: &Permits, key: u32) -> Vec<Permit<u32, u32>> {
    (0..)
        .map_while(|member| permits.try_acquire(&key, &member, 1))
        .collect()
}

fn poll(waiter: &mut Waiter<'_>) -> Option<Permit<u32, u32>> {
    match waiter.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(permit) => Some(permit),
        Poll::Pending => None,
    }
}

fn wait(permits: &Permits, key: u32, member: u32) -> Waiter<'_> {
    let mut waiter: Waiter<'_> = Box::pin(async move { permits.acquire(&key, &member, 1).await });
    assert!(poll(&mut waiter).is_none(), "{key}/{member} has to wait");
    waiter
}

#[test]
fn one_key_gets_half_and_many_stalled_keys_leave_room() {
    let permits = Permits::new(1024);
    let held: Vec<_> = (0..32).map(|key| fill(&permits, key)).collect();
    assert_eq!(held[0].len(), 512);
    assert!(permits.try_acquire(&99, &0, 1).is_some());
    let rest: Vec<_> = (32..1024).map(|key| fill(&permits, key)).collect();
    assert_eq!(permits.held(), 1024);
    drop((held, rest));
    assert_eq!((permits.held(), lock(&permits.0).keys.len()), (0, 0));
}

#[test]
fn one_member_leaves_room_in_its_key_however_much_other_keys_hold() {
    for others in 0..4 {
        let permits = Permits::new(1000);
        let _others: Vec<_> = (0..others).map(|key| fill(&permits, key)).collect();
        let greedy: Vec<_> = std::iter::from_fn(|| permits.try_acquire(&9, &0, 1)).collect();
        assert!(others > 0 || greedy.len() / 10 == 36, "{}", greedy.len());
        assert!(permits.try_acquire(&9, &1, 1).is_some(), "{others}");
    }
}

#[test]
fn keys_and_their_members_take_turns() {
    let permits = Permits::new(1);
    let mut held = permits.try_acquire(&9, &9, 1);
    let arrivals = [(0, 0), (0, 0), (0, 0), (0, 1), (1, 0), (1, 0)];
    let mut waiters = Vec::from(arrivals.map(|(key, member)| wait(&permits, key, member)));
    let mut order = Vec::new();
    while !waiters.is_empty() {
        drop(held);
        let granted = |(index, waiter)| Some((index, poll(waiter)?));
        let (index, permit) = waiters.iter_mut().enumerate().find_map(granted).unwrap();
        drop(waiters.remove(index));
        order.push((permit.key, permit.member));
        held = Some(permit);
    }
    assert_eq!(order, [(0, 0), (1, 0), (0, 1), (1, 0), (0, 0), (0, 0)]);
}

#[test]
fn a_key_whose_member_is_at_its_share_does_not_block_the_queue() {
    let permits = Permits::new(100);
    let _single = permits.try_acquire(&0, &0, 20);
    let _many = permits.try_acquire(&1, &0, 21);
    let [released, _kept] = [(2, 1), (3, 26)].map(|(key, weight)| permits.try_acquire(&key, &0, weight).unwrap());
    let (mut first, mut second) = (wait(&permits, 0, 0), wait(&permits, 1, 1));
    drop(released);
    assert!(poll(&mut first).is_none());
    assert!(poll(&mut second).is_some());
}

#[test]
fn a_dropped_waiter_passes_its_permit_on_whether_or_not_it_was_granted() {
    let permits = Permits::new(1);
    let held = permits.try_acquire(&0, &0, 1);
    let [queued, granted, mut last] = [1, 2, 3].map(|key| wait(&permits, key, 0));
    drop(queued);
    drop(held);
    assert!(poll(&mut last).is_none());
    drop(granted);
    assert!(poll(&mut last).is_some());
    assert_eq!((permits.held(), lock(&permits.0).keys.len()), (0, 0));
}

#[test]
fn a_permit_above_the_capacity_is_granted_and_can_be_returned_in_parts() {
    let permits = Permits::new(100);
    let mut large = permits.try_acquire(&0, &0, 150).unwrap();
    let mut waiter = wait(&permits, 1, 0);
    drop(large.split_off(10));
    let _small = poll(&mut waiter).unwrap();
    large.merge(permits.try_acquire(&0, &0, 5).unwrap());
    assert_eq!((large.weight(), permits.held()), (15, 16));
    drop(large);
    assert_eq!(permits.held(), 1);
}
