//! What a method remembers of its calls to other grains, so that running it again repeats none of them.
//!
//! **Not here:** making the calls ([`host`](super::host)).

use std::sync::Arc;

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{CallId, CallRoot, GrainName, Lsn};
use granary_core::message::{Caller, Envelope, Once, Request, Work};
use granary_core::reply_table::Window;
use granary_core::system::CallRecord;
use granary_schema::description::Contract;

use super::callee_statuses::CalleeStatuses;
use super::callee_traps::CalleeTraps;
use super::child_calls::ChildCalls;
use super::overtaking::Overtaking;
use super::replay::{Replay, Step};
use super::rerun::Interruption;
use crate::turn::TurnEnd;

/// The result of a call.
pub(super) type CallResult = Result<Vec<u8>, CallFailure>;

/// The calls of one method.
pub(crate) struct Calls {
    pub(super) overtaking: Overtaking,
    /// Set if a repeat of the turn has to be recognized by its calls.
    children: Option<ChildCalls>,
    /// Set for a delivery that keeps a record of its calls, and for every turn below it.
    replay: Option<Box<Replay>>,
    /// Whether this is a delivery that an earlier attempt has begun with a record.
    is_resumed: bool,
    call_id: Option<CallId>,
    is_activating: bool,
    statuses: CalleeStatuses,
    traps: CalleeTraps,
    /// Set while the guest runs a task's step.
    pub(crate) is_in_step: bool,
    /// Set once the guest has called a method that may write.
    pub(super) has_written: bool,
    /// The highest position in the log that a reply rests on.
    pub(super) seen: Lsn,
}

impl Calls {
    pub(super) fn new(grain: &GrainName, contract: &Contract, request: &Request) -> Calls {
        let replay = match &request.record {
            Some(record) => Some(Replay::new(record)),
            None if request.caller == Caller::Effect && !contract.rules().commits_failed_deliveries() => {
                Some(Replay::new(&CallRecord::default()))
            }
            None => None,
        };
        Calls {
            overtaking: Overtaking::new(request, replay.is_some()),
            // By name, because a repeated call of a stateless type has another ID.
            children: (request.once).map(|once| ChildCalls::new(CallRoot { seed: once.call.0 }, grain.id())),
            replay: replay.map(Box::new),
            is_resumed: request.caller == Caller::Effect && request.record.is_some(),
            call_id: request.once.map(|once| once.call),
            is_activating: false,
            statuses: CalleeStatuses::default(),
            traps: CalleeTraps::new(request),
            is_in_step: false,
            has_written: false,
            seen: Lsn(0),
        }
    }

    /// A transaction's calls commit with it, so they need neither IDs nor a record.
    pub(super) fn enter_transaction(&mut self) {
        (self.children, self.replay) = (None, None);
    }

    /// Whether a new grain has to run `activate` in a call of its own, so that the record can tell its calls apart.
    pub(super) fn activates_apart(&self, contract: &Contract, request: &Request) -> bool {
        // After a rollback to a module that keeps no records, the recorded calls of `activate` must still get the same IDs.
        let mut recorded = request.record.iter().flat_map(|record| &record.calls);
        let keeps_records = !contract.rules().commits_failed_deliveries();
        self.replay.is_some() && (keeps_records || recorded.any(|it| it.depth == 0 && it.is_of_activate))
    }

    pub(super) fn set_activating(&mut self, is_activating: bool) {
        self.is_activating = is_activating;
        if let Some(replay) = &mut self.replay {
            replay.is_activating = is_activating;
        }
    }

    /// Gives `activate` IDs of its own, so that the method gets the same ones whether or not `activate` has run before it.
    fn in_phase(&self, seed: [u8; 16]) -> [u8; 16] {
        match self.is_activating {
            true => seed.map(|byte| !byte),
            false => seed,
        }
    }

    pub(super) fn call_id(&self) -> Option<CallId> {
        self.call_id.map(|call| CallId(self.in_phase(call.0)))
    }

    /// The idempotency key of the next call, if the turn itself has one.
    pub(super) fn once(
        &mut self,
        caller: &GrainName,
        callee: &GrainName,
        fingerprint: impl FnOnce() -> [u8; 16],
    ) -> Option<Once> {
        self.children.as_ref()?;
        let fingerprint = fingerprint();
        let (seed, caller) = (self.in_phase(fingerprint), caller.id());
        Some(Once {
            call: self.children.as_mut()?.begin(callee.id(), seed),
            fingerprint,
            // The calling grain counts as a client, for the bound on one client's cached replies.
            client: u64::from_le_bytes(std::array::from_fn(|at| caller.0[at])),
            legacy: None,
            alias: None,
            exact: None,
        })
    }

    /// Announces concurrent calls. Interrupts a second run of the turn if they could repeat an effect of the first.
    pub(super) fn begin<'a>(&mut self, calls: impl Iterator<Item = &'a Envelope> + Clone) -> Result<(), CallFailure> {
        let id = |envelope: &Envelope| Some(envelope.once?.call);
        let writes = calls.clone().filter(|envelope| !envelope.is_read());
        if let Err(failure) = self.overtaking.writes.begin(writes.filter_map(id)) {
            self.overtaking.interruption = Some(Interruption::Diverged(failure.clone()));
            return Err(failure);
        }
        if let Some(replay) = &mut self.replay {
            replay.announce(calls.filter_map(id));
        }
        Ok(())
    }

    /// Returns the result of a call that must not be sent, or else adds to it what its callee needs for a record.
    pub(super) fn replayed(&mut self, envelope: &mut Envelope, window: Window, wall_ms: u64) -> Option<CallResult> {
        let replay = self.replay.as_mut()?;
        let (
            Some(once),
            Work::Call {
                method, read: false, ..
            },
        ) = (&mut envelope.once, &envelope.work)
        else {
            // A read is never recorded, but it has to say whether a failure that it passes on is transient.
            envelope.record = Some(Arc::default());
            return None;
        };
        match replay.begin(once.call, (&envelope.grain, method), window, wall_ms) {
            Step::Answer(result) => Some(result),
            Step::Send(call, record) => {
                (once.call, envelope.record) = (call, Some(record));
                None
            }
        }
    }

    /// Notes a call's result, and returns it as a repeat of the turn would get it.
    pub(super) fn end(&mut self, call: Option<CallId>, result: CallResult) -> CallResult {
        let Some((call, children)) = call.zip(self.children.as_mut()) else {
            return result;
        };
        if let Some(replay) = &mut self.replay {
            replay.end(call, &result);
        }
        children.end(call, result)
    }

    /// The same for a call of an atomic method. That stores its error, so the call's ID is spent although nothing has changed.
    pub(super) fn end_atomic(&mut self, call: Option<CallId>, result: CallResult) -> CallResult {
        let with = |committed, failure| CallFailure { committed, ..failure };
        match result {
            Err(it) if it.code == Code::GuestError && it.committed == Committed::No && it.aftermath.is_none() => {
                (self.end(call, Err(with(Committed::Yes, it)))).map_err(|it| with(Committed::No, it))
            }
            result => self.end(call, result),
        }
    }

    /// The failure of a call that this turn did not send. If the turn is a repeat, an earlier run may have sent it.
    pub(super) fn unsent(&self, failure: CallFailure) -> CallFailure {
        match self.children {
            Some(_) => failure.of_a_repeat(),
            None => failure,
        }
    }

    /// The results of concurrent calls as the guest may see them. Each comes with whether its call is known to be a write.
    pub(super) fn for_guest<T>(&mut self, results: Vec<(Result<T, CallFailure>, bool)>) -> Vec<Result<T, CallFailure>> {
        let shown =
            |(result, is_write): (Result<T, _>, _)| result.map_err(|it| self.traps.withhold(it).for_guest(is_write));
        let results: Vec<_> = results.into_iter().map(shown).collect();
        let failures = results.iter().filter_map(|result| result.as_ref().err());
        self.statuses.note(failures.clone());
        if let Some(replay) = &mut self.replay {
            replay.observe(failures);
        }
        results
    }

    /// Notes an effect, with the code of its failure. The guest may name that as the cause of its own error.
    pub(super) fn observe_effect(&mut self, failure: Option<Code>) {
        if let Some(replay) = &mut self.replay {
            replay.observe(&failure.map(|code| CallFailure::before(code, "")));
        }
    }

    /// Gives an error that the guest has passed on what [`Calls::for_guest`] has left out.
    pub(super) fn restore(&self, end: TurnEnd) -> TurnEnd {
        self.traps.restore(self.statuses.restore(end))
    }

    /// Lets a turn that keeps a record decide whether it commits. See [`Replay::conclude`].
    pub(super) fn conclude(&self, end: TurnEnd, cause: Option<Code>, contract: &Contract) -> TurnEnd {
        let Some(replay) = &self.replay else { return end };
        let cause = match (contract.rules().commits_failed_deliveries(), self.is_resumed) {
            (false, _) => cause,
            // The type was rolled back to a module that would commit half of the work. Its SDK may not name causes.
            (true, true) => cause.or_else(|| replay.presumed_cause(&end)),
            (true, false) => None,
        };
        replay.conclude(end, cause, contract.retry_for)
    }
}
