//! The activation machine: a grain in memory.
//!
//! The activation holds the mailbox, lets one turn run at a time, and numbers commits. Replies stay back until
//! everything they could see is durable. Turns of a grain don't wait for each other's commits: later turns run while
//! earlier replies wait for the disk (*pipelining*, bounded by [`Limits`]).
//!
//! # What a reply waits for
//!
//! The *horizon* is the highest place in the commit log that this activation's state depends on. The activation's own
//! commits count when its type promises `committed`. The commits of every grain whose reply one of its turns has seen
//! count, too. A reply to the outside leaves when the horizon, as it was at the end of its turn, is durable. A reply to
//! a grain on the same host leaves at once and carries the horizon along, so the caller's own replies wait for it.
//!
//! # A turn that fails
//!
//! A turn that traps or exceeds a limit leaves no trace: its memory is restored in place, or else its instance is
//! rebuilt from the commits of the turns that ended well, durable or not. A later trap never undoes those commits.
//!
//! # An upgrade
//!
//! A grain whose type has another revision than the one that runs is upgraded before its next turn. Turns stop, and
//! their changes become durable. Old code saves the state, new code loads it, and one commit switches
//! ([`Output::Upgrade`]). A failed upgrade leaves no trace either: the grain stays on its revision, and retries that
//! upgrade only on request.
//!
//! # Architecture invariants
//!
//! - At most one turn runs at a time, and none while the machine waits for [`Input::Appended`].
//! - A seq is given out once, and only to a turn that ended well.
//! - No reply to the outside leaves before its horizon is durable.
//! - A call that may come again ([`Once`]) is at work at most once, and has either its effect and a table entry or
//!   neither.
//!
//! **Not here:** I/O, the instance, the clock, and who waits behind a [`Token`].

mod answers;
mod backoff;
mod claims;
mod committing;
mod departing;
mod effects;
mod event;
mod followers;
mod holding;
mod leaving;
mod mailbox;
mod memory;
mod ousting;
mod pipeline;
mod precondition;
mod publishing;
mod settling;
mod speculating;
mod system_requests;
mod tasks;
#[cfg(test)]
mod tests;
mod upgrade;

use std::collections::BTreeSet;

use self::backoff::Backoff;
use self::effects::ActiveEffects;
pub use self::event::{CommitOrder, Input, Limits, Loaded, Makes, Now, Output, UpgradeEnd, Upgraded};
use granary_core::api::pipelining::Position;
use granary_core::api::{CallFailure, Code, Committed, Durability};
use granary_core::id::{CallId, Lsn, Revision, Seq};
use granary_core::message::{Caller, Once, Request, RestsOn, Token, Work};
use granary_core::reply_table::{ReplyTable, TableClock, TableTime, Window};
use granary_core::time::Time;

use self::holding::Transactions;
use self::mailbox::Mailbox;
use self::pipeline::Pipeline;
use self::upgrade::{FailedUpgrade, PendingUpgrade};
use crate::rules::Rule;
pub use crate::turn::TurnEnd;

#[derive(Debug)]
enum Phase {
    /// No instance; the next request loads one.
    Cold,
    Loading,
    /// An instance is loaded, and no turn runs.
    Idle,
    Running(Running),
    /// Between [`Output::Commit`] and [`Input::Appended`]. Holds the reply, and whether an instance is loaded.
    Committing(Running, Makes, Result<Vec<u8>, CallFailure>, bool),
    /// A commit without a turn is being appended. Holds the reply, and whether an instance is loaded.
    Recording(Running, Result<Vec<u8>, CallFailure>, bool),
    /// Between [`Output::Upgrade`] and [`Input::Upgraded`].
    Upgrading(PendingUpgrade),
    /// The commit of the upgrade to another revision is being appended.
    Switching(PendingUpgrade, Upgraded),
    /// A last commit is being appended before the grain leaves memory: a `volatile` grain's state, or a final deletion.
    Leaving,
    Gone,
}

/// Facts about the running turn that its end needs.
#[derive(Debug)]
struct Running {
    /// The caller's token; `None` when the caller no longer waits.
    token: Option<Token>,
    caller: Caller,
    may_commit: bool,
    delete: bool,
    /// Whether the request is a [`Work::System`].
    is_system: bool,
    /// Whether it is a delivery or a call below one, which have a backoff of their own that delays no other call.
    is_retried: bool,
    once: Option<Once>,
    position: Option<Position>,
}

/// The state machine of one grain in memory: its mailbox, its turns, its commits, its replies.
#[derive(Debug)]
pub struct Activation {
    durability: Durability,
    limits: Limits,
    phase: Phase,
    mailbox: Mailbox,
    pipeline: Pipeline,
    backoff: Backoff,
    replies: ReplyTable,
    /// The clock of stored replies; `None` before the first load.
    reply_clock: Option<TableClock>,
    /// Set while a `volatile` grain has changes that no commit holds: how many of the newest replies belong to them.
    unsaved: Option<usize>,
    effects: Option<Box<ActiveEffects>>,
    /// Allocated while the grain takes part in a transaction.
    transactions: Option<Box<Transactions>>,
    /// Whether the last turn has undone its own changes.
    is_restored: bool,
    /// Counts the changes that have no commit of their own.
    volatile_turns: u32,
    /// [`Loaded::seed`] of the first load.
    seed: u64,
    /// [`Loaded::nonce`] of the first load.
    nonce: u64,
    /// Calls that wait or run here, and may not be at work twice.
    at_work: BTreeSet<CallId>,
    seq: Seq,
    exists: bool,
    revision: Revision,
    /// The last failed upgrade to another revision; retried only on request.
    refusal: Option<FailedUpgrade>,
    /// The host had no room for an upgrade to another revision: a turn goes first.
    postponed: bool,
    /// Another activation has taken over the grain: this one ends with its running work.
    ousted: bool,
    /// The grain goes to another host: nothing new begins here.
    departing: bool,
    horizon: Lsn,
    last_used: Time,
}

impl Activation {
    /// An activation that has not loaded anything yet.
    pub fn new(durability: Durability, limits: Limits) -> Activation {
        Activation {
            durability,
            limits,
            phase: Phase::Cold,
            mailbox: Mailbox::default(),
            pipeline: Pipeline::default(),
            backoff: Backoff::default(),
            replies: ReplyTable::new(),
            reply_clock: None,
            unsaved: None,
            effects: None,
            transactions: None,
            is_restored: false,
            volatile_turns: 0,
            seed: 0,
            nonce: 0,
            at_work: BTreeSet::new(),
            seq: Seq(0),
            exists: false,
            revision: Revision(0),
            refusal: None,
            postponed: false,
            ousted: false,
            departing: false,
            horizon: Lsn(0),
            last_used: Time(0),
        }
    }

    /// Takes one input and appends the resulting outputs to `out`, in order.
    ///
    /// # Panics
    ///
    /// When the driver answers something that this machine hasn't asked: a fault of the host, never of a guest or a
    /// caller.
    pub fn handle(&mut self, now: Now, input: Input, out: &mut Vec<Output>) {
        if self.ousted {
            return self.handle_ousted(input, out);
        }
        if matches!(input, Input::Ended { .. } | Input::Overtaken(_) | Input::Upgraded(_)) {
            self.end_turn_locks();
        }
        match input {
            Input::Want(values) => return self.want(now, values, out),
            Input::Appended { lsn, .. } if self.announced(lsn) => return,
            Input::Appended { lsn, bytes } if self.interim_appended(now, lsn, bytes) => {}
            Input::Transaction(event) => self.on_transaction_event(now, event, out),
            Input::Arrive(request) => self.arrive(now, request, out),
            Input::Loaded(loaded) => self.loaded(now, loaded, out),
            Input::LoadFailed(failure) => self.load_failed(failure, out),
            Input::Ended { end, seen } => self.ended(now, end, seen, out),
            Input::Overtaken(request) => self.overtaken(request, out),
            Input::Upgraded(end) => self.upgraded(now, end, out),
            Input::Appended { lsn, bytes } => self.appended(now, lsn, bytes, out),
            Input::Durable => self.release(now, out),
            Input::Delivered(target, receipt) => self.delivered(now, target, receipt),
            Input::Withdraw(token) => self.withdraw(now, token, out),
            Input::Cancel(token) => self.cancel(now, token, out),
            Input::Oust => return self.oust(Committed::Unknown, out),
            Input::Abort => return self.oust(Committed::No, out),
            Input::Depart => self.depart(now, out),
            Input::Evict => self.evict(now, out),
            Input::Wake => self.mailbox.wake(now),
        }
        self.publish(now, out);
        if self.transactions.is_some() && !self.serve_transactions(now, out) {
            return;
        }
        if self.departing {
            // Calls wait for a migration outside the mailbox, where an older one could not make the turn give way.
            self.transactions.iter().for_each(|it| it.lock.preempt());
            return self.evict(now, out);
        }
        self.ship(now, out);
        if matches!(self.phase, Phase::Cold | Phase::Idle) {
            self.start_next(now, out);
        }
        if self.transactions.is_some() {
            self.set_timers(now, out);
        }
    }

    /// The lowest place that a reply waits for, if one does: give [`Input::Durable`] when that place is durable.
    pub fn waits_for(&self) -> Option<Lsn> {
        self.pipeline.first().into_iter().chain(self.gate_waits_for()).min()
    }

    /// When [`Input::Wake`] is due.
    pub fn deadline(&self) -> Option<Time> {
        let timer = self.transactions.as_ref().and_then(|transactions| transactions.timer);
        [timer, self.rests_until(), self.mailbox.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Until when requests wait because the grain rests after failed turns.
    pub fn rests_until(&self) -> Option<Time> {
        let rests = matches!(self.phase, Phase::Cold) && !self.mailbox.is_empty() && !self.is_prepared();
        self.backoff.until().filter(|_| rests)
    }

    /// Turns that failed since the last good one.
    pub fn failures(&self) -> u32 {
        self.backoff.failures()
    }

    /// The grain's last commit, by number.
    pub fn seq(&self) -> Seq {
        self.seq
    }

    /// Whether the grain has state.
    pub fn exists(&self) -> bool {
        self.exists
    }

    /// Whether nothing is left of the grain but its deletion: a tombstone.
    pub fn is_tombstone(&self) -> bool {
        !self.exists && self.replies.is_empty() && self.effects().is_none() && self.seq > Seq(0)
    }

    /// The revision that runs; 0 before the first load.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Why the grain isn't on its type's current revision, when upgrading it has failed.
    pub fn refusal(&self) -> Option<&CallFailure> {
        self.refusal.as_ref().map(|refusal| &refusal.failure)
    }

    /// The durability that replies promise.
    pub fn durability(&self) -> Durability {
        self.durability
    }

    /// The grain's stored replies.
    pub fn replies(&self) -> &ReplyTable {
        &self.replies
    }

    /// Time on the stored replies' clock, with the time of the newest reply and the window; `None` without replies.
    pub fn reply_clock(&self, now: Time) -> Option<(TableTime, TableTime, Window)> {
        let clock = self.reply_clock.filter(|_| !self.replies.is_empty())?;
        Some((clock.at(now), self.replies.newest(), clock.window()))
    }

    fn table_time(&self, now: Time) -> TableTime {
        self.reply_clock.map(|clock| clock.at(now)).unwrap_or_default()
    }

    /// When the last turn ended that a call had asked for.
    pub fn last_used(&self) -> Time {
        self.last_used
    }

    /// Requests that wait.
    pub fn queued(&self) -> usize {
        self.mailbox.len()
    }

    /// Whether calls wait. Queries' reads are none: their callers know that calls go first.
    pub fn has_calls(&self) -> bool {
        self.mailbox.has_calls()
    }

    /// Whether nothing is going on, so that [`Input::Evict`] would end the activation.
    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Cold | Phase::Idle)
            && self.mailbox.is_empty()
            && self.pipeline.is_empty()
            && self
                .transactions
                .as_ref()
                .is_none_or(|it| it.may_leave(matches!(self.phase, Phase::Idle)))
    }

    fn arrive(&mut self, now: Now, mut request: Box<Request>, out: &mut Vec<Output>) {
        if matches!(self.phase, Phase::Gone) {
            out.push(Output::Return(request));
            return;
        }
        if self.departing {
            self.fail(request.token, departing::departing(), out);
            return;
        }
        if let Some(step) = request.work.transaction_request() {
            return self
                .transactions()
                .requests
                .push_back((Some((request.token, request.caller)), step));
        }
        if let Some(once) = &request.once {
            if self.at_work.contains(&once.call) {
                let detail = "a request with this idempotency-key is still in progress: retry to get its reply";
                self.fail(request.token, CallFailure::before(Code::InProgress, detail), out);
                return;
            }
            if self.repeat(now, &request, out) {
                return;
            }
        }
        if self.answer_system(now, &request, out) {
            return;
        }
        // The holder's own call is what lets all the others proceed.
        let is_of_holder = request.branch.as_ref().is_some_and(|branch| branch.callee.is_some());
        if !is_of_holder && !self.mailbox.has_room(&request, &self.limits) {
            if mailbox::following(&request).is_some() {
                return self.fail(request.token, followers::handed_back(), out);
            }
            let detail = format!(
                "the grain's mailbox is full (limit: {} requests or {} bytes): retry later",
                self.limits.mailbox_messages, self.limits.mailbox_bytes
            );
            let failure = CallFailure::before(Code::MailboxFull, detail);
            // Refusing a flood from outside has to stay cheap, and its clients can retry to learn the outcome.
            return match request.chain.is_empty() {
                true => self.fail(request.token, failure, out),
                false => self.refuse(now, &request, failure, out),
            };
        }
        self.at_work.extend(request.once.map(|once| once.call));
        request.arrived_ms = now.wall_ms;
        if request.branch.is_some() {
            self.transactions();
        }
        self.mailbox.arrive(now, request);
    }

    fn loaded(&mut self, now: Now, loaded: Loaded, out: &mut Vec<Output>) {
        assert!(matches!(self.phase, Phase::Loading), "loaded without having asked");
        self.phase = Phase::Idle;
        let is_first = self.reply_clock.is_none();
        let has_replies = self.seq == loaded.seq && !self.replies.is_empty();
        self.seq = loaded.seq;
        // Storage doesn't know of changes that no commit holds yet.
        self.exists = loaded.exists || self.unsaved.is_some();
        self.revision = loaded.revision;
        self.durability = loaded.durability;
        self.load_effects(loaded.system.effects, loaded.lsn, (loaded.seed, loaded.nonce));
        // The clock goes on when the grain is loaded again after a failed turn.
        let shown = self.reply_clock.map(|clock| clock.at(now.time)).or(loaded.shown);
        self.reply_clock =
            Some(TableClock::start(&loaded.system.replies, shown, now.time).with_window(loaded.window, now.time));
        // After a failed turn the table is still valid, and indexing a large one again would take milliseconds.
        if !has_replies {
            let before = std::mem::replace(&mut self.replies, loaded.system.replies);
            let unsaved = before.last(self.unsaved.unwrap_or(0));
            unsaved.for_each(|reply| self.replies.insert(reply.clone()));
        }
        if self.durability == Durability::Committed {
            self.horizon = self.horizon.max(loaded.lsn);
        }
        self.last_used = now.time;
        if is_first {
            self.recover_transactions(now, out);
        }
    }

    fn load_failed(&mut self, failure: CallFailure, out: &mut Vec<Output>) {
        assert!(matches!(self.phase, Phase::Loading), "load failed without having asked");
        while let Some(request) = self.mailbox.pop() {
            self.fail(request.token, failure.clone(), out);
        }
        self.fail_transaction_requests(&failure, out);
        self.at_work.clear();
        self.phase = Phase::Cold;
    }

    /// Whether another turn may begin before the earlier ones are durable.
    fn may_run_ahead(&self, now: Now) -> bool {
        !self.pipeline.is_full(&self.limits) && !self.awaits_verdict(now)
    }

    /// Starts the next turn, or loads the instance for it.
    fn start_next(&mut self, now: Now, out: &mut Vec<Output>) {
        let ignores_holder = !Rule::ReadsWait.holds() && self.mailbox.has_only_reads();
        while self.may_run_ahead(now) && (!self.is_prepared() || ignores_holder) {
            if self.holder().is_none() && self.commit_acknowledged(now, out) {
                return;
            }
            if matches!(self.phase, Phase::Cold) {
                if !self.mailbox.is_empty() && self.backoff.rests_until(now.time).is_none() {
                    self.phase = Phase::Loading;
                    out.push(Output::Load);
                }
                return;
            }
            let request = match self.holder().filter(|_| !ignores_holder).map(|holder| holder.id) {
                Some(id) => self.mailbox.take_branch(|branch| branch.transaction.id == id),
                None => self.mailbox.next(now),
            };
            let Some(request) = request else {
                if self.pipeline.is_empty() && self.mailbox.is_empty() {
                    self.mailbox.shrink(now.time);
                }
                return;
            };
            let Some(request) = self.admit_held(now, request, out) else {
                continue;
            };
            if self.repeat(now, &request, out) || self.answer_system(now, &request, out) {
                self.forget_call(request.once);
                continue;
            }
            // For a batch or a wake-up, the deadline only ends its series of turns.
            if request.deadline <= now.time && !matches!(&request.work, Work::System(work) if work.runs_turns()) {
                self.forget_call(request.once);
                self.fail(request.token, CallFailure::deadline(Committed::No), out);
                continue;
            }
            if !self.mailbox.is_in_order(&request) {
                self.forget_call(request.once);
                self.fail(request.token, followers::handed_back(), out);
                continue;
            }
            if let Err(failure) = self
                .check_precondition(&request)
                .and_then(|()| self.room_for_reply(now, &request))
            {
                self.forget_call(request.once);
                self.refuse(now, &request, failure, out);
                continue;
            }
            if self.must_upgrade(now, &request) {
                self.start_upgrade(now, request, out);
                return;
            }
            if request.work == Work::Upgrade {
                let whom = (Some(request.token), request.caller);
                self.answer(now, whom, Ok(b"null".to_vec()), RestsOn::State, 0, out);
                continue;
            }
            self.postponed = false;
            if request.is_for_memory() {
                return self.start_memory_work(now, request, out);
            }
            if matches!(request.work, Work::System(_)) {
                match self.start_system(now, request, out) {
                    true => return,
                    false => continue,
                }
            }
            if self.start_call(now, request, out) {
                return;
            }
        }
    }

    /// Starts a call or a deletion. Returns whether the activation is now busy.
    fn start_call(&mut self, now: Now, request: Box<Request>, out: &mut Vec<Output>) -> bool {
        if let Some(branch) = &request.branch {
            self.transactions().lock.running = Some((branch.transaction.clone(), None));
        }
        let running = Running {
            token: Some(request.token),
            caller: request.caller,
            may_commit: request.may_commit(),
            delete: matches!(request.work, Work::Delete | Work::DeleteIf(_) | Work::Expire),
            is_system: false,
            is_retried: request.record.is_some(),
            once: request.once,
            position: request.position,
        };
        if !running.delete {
            self.phase = Phase::Running(running);
            out.push(Output::Run(request));
            return true;
        }
        let may_delete = request.work != Work::Expire || self.is_left_over(now);
        self.delete(now, running, may_delete, out)
    }
}
