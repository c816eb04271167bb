//! What a task's handle, its futures and the executor share: the context, the pending waits and the cancellation.
//!
//! Wakers and conditions are users' code, so none is called or dropped while the table of waits is borrowed.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::{fmt, mem};

use crate::call::Failure;
use crate::error::{CANCELLED, CANCELLED_COMMITTED, CANCELLED_IN_DOUBT, CANCELLED_NO_EFFECT, NOT_SENT};
use crate::{Committed, Context};

use super::protocol::{EndedWait, Kind, NewWait, Outcome, Report, empty_report};

const WAS_CANCELLED: &str = "the task was cancelled";
const SHIELD_ADVICE: &str =
    "has read `is_cancelled`, but its next wait still fails. Use `task.shield` if it compensates.";

/// Takes the grain's state.
pub(super) type Condition = Rc<dyn Fn(&dyn Any) -> bool>;
/// A wait's value as JSON, or its error.
pub(super) type Ending = Result<String, Failure>;

/// The fields of a [`NewWait`] that its future can set.
#[derive(Default)]
pub(super) struct Options {
    pub(super) restart: Option<String>,
    pub(super) retry_for: Option<u64>,
}

pub(super) struct Scope {
    pub(super) id: String,
    /// The same for all steps, so that a task can hold a reference across an await, and never repeats an ID's number.
    pub(super) ctx: Context,
    /// Whether the task's own code is being run, as opposed to another task, a method or a condition.
    pub(super) is_running: Cell<bool>,
    /// Whether a [`Shield`](super::Shield) is being polled.
    pub(super) is_shielded: Cell<bool>,
    was_cancelled: Cell<bool>,
    /// Whether the task has yet to see a cancellation.
    is_cancelling: Cell<bool>,
    /// Whether `is_cancelled` has returned true, so that the next wait may be meant to compensate.
    has_seen_flag: Cell<bool>,
    /// Whether a condition has ended in this step.
    pub(super) has_passed_condition: Cell<bool>,
    last_number: Cell<u64>,
    waits: RefCell<BTreeMap<u64, Entry>>,
    withdrawn: RefCell<Vec<u64>>,
}

/// A wait, from its beginning until its future has read the result or is dropped.
struct Entry {
    /// Until the end of the step that began the wait.
    unreported: Option<NewWait>,
    /// Whether the host has the wait in its table. It keeps one that has ended until the step with its result commits.
    is_listed: bool,
    is_call: bool,
    is_signal: bool,
    is_shielded: bool,
    /// Whether its future has been polled. Only a single-use URL begins before that.
    is_awaited: bool,
    condition: Option<Condition>,
    ending: Option<Ending>,
    waker: Option<Waker>,
}

/// Restores a flag when it is dropped, so also after a panic on the native test host.
pub(super) struct Restore<'f>(&'f Cell<bool>, bool);

impl<'f> Restore<'f> {
    pub(super) fn set(flag: &'f Cell<bool>, value: bool) -> Self {
        Self(flag, flag.replace(value))
    }
}

impl Drop for Restore<'_> {
    fn drop(&mut self) {
        self.0.set(self.1);
    }
}

impl Scope {
    pub(super) fn new(id: String, ctx: Context) -> Self {
        Self {
            id,
            ctx,
            is_running: Cell::new(false),
            is_shielded: Cell::new(false),
            was_cancelled: Cell::new(false),
            is_cancelling: Cell::new(false),
            has_seen_flag: Cell::new(false),
            has_passed_condition: Cell::new(false),
            last_number: Cell::new(0),
            waits: RefCell::default(),
            withdrawn: RefCell::default(),
        }
    }

    /// Another turn has another caller and another commit, so it must not act in this task's name.
    #[track_caller]
    pub(super) fn assert_running(&self) {
        assert!(
            self.is_running.get(),
            "the handle or a future of task {} was used outside that task: it cannot be passed to another task, a \
             method or the condition of `until`",
            self.id
        );
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.has_seen_flag.set(self.was_cancelled.get());
        self.has_seen_flag.get()
    }

    /// Begins a wait and returns its number, unless it takes a pending cancellation.
    pub(super) fn begin(
        &self,
        kind: Kind,
        Options { restart, retry_for }: Options,
        condition: Option<Condition>,
    ) -> Result<u64, Failure> {
        let shielded = self.is_shielded.get();
        let is_call = matches!(kind, Kind::Call(_));
        if !shielded && self.is_cancelling.take() {
            if self.has_seen_flag.get() {
                log::warn!("Task {} {SHIELD_ADVICE}", self.id);
            }
            return Err(failure(CANCELLED, if is_call { NOT_SENT } else { WAS_CANCELLED }));
        }
        let wait = self.last_number.get() + 1;
        self.last_number.set(wait);
        let entry = Entry {
            is_listed: false,
            is_call,
            is_signal: matches!(kind, Kind::Signal(_)),
            is_shielded: shielded,
            is_awaited: false,
            condition,
            ending: None,
            waker: None,
            unreported: Some(NewWait {
                number: wait,
                kind,
                restart,
                retry_for,
                is_shielded: shielded,
            }),
        };
        self.waits.borrow_mut().insert(wait, entry);
        Ok(wait)
    }

    /// Consumes a wait's result, or registers the waker for it.
    pub(super) fn poll(&self, number: u64, waker: &Waker) -> Poll<Ending> {
        let mut waker = Some(waker.clone());
        let mut waits = self.waits.borrow_mut();
        let entry = waits.get_mut(&number).expect("only its future removes a wait");
        if !mem::replace(&mut entry.is_awaited, true) {
            entry.is_shielded |= self.is_shielded.get();
            if matches!(&entry.ending, Some(Err(failure)) if failure.code == CANCELLED) {
                self.is_cancelling.set(false);
            }
        }
        let Some(ending) = entry.ending.take() else {
            mem::swap(&mut entry.waker, &mut waker);
            return Poll::Pending;
        };
        let _entry = waits.remove(&number);
        drop(waits);
        Poll::Ready(ending)
    }

    /// Gives up a wait. If its result has arrived in this step, the host puts a signal back into the queue.
    pub(super) fn withdraw(&self, number: u64) {
        let entry = self.waits.borrow_mut().remove(&number);
        if entry.is_some_and(|entry| entry.is_listed) {
            self.withdrawn.borrow_mut().push(number);
        }
    }

    /// Hands over the result of a wait, unless the task has given it up.
    pub(super) fn deliver(&self, EndedWait { number, outcome }: EndedWait) {
        let mut waits = self.waits.borrow_mut();
        let Some(entry) = waits.get_mut(&number).filter(|entry| entry.ending.is_none()) else {
            return;
        };
        entry.ending = Some(match outcome {
            // With the call's own error, a retry loop would miss the cancellation. If that stayed pending instead, it
            // would fail the first wait of the compensation.
            Outcome::Error(error) if entry.is_call && !entry.is_shielded && self.is_cancelling.take() => {
                Err(cancelled_call(&error.into()))
            }
            // The host has dropped a request between two attempts, or withholds its response.
            Outcome::Error(error) if error.code == CANCELLED && !entry.is_shielded && self.is_cancelling.take() => {
                Err(failure(CANCELLED, WAS_CANCELLED))
            }
            Outcome::Error(error) => Err(error.into()),
            Outcome::Value(value) => Ok(value),
        });
        let waker = entry.waker.take();
        drop(waits);
        waker.into_iter().for_each(Waker::wake);
    }

    /// A task is cancelled only once, so a repeated request spares the compensation. Returns whether this step brings it.
    pub(super) fn note_cancellation(&self, is_cancelled: bool) -> bool {
        let is_new = is_cancelled && !self.was_cancelled.replace(true);
        if is_new {
            self.is_cancelling.set(true);
        }
        is_new
    }

    /// Delivers a pending cancellation to the waits that it can end. One that `is_new` in this step reaches the waits
    /// of earlier steps even if another branch of the task has seen it already.
    pub(super) fn cancel_waits(&self, is_new: bool) {
        let is_pending = self.is_cancelling.get();
        if !is_pending && !is_new {
            return;
        }
        let mut wakers = Vec::new();
        for (number, entry) in &mut *self.waits.borrow_mut() {
            if entry.ending.is_some() || entry.is_call || entry.is_shielded || !(is_pending || entry.is_listed) {
                continue;
            }
            // The task may never await this wait, so the cancellation stays pending until it does.
            if entry.is_awaited {
                self.is_cancelling.set(false);
            }
            (entry.ending, entry.unreported) = (Some(Err(failure(CANCELLED, WAS_CANCELLED))), None);
            if mem::take(&mut entry.is_listed) {
                self.withdrawn.borrow_mut().push(*number);
            }
            wakers.extend(entry.waker.take());
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Evaluates a condition, which must not use the task: the host also has it evaluated in other turns.
    pub(super) fn holds(&self, condition: &Condition, state: &dyn Any) -> bool {
        let _outside = Restore::set(&self.is_running, false);
        condition(state)
    }

    fn awaited_conditions(&self) -> Vec<(u64, Condition)> {
        (self.waits.borrow().iter())
            .filter(|(_, entry)| entry.waker.is_some())
            .filter_map(|(number, entry)| Some((*number, entry.condition.clone()?)))
            .collect()
    }

    /// Whether a step would find a condition true. That is not remembered, since another task's step may make it false.
    pub(super) fn is_satisfied(&self, state: &dyn Any) -> bool {
        self.awaited_conditions()
            .iter()
            .any(|(_, condition)| self.holds(condition, state))
    }

    /// Wakes the futures whose conditions hold. Each is woken once, so one that nobody polls keeps no task ready.
    pub(super) fn wake_conditions(&self, state: &dyn Any) {
        for (number, condition) in self.awaited_conditions() {
            if self.holds(&condition, state) {
                let waker = self.waits.borrow_mut().get_mut(&number).and_then(|it| it.waker.take());
                waker.into_iter().for_each(Waker::wake);
            }
        }
    }

    /// Ends a step: reports the waits that it has begun and given up.
    pub(super) fn report(&self, has_ended: bool) -> Report {
        let mut report = Report {
            withdrawn: self.withdrawn.take(),
            has_passed_condition: self.has_passed_condition.take(),
            ..empty_report()
        };
        for (number, entry) in &mut *self.waits.borrow_mut() {
            if has_ended && entry.is_signal {
                // The future has outlived its task, so nothing can read its signal.
                report.withdrawn.extend(entry.is_listed.then_some(*number));
            } else {
                report.waits.extend(entry.unreported.take());
            }
            entry.is_listed = entry.ending.is_none();
        }
        report
    }

    #[cfg(test)]
    pub(super) fn wait_count(&self) -> usize {
        self.waits.borrow().len() + self.withdrawn.borrow().len()
    }
}

impl fmt::Debug for Scope {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Scope")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// The cancellation that replaces a call's error.
fn cancelled_call(own: &Failure) -> Failure {
    let prefix = match own.committed() {
        Committed::Yes => CANCELLED_COMMITTED,
        Committed::No => CANCELLED_NO_EFFECT,
        Committed::Unknown => CANCELLED_IN_DOUBT,
    };
    failure(CANCELLED, format!("{prefix}{}: {}", own.code, own.message))
}

/// Rewords a cancellation that a task passes on, if its caller would conclude that the task itself has had no effect.
pub(super) fn reword_for_caller(message: &mut String) {
    if message == NOT_SENT {
        WAS_CANCELLED.clone_into(message);
    } else if let Some(own) = message.strip_prefix(CANCELLED_NO_EFFECT) {
        *message = format!("{CANCELLED_IN_DOUBT}{own}");
    }
}

pub(super) fn failure(code: &str, message: impl Into<String>) -> Failure {
    Failure {
        code: code.to_owned(),
        message: message.into(),
        error: None,
    }
}
