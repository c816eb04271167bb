//! Which transaction occupies or holds a grain, and who has to give way.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::backoff::Backoff;
use granary_core::commit::Delta;
use granary_core::id::CallId;
use granary_core::system::{Abort, Branch, Intent, Transaction, TransactionVerb};
use granary_core::time::Time;

use super::failures::conflict;
use super::intents;
use super::messages::TransactionMessage;
use super::preemption::Preemption;
use crate::rules::Rule;
use crate::staged::TurnEffects;

/// How long a call waits for something that cannot give way, by the number of its request's pauses.
pub(super) const WAIT: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// How long a held grain waits before it asks the root.
const ASK: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(1));
/// Releases that are remembered because they may have overtaken their calls. Asking the root covers the rest.
const EARLY_RELEASES: usize = 4;
/// Entries of effects in a hold's savepoints, which take about 100 MB. Each savepoint repeats those of the one before.
const COPIED_ENTRY_LIMIT: usize = 1 << 22;

#[derive(Debug, Default)]
pub(crate) struct Lock {
    /// The running turn's transaction, and the way to interrupt that turn once it waits.
    pub(crate) running: Option<(Arc<Transaction>, Option<Preemption>)>,
    pub(crate) hold: Option<Hold>,
    /// Since when calls have waited for the same thing that cannot give way.
    pub(crate) blocked_since: Option<Time>,
    released: VecDeque<CallId>,
}

/// A participant's state. Its instance, if it has one, has exactly the changes of the savepoints or of the intent.
#[derive(Debug)]
pub(crate) struct Hold {
    pub(crate) transaction: Arc<Transaction>,
    /// For each call, its changes to the memory and all effects up to it. Empty once prepared.
    savepoints: Vec<(Delta, TurnEffects)>,
    /// The entries that they have got since the root's last own call.
    copied_entries: usize,
    pub(crate) is_prepared: bool,
    /// `None` while the root is being asked.
    ask_at: Option<Time>,
    asks: u32,
}

impl Lock {
    pub(crate) fn is_unused(&self) -> bool {
        self.running.is_none() && self.hold.is_none() && self.released.is_empty()
    }

    pub(crate) fn holder(&self) -> Option<&Arc<Transaction>> {
        let running = self.running.as_ref().map(|(transaction, _)| transaction);
        running.or(self.hold.as_ref().map(|hold| &hold.transaction))
    }

    pub(crate) fn is_running(&self, id: CallId) -> bool {
        self.running
            .as_ref()
            .is_some_and(|(transaction, _)| transaction.id == id)
    }

    pub(crate) fn hold_of(&mut self, id: CallId) -> Option<&mut Hold> {
        self.hold.as_mut().filter(|hold| hold.transaction.id == id)
    }

    pub(crate) fn is_prepared(&self) -> bool {
        self.hold.as_ref().is_some_and(|hold| hold.is_prepared)
    }

    /// Interrupts the running turn's wait for its calls.
    pub(crate) fn preempt(&self) {
        self.running
            .iter()
            .flat_map(|(_, preemption)| preemption)
            .for_each(Preemption::request);
    }

    /// Notes that a run is over whose call may be running, waiting or still on its way.
    pub(crate) fn note_release(&mut self, id: CallId) {
        self.released.truncate(EARLY_RELEASES - 1);
        self.released.push_front(id);
    }

    /// Whether the holder has to let go, given the oldest call that waits.
    pub(crate) fn must_give_way(&self, oldest: Option<&Branch>) -> bool {
        let oldest = oldest.filter(|_| Rule::GiveWay.holds());
        self.holder().filter(|_| !self.is_prepared()).is_some_and(|holder| {
            self.released.contains(&holder.id)
                || oldest.is_some_and(|it| it.transaction.history.priority() < holder.history.priority())
        })
    }

    /// Whether a call waits for something that does not give way to it and may be waiting for it. `is_busy` is whether a
    /// turn or an upgrade runs.
    pub(crate) fn blocks(&self, branch: &Branch, is_busy: bool) -> bool {
        self.is_prepared()
            || (is_busy
                && self
                    .running
                    .as_ref()
                    .is_none_or(|(it, _)| it.id == branch.transaction.id))
    }

    /// When a call that is blocked aborts its run.
    pub(crate) fn timeout_of(&self, branch: &Branch, is_busy: bool) -> Option<Time> {
        let since = self
            .blocked_since
            .filter(|_| self.blocks(branch, is_busy) && Rule::ObstacleTimeout.holds())?;
        Some(since.plus_nanos(WAIT.delay(branch.transaction.history.pauses).as_nanos() as u64))
    }

    /// Why a waiting call must not wait any longer.
    pub(crate) fn refusal(&self, branch: &Branch, is_busy: bool, now: Time) -> Option<(Abort, CallFailure)> {
        let id = branch.transaction.id;
        let hold = self.hold.as_ref().filter(|hold| hold.transaction.id == id);
        if self.released.contains(&id)
            || branch
                .callee
                .is_some_and(|it| !hold.is_some_and(|hold| hold.has(it.calls)) && Rule::CountCalls.holds())
        {
            return Some((Abort::Conflict, conflict()));
        }
        self.timeout_of(branch, is_busy).filter(|at| *at <= now)?;
        let detail = match self.holder() {
            // Without its key, which may name another end user.
            Some(holder) => format!("it is held by `{}` of the type `{}`", holder.method, holder.root.kind),
            None => "it is busy with a long turn or an upgrade".to_owned(),
        };
        Some((Abort::Blocked, CallFailure::before(Code::Deadline, detail)))
    }
}

impl Hold {
    pub(crate) fn new(transaction: Arc<Transaction>, now: Time) -> Hold {
        Hold {
            transaction,
            savepoints: Vec::new(),
            copied_entries: 0,
            is_prepared: false,
            ask_at: Some(now.plus_nanos(ASK.delay(0).as_nanos() as u64)),
            asks: 0,
        }
    }

    /// For a grain that has been loaded with an intent.
    pub(crate) fn recovered(intent: &Intent, now: Time) -> Hold {
        Hold {
            is_prepared: true,
            ask_at: Some(now),
            ..Hold::new(intent.transaction.clone(), now)
        }
    }

    /// Whether it has at least so many calls.
    pub(crate) fn has(&self, calls: u32) -> bool {
        self.savepoints.len() >= calls as usize
    }

    pub(crate) fn add_savepoint(&mut self, changes: Delta, effects: TurnEffects) {
        self.copied_entries += effects.entry_count();
        self.savepoints.push((changes, effects));
    }

    /// Makes room for another call's savepoint, or fails. `is_from_root` is whether the root's own method makes that call.
    pub(crate) fn reserve(&mut self, is_from_root: bool) -> Result<(), CallFailure> {
        if is_from_root {
            // Only the root's failure can undo the calls before this one, and that needs no savepoint.
            let earlier = self.savepoints.iter_mut().rev().skip(1).map(|(_, effects)| effects);
            earlier
                .take_while(|effects| !effects.is_empty())
                .for_each(|effects| *effects = TurnEffects::default());
            self.copied_entries = 0;
        }
        if self.copied_entries <= COPIED_ENTRY_LIMIT {
            return Ok(());
        }
        let detail = "the callees of an atomic method have made too many calls with effects to one grain: pass it the \
                      work in fewer calls";
        Err(CallFailure::before(Code::TooLarge, detail))
    }

    /// Forgets the calls after the first `calls`, and returns whether there were any.
    pub(crate) fn roll_back(&mut self, calls: u32) -> bool {
        let has_more = self.savepoints.len() > calls as usize;
        self.savepoints.truncate(calls as usize);
        has_more
    }

    pub(crate) fn changes(&self) -> Option<Delta> {
        match &self.savepoints[..] {
            [(only, _)] => Some(only.clone()),
            all => Delta::merge(all.iter().map(|(delta, _)| delta)),
        }
    }

    pub(crate) fn effects(&self) -> Option<&TurnEffects> {
        self.savepoints.last().map(|(_, effects)| effects)
    }

    pub(crate) fn prepare(&mut self, wall_ms: u64) -> Intent {
        let intent = intents::encode(self.transaction.clone(), wall_ms, self.changes().zip(self.effects()));
        (self.savepoints, self.is_prepared) = (Vec::new(), true);
        intent
    }

    pub(crate) fn ask_at(&self) -> Option<Time> {
        self.ask_at
    }

    /// The question for the root, if one is due.
    pub(crate) fn ask(&mut self, now: Time) -> Option<TransactionMessage> {
        self.ask_at.take_if(|at| *at <= now)?;
        Some(TransactionMessage {
            id: self.transaction.id,
            verb: if self.is_prepared {
                TransactionVerb::Outcome
            } else {
                TransactionVerb::IsRunning
            },
            grains: Arc::new(vec![self.transaction.root.clone()]),
            after: None,
        })
    }

    pub(crate) fn ask_again(&mut self, now: Time) {
        self.ask_at = Some(now.plus_nanos(ASK.delay(self.asks).as_nanos() as u64));
        self.asks = self.asks.saturating_add(1);
    }
}
