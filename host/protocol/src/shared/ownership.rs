//! The grains that this host owns in the shared store, and the batching of their requests.
//!
//! ```text
//! Queued -> Acquiring -> Active -> Releasing -> gone
//!               '-> held by another host
//! ```
//!
//! A grain has at most one write in flight, so its commits arrive in order on whichever connection. Its next activation
//! on this host waits until the previous one is released.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use granary_core::id::{Ballot, GrainId, GrainName, HostId, Seq};
use granary_core::message::Token;
use granary_core::time::Time;

use super::request::{Acquire, Acquired, Append, Owner, Request, Response, body};
use crate::cluster::{ActivationEvent, OpenError, Output};
use crate::directory::LocateRequest;
use crate::replication::messages::Proposal;

/// Appends in flight. One at a time makes the largest batches, so others start only for the two reasons below.
const APPENDS: usize = 4;
/// So many waiting grains are worth a transaction of their own: they cost the database about as much as the transaction
/// does, and its wait for the disk and the standbys overlaps with that of the others.
pub const FULL_BATCH: usize = 16;
/// An append that takes longer than this is large, blocked or far away, and others do not wait for it.
const SLOW_NANOS: u64 = 5_000_000;
/// Grains in a request, which bounds how long it holds its locks.
const BATCH_GRAINS: usize = 2048;
/// Bytes after which an append takes no further grain.
const BATCH_BYTES: u64 = 4 << 20;
/// The time after which an append counts as stalled, and the allowance for each of its bytes (16 MB/s).
const STALL_NANOS: u64 = 3_000_000_000;
const NANOS_PER_BYTE: u64 = 64;
/// Reads and directory lookups that wait for the store. Stops an outage from filling the memory.
const WAITING_LIMIT: usize = 1 << 17;

/// What the directory has to hear.
#[derive(Debug)]
pub(super) enum Note {
    Activated(GrainId, Ballot),
    Deactivated(GrainId, Ballot),
    Holder(LocateRequest, Option<Ballot>),
}

pub(super) struct Effects<'a> {
    pub(super) out: &'a mut Vec<Output>,
    pub(super) notes: &'a mut Vec<Note>,
}

#[derive(Debug, Default)]
pub(super) struct Ownership {
    lives: BTreeMap<GrainId, Life>,
    to_acquire: BTreeMap<GrainId, Acquire>,
    to_append: VecDeque<GrainId>,
    to_release: VecDeque<(GrainId, u64)>,
    to_check: BTreeMap<GrainId, Check>,
    /// Activations to check although nobody waits for that.
    doubted: Vec<GrainId>,
    waiting: usize,
    pending_bytes: u64,
    is_acquiring: bool,
    is_releasing: bool,
    /// The appends in flight, oldest first, each with the time when it was sent and when it counts as stalled.
    appending: Vec<(Arc<Request>, Time, Time)>,
    /// The checks of the lookup in flight.
    checking: Option<BTreeMap<GrainId, Check>>,
}

#[derive(Debug)]
struct Life {
    /// `None` once the activation has been told that it is over.
    token: Option<Token>,
    phase: Phase,
    is_closing: bool,
    ballot: Ballot,
    committed: Seq,
    proposed: Seq,
    queued: Vec<Proposal>,
    is_appending: bool,
    /// Reads whose ballot is confirmed, and that wait for a commit which they have seen.
    reads: Vec<(Token, Seq)>,
    next: Option<Box<(Token, GrainName)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Queued,
    Acquiring,
    Active,
    Releasing,
}

/// Who waits for a lookup of one grain's owner.
#[derive(Debug, Default)]
struct Check {
    reads: Vec<(Token, Ballot, Seq)>,
    locates: Vec<LocateRequest>,
    /// What the lookup should find, as known when it was sent.
    expected: Option<Owner>,
}

impl Ownership {
    pub(super) fn len(&self) -> usize {
        self.lives.len()
    }

    pub(super) fn pending_bytes(&self) -> u64 {
        self.pending_bytes
    }

    pub(super) fn is_stalled(&self, now: Time) -> bool {
        self.appending.iter().any(|(_, _, stalled)| *stalled <= now)
    }

    pub(super) fn open(&mut self, token: Token, name: GrainName, to: &mut Effects<'_>) {
        let grain = name.id();
        let Some(life) = self.lives.get_mut(&grain) else {
            return self.begin(grain, token, name);
        };
        if let Some(displaced) = life.next.replace(Box::new((token, name))) {
            refuse(displaced.0, OpenError::Over, to);
        }
        life.tell_over(to);
        self.wind_down(grain, to);
    }

    pub(super) fn close(&mut self, grain: GrainId, to: &mut Effects<'_>) {
        let Some(life) = self.lives.get_mut(&grain) else { return };
        if let Some(next) = life.next.take() {
            refuse(next.0, OpenError::Over, to);
        }
        self.wind_down(grain, to);
    }

    pub(super) fn propose(&mut self, grain: GrainId, proposal: Proposal) {
        let life = self.lives.get_mut(&grain);
        let Some(life) = life.filter(|life| life.is_serving()) else {
            return;
        };
        if life.queued.is_empty() && !life.is_appending {
            self.to_append.push_back(grain);
        }
        self.pending_bytes += body(&proposal).len() as u64;
        life.proposed = proposal.seq;
        life.queued.push(proposal);
    }

    /// Confirms a read that the activation `by` has served after the commit `sees`. `None` stands for the present
    /// activation and its last commit.
    pub(super) fn read(&mut self, token: Token, grain: GrainId, seen: Option<(Ballot, Seq)>, out: &mut Vec<Output>) {
        let life = self.lives.get(&grain).filter(|life| life.is_serving());
        let Some(life) = life.filter(|_| self.waiting < WAITING_LIMIT) else {
            return confirm(token, false, out);
        };
        let (by, sees) = seen.unwrap_or((life.ballot, life.proposed));
        self.waiting += 1;
        self.to_check.entry(grain).or_default().reads.push((token, by, sees));
    }

    /// Looks up a grain's owner for the directory. Returns false if too many lookups wait.
    pub(super) fn look_up(&mut self, locate: &LocateRequest) -> bool {
        if self.waiting >= WAITING_LIMIT {
            return false;
        }
        let locates = &mut self.to_check.entry(locate.grain).or_default().locates;
        if !locates.contains(locate) {
            self.waiting += 1;
            locates.push(locate.clone());
        }
        true
    }

    pub(super) fn verify(&mut self, grain: GrainId) {
        self.to_check.entry(grain).or_default();
    }

    pub(super) fn doubt(&mut self) {
        self.doubted = self.lives.keys().copied().collect();
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.gathers_until().filter(|_| !self.to_append.is_empty())
    }

    /// When the next append may start beside those in flight, if there are any and one more is allowed.
    pub(super) fn gathers_until(&self) -> Option<Time> {
        let (_, sent, _) = self.appending.last().filter(|_| self.appending.len() < APPENDS)?;
        Some(sent.plus_nanos(SLOW_NANOS))
    }

    pub(super) fn next_request(&mut self, now: Time) -> Option<Arc<Request>> {
        if let Some(append) = self.next_append(now) {
            return Some(append);
        }
        let request = self.next_check().or_else(|| self.next_acquire());
        request.or_else(|| self.next_release()).map(Arc::new)
    }

    pub(super) fn answered(
        &mut self,
        request: &Arc<Request>,
        response: Response,
        has_gone: &dyn Fn(HostId) -> bool,
        to: &mut Effects<'_>,
    ) {
        match (&**request, response) {
            (Request::Acquire(asked), Response::Acquired(outcomes)) => {
                self.is_acquiring = false;
                for (asked, outcome) in asked.iter().zip(outcomes) {
                    self.acquired(asked, outcome, has_gone, to);
                }
            }
            (Request::Append(appends), Response::Appended(outcomes)) => {
                self.appending.retain(|(sent, ..)| !Arc::ptr_eq(sent, request));
                for (append, is_accepted) in appends.iter().zip(outcomes) {
                    self.appended(append, is_accepted, to);
                }
            }
            (Request::Release(grains), Response::Released) => {
                self.is_releasing = false;
                grains.iter().for_each(|(grain, _)| self.end(*grain, to));
            }
            (Request::Owners(_), Response::Owners(owners)) => {
                for ((grain, check), owner) in self.checking.take().into_iter().flatten().zip(owners) {
                    self.checked(grain, check, owner, to);
                }
            }
            (_, response) => unreachable!("the store has answered another request: {response:?}"),
        }
    }

    fn next_append(&mut self, now: Time) -> Option<Arc<Request>> {
        let is_worth_it = self.appending.is_empty()
            || (self.to_append.len() >= FULL_BATCH && self.appending.len() < APPENDS)
            || self.deadline().is_some_and(|due| due <= now);
        if self.to_append.is_empty() || !is_worth_it {
            return None;
        }
        let (mut appends, mut bytes) = (Vec::with_capacity(self.to_append.len().min(BATCH_GRAINS)), 0);
        while appends.len() < BATCH_GRAINS
            && bytes < BATCH_BYTES
            && let Some(grain) = self.to_append.pop_front()
        {
            let life = self.lives.get_mut(&grain).expect("a life outlasts its commits");
            life.is_appending = true;
            bytes += size(&life.queued);
            appends.push(Append {
                grain,
                ballot: life.ballot.counter,
                commits: std::mem::take(&mut life.queued),
            });
        }
        appends.sort_unstable_by_key(|append| append.grain);
        let request = Arc::new(Request::Append(appends));
        let stalled = now.plus_nanos(STALL_NANOS + bytes * NANOS_PER_BYTE);
        self.appending.push((request.clone(), now, stalled));
        Some(request)
    }

    fn next_check(&mut self) -> Option<Request> {
        if self.checking.is_some() || (self.to_check.is_empty() && self.doubted.is_empty()) {
            return None;
        }
        let mut checks = std::mem::take(&mut self.to_check);
        for grain in self.doubted.split_off(self.doubted.len().saturating_sub(BATCH_GRAINS)) {
            checks.entry(grain).or_default();
        }
        for (grain, check) in &mut checks {
            let life = self.lives.get(grain).filter(|life| life.is_serving());
            check.expected = life.map(|life| Owner {
                ballot: life.ballot,
                seq: life.committed,
            });
        }
        Some(Request::Owners(self.checking.insert(checks).keys().copied().collect()))
    }

    fn next_acquire(&mut self) -> Option<Request> {
        if self.is_acquiring || self.to_acquire.is_empty() {
            return None;
        }
        self.is_acquiring = true;
        let asked = std::mem::take(&mut self.to_acquire);
        for grain in asked.keys() {
            self.lives
                .entry(*grain)
                .and_modify(|life| life.phase = Phase::Acquiring);
        }
        Some(Request::Acquire(asked.into_values().collect()))
    }

    fn next_release(&mut self) -> Option<Request> {
        if self.is_releasing || self.to_release.is_empty() {
            return None;
        }
        self.is_releasing = true;
        let count = self.to_release.len().min(BATCH_GRAINS);
        let mut grains: Vec<_> = self.to_release.drain(..count).collect();
        grains.sort_unstable();
        Some(Request::Release(grains))
    }

    fn begin(&mut self, grain: GrainId, token: Token, name: GrainName) {
        let life = Life {
            token: Some(token),
            phase: Phase::Queued,
            is_closing: false,
            ballot: Ballot::LEAST,
            committed: Seq(0),
            proposed: Seq(0),
            queued: Vec::new(),
            is_appending: false,
            reads: Vec::new(),
            next: None,
        };
        self.lives.insert(grain, life);
        self.to_acquire.insert(grain, Acquire { name, preempts: None });
    }

    fn acquired(
        &mut self,
        asked: &Acquire,
        outcome: Acquired,
        has_gone: &dyn Fn(HostId) -> bool,
        to: &mut Effects<'_>,
    ) {
        let grain = asked.name.id();
        let life = self.lives.get_mut(&grain).expect("a life outlasts its requests");
        match outcome {
            Acquired::Held(holder) if has_gone(holder.host) && !life.is_closing => {
                life.phase = Phase::Queued;
                let (name, preempts) = (asked.name.clone(), Some(holder));
                self.to_acquire.insert(grain, Acquire { name, preempts });
            }
            Acquired::Held(holder) => {
                if let Some(token) = life.token.take() {
                    refuse(token, OpenError::Held(holder.host), to);
                }
                self.end(grain, to);
            }
            Acquired::Owned(opened, _) => {
                if life.is_closing {
                    life.tell_over(to);
                }
                life.committed = opened.head.map_or(Seq(0), |head| head.seq);
                (life.phase, life.ballot, life.proposed) = (Phase::Active, opened.ballot, life.committed);
                match life.token {
                    Some(token) => {
                        to.notes.push(Note::Activated(grain, opened.ballot));
                        let opened = Ok(opened);
                        to.out.push(Output::Opened { token, opened });
                    }
                    None => self.wind_down(grain, to),
                }
            }
        }
    }

    fn appended(&mut self, append: &Append, is_accepted: bool, to: &mut Effects<'_>) {
        let grain = append.grain;
        let life = self.lives.get_mut(&grain).expect("a life outlasts its requests");
        life.is_appending = false;
        self.pending_bytes -= size(&append.commits);
        let Some(last) = append.commits.last().filter(|_| is_accepted) else {
            self.pending_bytes -= size(&std::mem::take(&mut life.queued));
            return self.fence(grain, to);
        };
        life.committed = last.seq;
        if let Some(token) = life.token {
            let event = ActivationEvent::Committed(last.seq);
            to.out.push(Output::Event { token, event });
        }
        for (token, _) in life.reads.extract_if(.., |(_, sees)| *sees <= last.seq) {
            confirm(token, true, to.out);
        }
        if !life.queued.is_empty() {
            self.to_append.push_back(grain);
        } else if life.is_closing {
            self.wind_down(grain, to);
        }
    }

    fn checked(&mut self, grain: GrainId, check: Check, owner: Option<Owner>, to: &mut Effects<'_>) {
        self.waiting -= check.reads.len() + check.locates.len();
        let holder = owner.map(|owner| owner.ballot);
        let locates = check.locates.into_iter();
        to.notes.extend(locates.map(|locate| Note::Holder(locate, holder)));

        let expected = check.expected;
        let is_current = |life: &&mut Life| life.is_serving() && expected.is_some_and(|it| it.ballot == life.ballot);
        let mut life = self.lives.get_mut(&grain).filter(is_current);
        // A store that has lost commits in a failover still has the ballot, but an earlier head.
        let is_owner = holder == expected.map(|it| it.ballot) && owner.map(|it| it.seq) >= expected.map(|it| it.seq);
        for (token, by, sees) in check.reads {
            match life.as_mut().filter(|life| is_owner && life.ballot == by) {
                Some(life) if sees > life.committed => life.reads.push((token, sees)),
                found => confirm(token, found.is_some(), to.out),
            }
        }
        if life.is_some() && !is_owner {
            self.fence(grain, to);
        }
    }

    /// Ends an activation that no longer owns its grain. Routing learns that at once.
    fn fence(&mut self, grain: GrainId, to: &mut Effects<'_>) {
        let Some(life) = self.lives.get_mut(&grain) else { return };
        life.tell_over(to);
        to.notes.push(Note::Deactivated(grain, life.ballot));
        self.wind_down(grain, to);
    }

    /// Takes no more commits, and releases the grain once those in flight have their outcome.
    fn wind_down(&mut self, grain: GrainId, to: &mut Effects<'_>) {
        let Some(life) = self.lives.get_mut(&grain) else { return };
        life.is_closing = true;
        match life.phase {
            Phase::Queued => {
                self.to_acquire.remove(&grain);
                self.end(grain, to);
            }
            Phase::Active if life.queued.is_empty() && !life.is_appending => {
                life.phase = Phase::Releasing;
                self.to_release.push_back((grain, life.ballot.counter));
            }
            Phase::Acquiring | Phase::Active | Phase::Releasing => {}
        }
    }

    fn end(&mut self, grain: GrainId, to: &mut Effects<'_>) {
        let Some(mut life) = self.lives.remove(&grain) else {
            return;
        };
        life.tell_over(to);
        to.notes.push(Note::Deactivated(grain, life.ballot));
        if let Some(next) = life.next {
            self.begin(grain, next.0, next.1);
        }
    }
}

impl Life {
    fn is_serving(&self) -> bool {
        self.phase == Phase::Active && !self.is_closing
    }

    fn tell_over(&mut self, to: &mut Effects<'_>) {
        self.reads
            .drain(..)
            .for_each(|(token, _)| confirm(token, false, to.out));
        let Some(token) = self.token.take() else { return };
        match self.phase {
            Phase::Queued | Phase::Acquiring => refuse(token, OpenError::Over, to),
            Phase::Active | Phase::Releasing => {
                let event = ActivationEvent::Over;
                to.out.push(Output::Event { token, event });
            }
        }
    }
}

fn size(commits: &[Proposal]) -> u64 {
    commits.iter().map(|commit| body(commit).len() as u64).sum()
}

fn refuse(token: Token, error: OpenError, to: &mut Effects<'_>) {
    let opened = Err(error);
    to.out.push(Output::Opened { token, opened });
}

fn confirm(token: Token, is_confirmed: bool, out: &mut Vec<Output>) {
    out.push(Output::Confirmed { token, is_confirmed });
}
