//! A weighted semaphore that is shared fairly among keys, and among the members of each key.
//!
//! A fixed limit per key does not isolate keys: two stalled keys with half of the permits each leave none. This is a
//! dynamic threshold instead. While the fraction `f` of the capacity is free, a key gets more only if it holds less than
//! `2f²` of the capacity. So one key can take half, and each further key a smaller part of the rest: it takes more than
//! `√capacity` stalled keys to use up every permit. The same rule divides what a key may still take among its members,
//! which limits a key's only member to 36 % of the capacity.
//!
//! Among waiters, the key that holds least goes first, then its member that holds least. Ties take turns, and one
//! member's waiters are served in order.
//!
//! Admission does not depend on the weight, so small requests cannot starve a large one. In return, the last permit may
//! exceed a share or the capacity by its own weight.
//!
//! **Not here:** a bound on the number of waiters, and deadlock avoidance for holders that wait for more.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::oneshot;

/// Permits for keys `K` with members `M`, such as origins and the grains that call them.
#[derive(Debug)]
pub struct FairPermits<K, M = ()>(Arc<Mutex<State<K, M>>>);

/// A part of the capacity, which returns when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Permit<K: Ord + Clone, M: Ord + Clone = ()> {
    state: Arc<Mutex<State<K, M>>>,
    key: K,
    member: M,
    weight: usize,
    /// Set while `acquire` waits, so that dropping its future leaves the queue.
    ticket: Option<u64>,
}

/// The order of service: the weight held, then the time of the last grant.
type Rank = (usize, u64);

#[derive(Debug)]
struct State<K, M> {
    capacity: usize,
    held: usize,
    /// The source of tickets and turns.
    clock: u64,
    /// Only those that hold or wait.
    keys: BTreeMap<K, Key<M>>,
    waiting: BTreeMap<Rank, K>,
}

#[derive(Debug)]
struct Key<M> {
    held: usize,
    turn: u64,
    members: BTreeMap<M, Member>,
    waiting: BTreeMap<Rank, M>,
}

#[derive(Debug)]
struct Member {
    held: usize,
    turn: u64,
    /// Weights by ticket.
    waiters: BTreeMap<u64, (usize, oneshot::Sender<()>)>,
}

impl<K: Ord + Clone, M: Ord + Clone> FairPermits<K, M> {
    /// A capacity of 0 counts as 1.
    pub fn new(capacity: usize) -> Self {
        FairPermits(Arc::new(Mutex::new(State {
            capacity: capacity.max(1),
            held: 0,
            clock: 0,
            keys: BTreeMap::new(),
            waiting: BTreeMap::new(),
        })))
    }

    /// Waits until `member` of `key` is within its share. Cancel safe.
    pub async fn acquire(&self, key: &K, member: &M, weight: usize) -> Permit<K, M> {
        let (ticket, granted) = {
            let mut state = lock(&self.0);
            if state.try_take(key, member, weight) {
                return self.permit(key, member, weight, None);
            }
            let (ticket, (grant, granted)) = (state.tick(), oneshot::channel());
            state.update(key, member, |member| member.waiters.insert(ticket, (weight, grant)));
            (ticket, granted)
        };
        let mut permit = self.permit(key, member, weight, Some(ticket));
        granted.await.expect("a waiter is granted before it is removed");
        permit.ticket = None;
        permit
    }

    /// Returns `None` where [`acquire`](Self::acquire) would wait.
    pub fn try_acquire(&self, key: &K, member: &M, weight: usize) -> Option<Permit<K, M>> {
        let is_taken = lock(&self.0).try_take(key, member, weight);
        is_taken.then(|| self.permit(key, member, weight, None))
    }

    /// How many of a member's calls of [`acquire`](Self::acquire) are waiting.
    pub fn waiters(&self, key: &K, member: &M) -> usize {
        let state = lock(&self.0);
        let member = state.keys.get(key).and_then(|key| key.members.get(member));
        member.map_or(0, |member| member.waiters.len())
    }

    /// The weight of all permits.
    pub fn held(&self) -> usize {
        lock(&self.0).held
    }

    fn permit(&self, key: &K, member: &M, weight: usize, ticket: Option<u64>) -> Permit<K, M> {
        Permit {
            state: self.0.clone(),
            key: key.clone(),
            member: member.clone(),
            weight,
            ticket,
        }
    }
}

impl<K: Ord + Clone, M: Ord + Clone> Permit<K, M> {
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// Moves the weight above `keep` into a permit of its own.
    pub fn split_off(&mut self, keep: usize) -> Self {
        let weight = self.weight.saturating_sub(keep);
        self.weight -= weight;
        Permit {
            state: self.state.clone(),
            key: self.key.clone(),
            member: self.member.clone(),
            weight,
            ticket: None,
        }
    }

    /// Takes over the weight of `other`. Panics unless that has the same source, key and member.
    pub fn merge(&mut self, mut other: Self) {
        let is_alike = Arc::ptr_eq(&self.state, &other.state) && self.key == other.key && self.member == other.member;
        assert!(is_alike, "only permits of one holder can be merged");
        self.weight += std::mem::take(&mut other.weight);
    }
}

impl<K: Ord + Clone, M: Ord + Clone> Drop for Permit<K, M> {
    fn drop(&mut self) {
        if self.weight == 0 && self.ticket.is_none() {
            return;
        }
        let mut state = lock(&self.state);
        state.update(&self.key, &self.member, |member| {
            // A waiter that is no longer queued was granted its weight, even if its future never saw that.
            if self.ticket.and_then(|ticket| member.waiters.remove(&ticket)).is_none() {
                member.held -= self.weight;
            }
        });
        state.serve_waiters();
    }
}

impl<K: Ord + Clone, M: Ord + Clone> State<K, M> {
    /// Overtakes nobody: a member with waiters is beyond its share, or they would have been served.
    fn try_take(&mut self, key: &K, member: &M, weight: usize) -> bool {
        let key_state = self.keys.get(key);
        let member_state = key_state.and_then(|key| key.members.get(member));
        let of_key = self.headroom(self.free(), key_state.map_or(0, |key| key.held));
        let is_admitted = self.headroom(of_key, member_state.map_or(0, |member| member.held)) > 0;
        if is_admitted {
            self.update(key, member, |member| member.held += weight);
        }
        is_admitted
    }

    fn serve_waiters(&mut self) {
        while let Some((key, member)) = self.next_waiter() {
            self.update(&key, &member, |member| {
                let (_, (weight, grant)) = member.waiters.pop_first().expect("a ranked member has a waiter");
                member.held += weight;
                // If the future is being dropped, its permit gives the weight back.
                let _ = grant.send(());
            });
        }
    }

    fn next_waiter(&self) -> Option<(K, M)> {
        let keys = self.waiting.iter();
        let keys = keys.map(|((held, _), key)| (key, self.headroom(self.free(), *held)));
        keys.take_while(|(_, room)| *room > 0).find_map(|(key, room)| {
            let ((held, _), member) = self.keys[key].waiting.first_key_value()?;
            (self.headroom(room, *held) > 0).then(|| (key.clone(), member.clone()))
        })
    }

    fn free(&self) -> u128 {
        self.capacity.saturating_sub(self.held) as u128
    }

    /// How far a holder is below its threshold while `room` is left at the level above it.
    fn headroom(&self, room: u128, held: usize) -> u128 {
        let threshold = room.saturating_mul(2 * room).div_ceil(self.capacity as u128);
        threshold.saturating_sub(held as u128)
    }

    /// Changes a member, and keeps the sums, the ranks and the set of entries in step with it.
    fn update<T>(&mut self, key: &K, member: &M, change: impl FnOnce(&mut Member) -> T) -> T {
        let turn = self.tick();
        let of_key = self.keys.entry(key.clone()).or_insert_with(|| Key {
            held: 0,
            turn,
            members: BTreeMap::new(),
            waiting: BTreeMap::new(),
        });
        let of_member = of_key.members.entry(member.clone()).or_insert_with(|| Member {
            held: 0,
            turn,
            waiters: BTreeMap::new(),
        });
        self.waiting.remove(&(of_key.held, of_key.turn));
        of_key.waiting.remove(&(of_member.held, of_member.turn));

        let before = of_member.held;
        let result = change(of_member);
        of_key.held = of_key.held - before + of_member.held;
        self.held = self.held - before + of_member.held;
        if of_member.held > before {
            (of_key.turn, of_member.turn) = (turn, turn);
        }

        if !of_member.waiters.is_empty() {
            of_key.waiting.insert((of_member.held, of_member.turn), member.clone());
        } else if of_member.held == 0 {
            of_key.members.remove(member);
        }
        if !of_key.waiting.is_empty() {
            self.waiting.insert((of_key.held, of_key.turn), key.clone());
        } else if of_key.members.is_empty() {
            self.keys.remove(key);
        }
        result
    }

    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }
}

fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().expect("no panic under this lock")
}
