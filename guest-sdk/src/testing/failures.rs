//! Dead letters and failed deliveries, as the engine reports them. They fail the test unless it looks.

use std::collections::BTreeMap;
use std::fmt;

use granary_core::api::Code;
use granary_core::id::{CallId, GrainName};
use granary_core::reply_table::Outcome;
use granary_core::system::{self, Edit, Effects, Retry};

use crate::call::Failure;

use super::errors::{failure, failure_of};
use super::notebook::Notes;
use super::tasks::TaskName;
use super::{Host, write_log};

/// How many failures the panic message lists.
const LISTED: usize = 10;

/// A message or scheduled run that its grain could not process.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The recipient's type.
    pub grain_type: String,
    /// The recipient's key.
    pub key: String,
    /// The method that was to run.
    pub method: String,
    /// The arguments, as a JSON object keyed by parameter name.
    pub args: serde_json::Value,
    /// The code of the last failure, as in [`FailedDelivery::code`].
    pub code: String,
    /// The message of the last failure.
    pub message: String,
}

/// A message, scheduled run or task that failed at least once, as returned by
/// [`Host::take_failures`].
///
/// ```
/// use granary_sdk::testing::{FailedDelivery, Host};
///
/// fn assert_only_overload(host: &Host) {
///     for failure @ FailedDelivery { code, .. } in &host.take_failures() {
///         assert_eq!(code, "overloaded", "{failure}");
///     }
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedDelivery {
    /// What followed the failure.
    pub outcome: DeliveryOutcome,
    /// The recipient's type.
    pub grain_type: String,
    /// The recipient's key.
    pub key: String,
    /// The method that was to run.
    pub method: String,
    /// The code of the last failure: `trap` for a panic, `partly_applied`, or that of the method's last failed call or
    /// effect. An application error without such a failure has `guest_error`.
    pub code: String,
    /// The message of the last failure.
    pub message: String,
    /// How many attempts this entry stands for.
    pub attempts: u32,
}

/// What followed a [`FailedDelivery`].
///
/// ```
/// use granary_sdk::testing::{DeliveryOutcome, Host};
///
/// fn assert_only_retries(host: &Host) {
///     assert!(host.take_failures().iter().all(|failure| failure.outcome == DeliveryOutcome::Retried));
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeliveryOutcome {
    /// The turn was rolled back. Its retry is pending, or has succeeded.
    Retried,
    /// The turn was rolled back, and the delivery is a [dead letter](Host::dead_letters).
    DeadLetter,
    /// A non-atomic method returned an error of its own, and the turn was committed. This is also the run of a
    /// repeating schedule that its error has rolled back.
    OwnError,
    /// A task ended with an error that neither the test nor another task has received.
    TaskFailed,
    /// A step of a task panicked and was rolled back. The task is paused, because a native future does not survive a
    /// panic, so no retry can succeed.
    TaskPaused,
    /// A call or request of a task has failed five times. The task keeps repeating it.
    TaskStalled,
    /// An [`#[on_close]`](macro@crate::on_close) method panicked or returned an error. Its socket is gone all the same.
    CloseHookFailed,
}

impl Host {
    /// Returns and clears the failures of messages, schedules and tasks, oldest first. Consecutive failures of one
    /// delivery make one entry, unless the last is the method's own error.
    ///
    /// **A failure that the test does not take fails the test** when the host is dropped. For dead letters, calling
    /// [`Host::dead_letters`] is enough. A failure that [`Host::fail_next`] injects into the recipient itself is not
    /// reported, but one that it injects into a callee is.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use granary_sdk::prelude::*;
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Ledger { total: u64 }
    /// # #[grain]
    /// # impl Ledger {
    /// #     pub fn book(&mut self, cents: u64) { self.total += cents; }
    /// # }
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # pub struct Till;
    /// use granary_sdk::testing::{DeliveryOutcome, Host};
    ///
    /// #[grain]
    /// impl Till {
    ///     pub fn pay(&mut self, ctx: &Context, cents: u64) -> Result<(), CallError> {
    ///         ctx.grain::<Ledger>("main").book(cents)
    ///     }
    /// }
    ///
    /// let host = Host::new().with::<Till>().with::<Ledger>();
    /// host.fail_next::<Ledger>("main", "overloaded");
    /// host.outside().send::<Till>("1").pay(500).unwrap();
    /// host.advance(Duration::from_secs(1));
    /// assert_eq!(host.state("main", |ledger: &Ledger| ledger.total), Some(500));
    ///
    /// let failures = host.take_failures();
    /// assert_eq!(failures.len(), 1);
    /// assert_eq!((failures[0].outcome, &*failures[0].code), (DeliveryOutcome::Retried, "overloaded"));
    /// ```
    pub fn take_failures(&self) -> Vec<FailedDelivery> {
        let failures = std::mem::take(&mut self.notes().failures);
        failures.entries.into_iter().map(|entry| entry.failure).collect()
    }

    /// Returns the messages and scheduled runs that
    /// [failed for good](crate::effects#failures-of-the-receiving-method), oldest first.
    ///
    /// A dead letter fails the test unless this or [`Host::take_failures`] is called afterwards.
    pub fn dead_letters(&self) -> Vec<DeadLetter> {
        let mut notes = self.notes();
        notes.failures.see_dead_letters();
        notes.dead_letters.clone()
    }
}

impl Notes {
    /// Takes the end of a turn that has stood.
    pub(super) fn note_outcome(&mut self, grain: &GrainName, outcome: &Outcome) {
        let turn = self.turn(grain);
        let Some(Err(error)) = turn.is_unheard.then(|| outcome.clone().into_result()) else {
            return;
        };
        let report = FailedDelivery::new(DeliveryOutcome::OwnError, grain, &turn.method, failure(error));
        let record = format!("`{}` of {grain} returned an error: {}", report.method, report.message);
        write_log(log::Level::Warn, &record);
        self.failures.add(None, report);
    }

    /// Reports the undone run of a repeating schedule, which leaves neither a retry nor a dead letter.
    pub(super) fn note_skipped_run(&mut self, grain: &GrainName, edits: &[Edit]) {
        let turn = self.turn(grain);
        // Only the first commit after a turn is about that turn.
        if turn.failure.is_none() || !std::mem::take(&mut turn.is_unheard) {
            return;
        }
        let is_kept = |edit: &Edit| matches!(edit, Edit::Retry(_, Some(_)) | Edit::DeadLetter(_, Some(_)));
        let is_skipped = edits.iter().any(|edit| matches!(edit, Edit::Schedule(..))) && !edits.iter().any(is_kept);
        if let Some(error) = turn
            .failure
            .clone()
            .filter(|it| is_skipped && it.code == Code::GuestError)
        {
            let report = FailedDelivery::new(DeliveryOutcome::OwnError, grain, &turn.method, failure(error));
            self.failures.add(None, report);
        }
    }

    pub(super) fn note_retry(&mut self, grain: &GrainName, retry: &Retry) {
        if !self.turn(grain).is_injected {
            let report = self.report_of(DeliveryOutcome::Retried, grain, &retry.last);
            self.failures.add(Some(Source::Delivery(retry.attempted.root)), report);
        }
    }

    pub(super) fn note_dead_letter(
        &mut self,
        grain: &GrainName,
        id: u64,
        letter: &system::DeadLetter,
        effects: &Effects,
    ) {
        if let Some(wait) = letter.message.reply_to {
            return self.note_report(&(grain.clone(), wait.task), letter, effects);
        }
        let attempted = effects.dead_calls.get(&id);
        let report = self.report_of(DeliveryOutcome::DeadLetter, grain, letter);
        self.dead_letters.push(DeadLetter {
            grain_type: report.grain_type.clone(),
            key: report.key.clone(),
            method: report.method.clone(),
            args: serde_json::from_slice(&letter.message.args).unwrap_or_default(),
            code: report.code.clone(),
            message: report.message.clone(),
        });
        self.failures.add(attempted.map(|it| Source::Delivery(it.root)), report);
    }

    fn report_of(
        &mut self,
        outcome: DeliveryOutcome,
        grain: &GrainName,
        letter: &system::DeadLetter,
    ) -> FailedDelivery {
        // A test wants to know the failure that the method's error stands for.
        let cause = self.turn(grain).fault.as_ref().and_then(|fault| fault.code.as_deref());
        let code = cause
            .filter(|_| *letter.code == *Code::GuestError.as_str())
            .unwrap_or(&letter.code);
        let failure = failure_of(code, letter.detail.to_string(), None);
        FailedDelivery::new(outcome, grain, &letter.message.method, failure)
    }
}

impl FailedDelivery {
    pub(super) fn new(outcome: DeliveryOutcome, grain: &GrainName, method: &str, failure: Failure) -> Self {
        Self {
            outcome,
            grain_type: grain.kind.as_str().to_owned(),
            key: grain.key.as_str().to_owned(),
            method: method.to_owned(),
            code: failure.code,
            message: failure.message,
            attempts: 1,
        }
    }
}

/// The failures that the test has not taken.
#[derive(Debug, Default)]
pub(super) struct Failures {
    entries: Vec<Entry>,
    /// Where in `entries` each rolled-back delivery is.
    positions: BTreeMap<Source, usize>,
}

/// What has failed. Its failures make one entry.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Delivery(CallId),
    Task(TaskName),
}

#[derive(Debug)]
struct Entry {
    failure: FailedDelivery,
    is_seen: bool,
}

impl Failures {
    pub(super) fn add(&mut self, source: Option<Source>, mut failure: FailedDelivery) {
        let end = self.entries.len();
        let position = source.map_or(end, |source| *self.positions.entry(source).or_insert(end));
        match self.entries.get_mut(position) {
            Some(entry) => {
                failure.attempts += entry.failure.attempts;
                entry.failure = failure;
            }
            None => self.entries.push(Entry {
                failure,
                is_seen: false,
            }),
        }
    }

    /// Notes that the test has read a task's result. A panic needs [`Host::take_failures`] all the same.
    pub(super) fn see_task(&mut self, task: &TaskName) {
        if let Some(position) = self.positions.get(&Source::Task(task.clone())) {
            let entry = &mut self.entries[*position];
            entry.is_seen = entry.failure.outcome == DeliveryOutcome::TaskFailed;
        }
    }

    fn see_dead_letters(&mut self) {
        for entry in &mut self.entries {
            entry.is_seen |= entry.failure.outcome == DeliveryOutcome::DeadLetter;
        }
    }

    /// The panic message for the failures that the test has not looked at, if there are any.
    pub(super) fn unexpected(&self) -> Option<String> {
        let mut unseen = self.entries.iter().filter(|entry| !entry.is_seen);
        let listed = unseen.by_ref().take(LISTED);
        let mut list: String = listed.map(|entry| format!("  {}\n", entry.failure)).collect();
        if let more @ 1.. = unseen.count() {
            list += &format!("  and {more} more\n");
        }
        let is_task = |entry: &Entry| {
            let outcome = entry.failure.outcome;
            !entry.is_seen
                && matches!(
                    outcome,
                    DeliveryOutcome::TaskFailed | DeliveryOutcome::TaskPaused | DeliveryOutcome::TaskStalled
                )
        };
        let what = match self.entries.iter().any(is_task) {
            true => "a task",
            false => "a message or schedule",
        };
        (!list.is_empty()).then(|| {
            format!(
                "{what} failed:\n{list}If the test expects this, check `host.take_failures()` \
                 before it ends."
            )
        })
    }
}

impl fmt::Display for FailedDelivery {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match self.outcome {
            DeliveryOutcome::Retried => "was rolled back for a retry",
            DeliveryOutcome::DeadLetter => "became a dead letter",
            DeliveryOutcome::OwnError => "returned its own error",
            DeliveryOutcome::TaskFailed => "ended its task with an error",
            DeliveryOutcome::TaskPaused => "panicked, which paused its task",
            DeliveryOutcome::TaskStalled => "is stalled, because a call or request keeps failing",
            DeliveryOutcome::CloseHookFailed => "failed for a closed socket",
        };
        write!(
            formatter,
            "`{}` of {}/{} {outcome}: {}: {}",
            self.method, self.grain_type, self.key, self.code, self.message
        )
    }
}
