//! Edition 2 on the test host: which turns are rolled back although they returned, and how their retries avoid
//! repeating calls.
//!
//! **Not here:** when a delivery is retried (`effects::retry`).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::call::Failure;
use crate::describe::Kind;
use crate::error::PROPAGATED;
use crate::{Committed, Fault};

use super::catalog::Catalog;
use super::name::GrainName;
use super::tasks::WaitId;
use super::turn::{Reply, Request, call_error, failure};

const PARTLY_APPLIED: &str = "partly_applied";

/// The codes that a real host's API calls retryable.
const RETRYABLE: [&str; 13] = [
    "deadline",
    "deadlock",
    "disk_reserve",
    "idempotency_full",
    "idempotency_in_progress",
    "incomplete",
    "mailbox_full",
    "moved",
    "no_quorum",
    "outbox_full",
    "overloaded",
    "quota",
    "slow_client",
];

/// Failures of a callee that a later attempt or a new revision may not have.
const CALLEE_FAILED: [&str; 5] = ["internal", "memory_limit", "trap", "turn_timeout", "upgrade_failed"];

/// What the host knows about a request beyond its call and its reply.
#[derive(Debug, Default)]
pub(super) struct Tracking {
    /// Whether the request is a delivery to an edition 2 type, or a call at any depth below one.
    pub(super) is_background: bool,
    /// Whether a test wants to start a task, as opposed to calling a method.
    pub(super) starts_task: bool,
    /// The wait of the task that has made this call.
    pub(super) reply_to: Option<WaitId>,
    /// The reply to give without running the call.
    pub(super) preset: Option<Reply>,
    /// How its turn ended. `None` if none ran, or if the test injected its failure.
    pub(super) ending: RefCell<Option<Ending>>,
}

#[derive(Debug)]
pub(super) enum Ending {
    /// With the method's error, if it returned one.
    Committed(Option<Failure>),
    Undone(Undone),
}

/// A turn that was rolled back.
#[derive(Debug)]
pub(super) struct Undone {
    /// What the caller gets.
    pub(super) failure: Failure,
    /// The code of the original failure, which the caller's error may hide.
    pub(super) cause: String,
    pub(super) class: Class,
}

/// What decides whether a delivery is retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Transient,
    Final,
    /// A panic that did not directly follow a transient failure.
    Panic,
}

/// The writing calls of a turn's attempts, by idempotency key.
pub(super) type Record = BTreeMap<String, Made>;

#[derive(Debug, Clone)]
pub(super) struct Made {
    /// The callee and the method, for messages.
    name: String,
    /// The callee, and if it was rolled back, the grains that it has changed.
    callees: BTreeSet<GrainName>,
    /// Whether the method's call took effect or may have, so that a retry must make it too.
    is_required: bool,
    /// The same, for the calls of `activate` too.
    has_effect: bool,
    /// The reply of a call that committed.
    reply: Option<Reply>,
    /// A failure that the turn handled before it made a call with an effect, such as a fallback. Retries get it again.
    handled: Option<Failure>,
}

/// The calls of a background turn of an edition 2 type.
#[derive(Debug)]
pub(super) struct Attempt {
    record: Record,
    /// Whether `activate` is running. A retry need not make its calls, since another turn may have created the state.
    pub(super) is_activating: bool,
    /// The keys of the calls with an effect that this attempt has not made.
    missing: BTreeSet<String>,
    /// Why this attempt can no longer commit.
    divergence: Option<Failure>,
    /// For each code with which a call failed, whether any of those failures was transient.
    transient: BTreeMap<String, bool>,
    /// Counts the groups of concurrent calls.
    step: u32,
    /// The step of each of this attempt's writing calls, and its failure unless it committed.
    steps: BTreeMap<String, (u32, Option<Failure>)>,
    /// For each code, the last step in which a call failed with it.
    failed_in: BTreeMap<String, u32>,
}

impl Attempt {
    pub(super) fn new(record: Record) -> Self {
        let effects = record.iter().filter(|(_, made)| made.has_effect);
        Self {
            missing: effects.map(|(key, _)| key.clone()).collect(),
            record,
            is_activating: false,
            divergence: None,
            transient: BTreeMap::new(),
            step: 0,
            steps: BTreeMap::new(),
            failed_in: BTreeMap::new(),
        }
    }

    /// Answers the recorded ones among these concurrent calls, and refuses new writing calls that come too early.
    pub(super) fn prepare(&mut self, catalog: &Catalog, requests: &mut [Request]) {
        self.step += 1;
        for key in requests.iter().filter_map(|request| request.once.as_ref()) {
            self.missing.remove(key);
        }
        for request in requests.iter_mut().filter(|request| is_write(catalog, request)) {
            if let Some(made) = request.once.as_ref().and_then(|key| self.record.get(key)) {
                request.tracking.preset = made.handled.clone().map(Err).or_else(|| made.reply.clone());
                continue;
            }
            if self.divergence.is_none() {
                self.divergence = self.partly_applied(&format!("called {} first", name(request)));
            }
            request.tracking.preset = self.divergence.clone().map(Err);
        }
    }

    /// Records a call's outcome.
    pub(super) fn note(&mut self, catalog: &Catalog, request: &Request, reply: &Reply) {
        let undone = match &*request.tracking.ending.borrow() {
            Some(Ending::Undone(undone)) => Some(undone.class),
            _ => None,
        };
        let committed = match reply {
            Ok(_) => Committed::Yes,
            Err(_) if undone.is_some() => Committed::No,
            Err(failure) => failure.committed(),
        };
        if let Some(key) = request.once.as_ref().filter(|_| is_write(catalog, request)) {
            let failure = reply.as_ref().err().filter(|_| committed != Committed::Yes);
            self.steps.insert(key.clone(), (self.step, failure.cloned()));
        }
        if let Err(Failure { code, .. }) = reply {
            self.failed_in.insert(code.clone(), self.step);
            *self.transient.entry(code.clone()).or_default() |= match undone {
                Some(class) => class != Class::Final,
                None => committed != Committed::Yes && is_transient(code),
            };
        }
        let is_made = request.tracking.preset.is_none() && is_write(catalog, request);
        let Some(key) = request.once.as_ref().filter(|_| is_made) else {
            return;
        };
        // A callee that was rolled back may itself have made calls that took effect.
        let nested = catalog.known().records.get(key).cloned();
        let nested = nested.filter(|record| committed != Committed::Yes && record.values().any(|made| made.has_effect));
        let is_partial = nested.is_some();
        let nested = nested.into_iter().flat_map(Record::into_values);
        let mut callees: BTreeSet<_> = nested
            .filter(|made| made.has_effect)
            .flat_map(|made| made.callees)
            .collect();
        callees.insert(GrainName::from(&request.call));
        let had_effect = self.record.get(key).is_some_and(|made| made.has_effect);
        let has_effect = committed != Committed::No || is_partial || had_effect;
        let made = Made {
            name: name(request),
            callees,
            is_required: has_effect && !self.is_activating,
            has_effect,
            reply: (committed == Committed::Yes).then(|| reply.clone()),
            handled: None,
        };
        self.record.insert(key.clone(), made);
    }

    /// The record for the next attempt. `cause` is the code of the failure that the turn has passed on.
    pub(super) fn into_record(mut self, cause: Option<&str>) -> Record {
        let blamed = cause.and_then(|code| self.failed_in.get(code));
        let has_effect = |key| self.record.get(key).is_some_and(|made: &Made| made.has_effect);
        let effects = self.steps.iter().filter(|(key, _)| has_effect(*key));
        let last_effect = effects.map(|(_, (step, _))| *step).max();
        for (key, (step, failure)) in self.steps {
            match self.record.get_mut(&key) {
                Some(made) if blamed == Some(&step) => made.handled = None,
                Some(made) if Some(step) < last_effect && failure.is_some() => made.handled = failure,
                _ => {}
            }
        }
        self.record
    }

    /// The failure of a turn that has changed a grain both before and after the failure that it passes on.
    fn compensation(&self, cause: &str) -> Option<Failure> {
        let blamed = self.failed_in.get(cause)?;
        let made = self.steps.iter();
        let made = made.filter_map(|(key, (step, _))| Some((step, self.record.get(key)?)));
        let effects = made.filter(|(_, made)| made.has_effect);
        let (before, after): (Vec<_>, Vec<_>) = effects.partition(|(step, _)| *step <= blamed);
        let changed: BTreeSet<_> = before.iter().flat_map(|(_, made)| made.callees.clone()).collect();
        let (_, again) = after.iter().find(|(_, made)| !changed.is_disjoint(&made.callees))?;
        let why = format!(
            "the method called {} after a failure ({cause}), so a retry could rely on an earlier call that it has \
             reversed: pass a failure on at once, make the calls concurrently, or handle it",
            again.name
        );
        Some(failure(PARTLY_APPLIED, &why))
    }

    /// The failure of a retry that did something else, if a required call is missing.
    fn partly_applied(&self, instead: &str) -> Option<Failure> {
        let mut missing = self.missing.iter().filter_map(|key| self.record.get(key));
        let name = &missing.find(|made| made.is_required != self.is_activating)?.name;
        let why = format!("an earlier attempt called {name}, but the retry {instead}");
        Some(failure(PARTLY_APPLIED, &why))
    }

    fn is_transient(&self, code: &str) -> bool {
        // A code that no call returned is that of an effect, or one of the SDK's own.
        self.transient.get(code).copied().unwrap_or_else(|| is_transient(code))
    }
}

impl Undone {
    /// Decides whether an edition 2 turn that returned is rolled back. `attempt` is `None` unless it is a background
    /// turn.
    pub(super) fn after_return(attempt: Option<&Attempt>, fault: Option<&Fault>, is_activated: bool) -> Option<Self> {
        if let Some(divergence) = attempt.and_then(|attempt| attempt.divergence.clone()) {
            return Some(Self::new(divergence, Class::Final));
        }
        let Some(fault) = fault.filter(|fault| !is_activated || (attempt.is_some() && fault.code.is_some())) else {
            let failure = attempt?.partly_applied("ended without that call")?;
            return Some(Self::new(failure, Class::Final));
        };
        let mut undone = Self::new(call_error(fault.clone()), Class::Final);
        // The prefix would claim that this turn committed.
        undone.failure.message = fault.message.trim_start_matches(PROPAGATED).to_owned();
        if let Some(cause) = &fault.code {
            undone.cause.clone_from(cause);
            if let Some(attempt) = attempt.filter(|attempt| attempt.is_transient(cause)) {
                if let Some(compensation) = attempt.compensation(cause) {
                    return Some(Self::new(compensation, Class::Final));
                }
                undone.class = Class::Transient;
            }
        }
        Some(undone)
    }

    /// `latest_code` is that of the turn's latest call or effect, if it failed.
    pub(super) fn after_panic(attempt: Option<&Attempt>, text: &str, latest_code: Option<&str>) -> Self {
        if let Some(divergence) = attempt.and_then(|attempt| attempt.divergence.clone()) {
            return Self::new(divergence, Class::Final);
        }
        match attempt.zip(latest_code) {
            Some((attempt, code)) if attempt.is_transient(code) => Self::new(failure("trap", text), Class::Transient),
            _ => Self::new(failure("trap", text), Class::Panic),
        }
    }

    pub(super) fn new(failure: Failure, class: Class) -> Self {
        Self {
            cause: failure.code.clone(),
            failure,
            class,
        }
    }
}

fn is_transient(code: &str) -> bool {
    RETRYABLE.contains(&code) || CALLEE_FAILED.contains(&code)
}

pub(super) fn is_write(catalog: &Catalog, request: &Request) -> bool {
    catalog.description(&(&request.call).into()).is_ok_and(|description| {
        let mut methods = description.methods.iter();
        methods.any(|method| method.name == request.call.method && method.kind == Kind::Write)
    })
}

fn name(request: &Request) -> String {
    format!("`{}` of {}", request.call.method, GrainName::from(&request.call))
}
