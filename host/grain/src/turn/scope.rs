//! The facts about a method's call that stay the same while it runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use granary_core::api::{CallFailure, Code, Durability};
use granary_core::id::{GrainId, GrainType, RequestId, SpanId};
use granary_core::identity::Identity;
use granary_core::message::Request;
use granary_core::time::Time;

use crate::deployed::Deployed;
use crate::environment::{Config, Environment};
use crate::live::recorder::Recorder;
use crate::transactions::context::Context;

/// The most time that a turn keeps for itself when one of its calls runs into its deadline.
const RESERVE: Duration = Duration::from_millis(100);

/// Who runs a method, for whom, and until when.
pub(crate) struct Scope {
    pub(crate) env: Arc<dyn Environment>,
    /// The revision that runs, which may be older than the type's current one.
    pub(crate) running: Arc<Deployed>,
    pub(crate) id: RequestId,
    /// The turn's span, if it is traced. Its calls and messages are parts of it.
    pub(crate) span: Option<SpanId>,
    pub(crate) may_commit: bool,
    pub(crate) caller: Identity,
    /// The grains that wait for this turn.
    pub(crate) waiting: Arc<[GrainId]>,
    /// Set if the turn is a part of a live read.
    pub(crate) recorder: Option<Box<Recorder>>,
    /// Set once the method is known to run in a transaction.
    pub(super) transaction: OnceLock<Box<Context>>,
    /// Set while an atomic read of a new grain runs `activate`, which may do anything because all of it is discarded.
    pub(super) is_dry_run: AtomicBool,
    deadline: Time,
    /// The version of the configuration that the turn has seen.
    config: OnceLock<Arc<dyn Config>>,
}

impl Scope {
    pub(crate) fn new(env: &Arc<dyn Environment>, running: &Arc<Deployed>, request: &Request) -> Scope {
        Scope {
            env: env.clone(),
            running: running.clone(),
            id: request.id,
            span: request.span,
            may_commit: request.may_commit(),
            caller: request.identity.clone(),
            waiting: request.chain.clone(),
            recorder: Recorder::of(request),
            transaction: OnceLock::new(),
            is_dry_run: false.into(),
            deadline: request.deadline,
            config: OnceLock::new(),
        }
    }

    pub(crate) fn transaction(&self) -> Option<&Context> {
        self.transaction.get().map(|context| &**context)
    }

    /// The recorder, if a live read follows what this turn reads.
    pub(crate) fn follower(&self) -> Option<&Recorder> {
        self.recorder.as_deref()
    }

    /// Passes on the current revision of a type that the turn calls or looks up. A live read depends on it.
    pub(crate) fn note_type(
        &self,
        kind: &GrainType,
        current: Result<Arc<Deployed>, CallFailure>,
    ) -> Result<Arc<Deployed>, CallFailure> {
        if let Some(recorder) = &self.recorder {
            recorder.note_type(kind, current.as_ref().ok());
        }
        current
    }

    pub(crate) fn is_dry_run(&self) -> bool {
        self.is_dry_run.load(Ordering::Relaxed)
    }

    pub(crate) fn config(&self) -> &dyn Config {
        &**self.config.get_or_init(|| self.env.config())
    }

    pub(crate) fn trace(&self) -> (RequestId, Option<SpanId>) {
        (self.id, self.span)
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.env.time_left(self.deadline)
    }

    /// The deadline of callees, a little before the turn's own, so that the turn's caller still hears the result.
    pub(crate) fn callees_deadline(&self) -> Time {
        let reserve = (self.time_left() / 20).min(RESERVE);
        Time(self.deadline.0.saturating_sub(reserve.as_nanos() as u64))
    }

    /// Refuses an effect unless the turn makes a commit that could hold it.
    pub(crate) fn check_commits(&self) -> Result<(), CallFailure> {
        if !self.may_commit && !self.is_dry_run() {
            return Err(not_allowed("a read method"));
        }
        if self.running.contract.durability == Durability::Volatile {
            return Err(not_allowed("a volatile type"));
        }
        Ok(())
    }
}

pub(crate) fn not_allowed(place: &str) -> CallFailure {
    let detail = format!(
        "messages, schedules, HTTP requests, durable events, WebSockets, webhooks and self-deletion are not available in {place}, which does not commit"
    );
    CallFailure::before(Code::EffectNotAllowed, detail)
}

pub(crate) fn invalid_arguments(function: &str, why: impl ToString) -> CallFailure {
    let detail = format!("invalid arguments for `{function:.40}`: {:.200}", why.to_string());
    CallFailure::before(Code::BadArguments, detail)
}
