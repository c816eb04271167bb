//! What a test has set up, and what it has yet to learn of the engine's events.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use granary_core::api::CallFailure;
use granary_core::id::GrainName;
use granary_core::message::Work;
use granary_core::system::{Edit, Effects, EffectsChange};
use granary_grain::report::Report;
use granary_grain::turn::TurnEnd;
use granary_local::{Event, INJECTED_TRAP, Observer};

use crate::Fault;

use super::config::Settings;
use super::failures::Failures;
use super::requests::Requests;
use super::stuck::Pulse;
use super::tasks::Outcomes;
use super::{DeadLetter, ids, write_log};

/// When a test begins: 2026-01-01T00:00:00Z.
const BEGINNING: Duration = Duration::from_secs(1_767_225_600);

type TopicAndEvent = (Arc<str>, Arc<str>);

/// The engine writes here under its own lock, so nobody may use it while holding this one.
#[derive(Debug)]
pub(super) struct Notebook {
    notes: Mutex<Notes>,
    pub(super) pulse: Arc<Pulse>,
    pub(super) is_seeded: bool,
}

#[derive(Debug, Default)]
pub(super) struct Notes {
    /// The engine's clock has only whole milliseconds.
    pub(super) elapsed: Duration,
    /// The part of it that fail-overs have taken.
    pub(super) delay: Duration,
    pub(super) settings: Settings,
    /// Set by [`Host::crash_at_every_await`](super::Host::crash_at_every_await).
    pub(super) crashes_at_awaits: bool,
    pub(super) failures: Failures,
    pub(super) dead_letters: Vec<DeadLetter>,
    /// The topics and events that the test has not taken.
    pub(super) events: BTreeMap<GrainName, Vec<TopicAndEvent>>,
    pub(super) requests: Requests,
    pub(super) tasks: Outcomes,
    #[cfg(feature = "http")]
    pub(super) clients: super::handlers::Clients,
    turns: BTreeMap<GrainName, Turn>,
    /// How many IDs were given to calls without a key. A count, so that a seed reproduces them.
    unkeyed_ids: u64,
}

/// A grain's latest turn.
#[derive(Debug, Default)]
pub(super) struct Turn {
    pub(super) method: Arc<str>,
    /// Whether the test has made it trap.
    pub(super) is_injected: bool,
    /// Whether it is a delivery whose result nobody gets.
    pub(super) is_unheard: bool,
    /// The last error that the grain's code has returned.
    pub(super) fault: Option<Fault>,
    /// Why it was undone after it had begun.
    pub(super) failure: Option<CallFailure>,
    /// The topic of each of its events, and whether that is ephemeral.
    pub(super) published: Vec<(Arc<str>, bool)>,
}

impl Notebook {
    pub(super) fn new(is_seeded: bool) -> Arc<Self> {
        Arc::new(Self {
            notes: Mutex::default(),
            pulse: Pulse::watched(),
            is_seeded,
        })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observer for Notebook {
    fn observe(&self, grain: &GrainName, event: Event<'_>) {
        let notes = &mut *self.lock();
        match event {
            Event::Began(running, request) => {
                let Work::Call { method, .. } = &request.work else {
                    return;
                };
                *notes.turn(grain) = Turn {
                    method: running.contract.current_name(method).into(),
                    ..Turn::default()
                };
            }
            Event::Delayed(ms) => {
                notes.elapsed += Duration::from_millis(ms);
                notes.delay += Duration::from_millis(ms);
            }
            Event::Fault(INJECTED_TRAP) => notes.turn(grain).is_injected = true,
            Event::Reported(_, Report::Delivered { has_listener, .. }) => notes.turn(grain).is_unheard = !has_listener,
            Event::Reported(_, Report::Reverted { method, failure }) => {
                let record = format!("`{method}` of {grain} failed, so its calls and effects were undone: {failure}");
                write_log(log::Level::Info, &record);
            }
            Event::Ended(TurnEnd::Done(outcome)) => notes.note_outcome(grain, outcome),
            Event::Ended(TurnEnd::Undone(failure) | TurnEnd::Failed(failure)) => {
                notes.turn(grain).failure = Some(failure.clone());
            }
            Event::Committed(change, effects) => {
                if let Some((change, effects)) = change.effects.as_deref().zip(effects) {
                    notes.note_commit(grain, change, effects);
                }
            }
            Event::Published(publication) => notes.note_publication(grain, publication),
            _ => {}
        }
        #[cfg(feature = "http")]
        {
            let now_ms = notes.now_ms();
            notes.clients.observe(grain, event, now_ms);
        }
    }
}

impl Notes {
    pub(super) fn now(&self) -> SystemTime {
        UNIX_EPOCH + BEGINNING + self.elapsed
    }

    pub(super) fn now_ms(&self) -> u64 {
        u64::try_from((BEGINNING + self.elapsed).as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn turn(&mut self, grain: &GrainName) -> &mut Turn {
        self.turns.entry(grain.clone()).or_default()
    }

    pub(super) fn new_id(&mut self) -> u128 {
        self.unkeyed_ids += 1;
        ids::derive(self.unkeyed_ids)
    }

    fn note_commit(&mut self, grain: &GrainName, change: &EffectsChange, effects: &Effects) {
        self.note_skipped_run(grain, &change.edits);
        for edit in &change.edits {
            match edit {
                Edit::Retry(_, Some(retry)) => self.note_retry(grain, retry),
                Edit::DeadLetter(id, Some(letter)) => self.note_dead_letter(grain, *id, letter, effects),
                Edit::Fetch(number, fetch) => self.requests.note(grain, *number, fetch.is_some()),
                Edit::Task(edit) => self.note_task(grain, edit),
                Edit::Outbox(_, Some(message)) => self.note_reply(grain, message, effects),
                _ => {}
            }
        }
    }
}
