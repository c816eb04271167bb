//! Loads a saved state into a new instance, and asks a guest what it made of it.
//!
//! **Not here:** where the state comes from, and whether its dropped fields are acceptable.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use granary_core::api::{CallFailure, Code};
use granary_core::guest::wit::Functions;
use granary_core::guest::{
    Fault, FunctionName, GuestCall, GuestCallError, LogLevel, LogSource, Replies, TurnFailure, TurnHost,
};
use granary_core::id::GrainName;
use granary_wasm::Instance;
use serde::de::DeserializeOwned;

use super::limits::{DECODED_PER_ENCODED, copy_cpu, is_large_to_load, step_failure};
use super::{REQUEST, guest_host};
use crate::activation::Parts;
use crate::activation::resident_instance::{ResidentInstance, start_copy, start_failure};
use crate::modules::Deployment;

/// The request ID with which `check` asks a guest for the fields that its `load` dropped, and the code of the fault
/// that holds them.
pub(super) const DROPPED_FIELDS: (&str, &str) = ("dropped-fields", "dropped_fields");

/// Likewise for the fields that `load` kept although the guest's types do not declare them.
pub(super) const UNKNOWN_FIELDS: (&str, &str) = ("unknown-fields", "unknown_fields");

/// The request ID with which `load` is told to accept the JSON forms of its own API.
const IMPORT: &str = "import";

/// The declared and the undeclared fields that a `load` dropped.
pub(super) type Drops = (Vec<String>, Vec<String>);

/// A guest's function, and the revision that it belongs to.
pub(super) type Step = (&'static str, u32);

/// Why a state did not reach its new instance. Nothing was written.
pub(super) enum StepError {
    /// The guest returned an error.
    Refused(Step, Box<Fault>),
    /// The guest trapped or exceeded a limit.
    Failed(Step, TurnFailure),
    /// The host refused. [`Code::Overloaded`] means that a later attempt may succeed.
    Host(CallFailure),
}

impl StepError {
    pub(super) fn into_failure(self) -> CallFailure {
        match self {
            StepError::Refused((step, revision), fault) => {
                let detail = format!("`{step}` of revision {revision} returned an error: {}", fault.message);
                CallFailure::before(Code::GuestError, detail)
            }
            StepError::Failed(_, failure @ (TurnFailure::Overloaded | TurnFailure::HostMemory { .. })) => {
                CallFailure::before(Code::Overloaded, failure.to_string())
            }
            StepError::Failed((step, revision), failure) => {
                let CallFailure { code, detail, .. } = step_failure(&failure);
                CallFailure::before(code, format!("`{step}` of revision {revision} failed: {detail}"))
            }
            StepError::Host(failure) => failure,
        }
    }
}

/// The value of a step that succeeded.
pub(super) fn ended<T>(
    (step, of): (&'static str, &Deployment),
    result: Result<Result<T, Fault>, TurnFailure>,
) -> Result<T, StepError> {
    let step = (step, of.revision.0);
    let answer = result.map_err(|failure| StepError::Failed(step, failure))?;
    answer.map_err(|fault| StepError::Refused(step, Box::new(fault)))
}

/// Loads the states of one grain.
#[derive(Clone, Copy)]
pub(super) struct Loader<'a> {
    pub(super) parts: &'a Parts,
    pub(super) grain: &'a GrainName,
    /// The CPU time of each step.
    pub(super) cpu: Duration,
    /// Whether the guest's log records are discarded, because they would describe an upgrade that did not happen.
    pub(super) is_silent: bool,
    /// Whether a person may have written the state.
    pub(super) is_import: bool,
}

/// A state that `load` and `check` have accepted, in an instance that can become the grain's.
pub(super) struct Loaded {
    pub(super) resident: Box<ResidentInstance>,
    /// What a scratch instance dropped, if the state went through one that reports it.
    earlier_drops: Option<Drops>,
}

impl<'a> Loader<'a> {
    /// For a state that no grain holds. It may never be committed, so what the guest logs is discarded.
    pub(super) fn of_copy(parts: &'a Parts, grain: &'a GrainName, state: &[u8]) -> Loader<'a> {
        Loader {
            parts,
            grain,
            cpu: copy_cpu(parts, state.len() as u64 * DECODED_PER_ENCODED),
            is_silent: true,
            is_import: true,
        }
    }

    /// The host's side of one step.
    pub(super) fn host(&self) -> Arc<dyn TurnHost> {
        let host = guest_host(self.parts, self.grain);
        if self.is_silent { Arc::new(Silent(host)) } else { host }
    }

    /// Runs `load` and `check` of `target` on a state of this version.
    ///
    /// A grain keeps the memory that `load` grew, so that is limited more tightly than a scratch instance's. A state
    /// that does not fit, as JSON or beside a migration's copies, is loaded into a scratch instance first. What that
    /// saves is compact and needs no conversion.
    pub(super) async fn load(&self, target: &Arc<Deployment>, version: u32, state: Bytes) -> Result<Loaded, StepError> {
        let spare = is_large_to_load(self.parts, state.len()).then(|| state.clone());
        let (state, too_large) = match (self.load_resident(target, version, state).await, spare) {
            (Err(error @ StepError::Failed(_, TurnFailure::StateMemory { .. })), Some(state)) => (state, error),
            (loaded, _) => return loaded,
        };
        let mut scratch = match self.load_scratch(target, version, state).await {
            Err(StepError::Failed(_, TurnFailure::StateMemory { .. })) => return Err(too_large),
            scratch => scratch?,
        };
        self.check(&mut scratch, target).await?;
        let earlier_drops = self.report(&mut scratch, target, DROPPED_FIELDS).await?;
        let saved = super::saving::save(self.parts, (scratch, target), &self.host(), target).await;
        let (version, state) = (target.contract.description.version, ended(("save", target), saved)?);
        Ok(Loaded {
            earlier_drops,
            ..self.load_resident(target, version, state.into()).await?
        })
    }

    /// Runs only `load`, in an instance that is to be dropped.
    pub(super) async fn load_scratch(
        &self,
        of: &Deployment,
        version: u32,
        state: Bytes,
    ) -> Result<Instance, StepError> {
        let mut instance = start_copy(self.parts, self.grain, of, &[]).map_err(StepError::Host)?;
        if is_large_to_load(self.parts, state.len()) {
            let scratch = instance.into_scratch();
            instance = scratch.map_err(|error| StepError::Host(start_failure(self.grain, &error)))?;
        }
        self.load_into(&mut instance, of, version, state).await?;
        Ok(instance)
    }

    /// The fields that loading dropped, if the module reports them. The instance may be unusable afterwards.
    pub(super) async fn drops(&self, mut loaded: Loaded) -> Result<Option<Drops>, StepError> {
        if loaded.earlier_drops.is_some() {
            return Ok(loaded.earlier_drops);
        }
        let of = loaded.resident.deployment.clone();
        self.report(&mut loaded.resident.instance, &of, DROPPED_FIELDS).await
    }

    /// Asks for one of the reports of `docs/reference/states.md`. A module that does not know it runs its `check`.
    pub(super) async fn report<T: DeserializeOwned>(
        &self,
        instance: &mut Instance,
        of: &Deployment,
        (request, code): (&str, &str),
    ) -> Result<Option<T>, StepError> {
        let host = Arc::new(Silent(self.host()));
        let response = instance.check(host, self.grain.key.as_str(), request).await;
        let response = response.map_err(|failure| StepError::Failed(("check", of.revision.0), failure))?;
        let fault = response.err().filter(|fault| fault.code.as_deref() == Some(code));
        Ok(fault.and_then(|fault| serde_json::from_slice(&fault.error?).ok()))
    }

    async fn load_resident(&self, target: &Arc<Deployment>, version: u32, state: Bytes) -> Result<Loaded, StepError> {
        let started = ResidentInstance::start(self.parts, self.grain, target.clone(), &[]);
        let mut resident = Box::new(started.map_err(StepError::Host)?);
        self.load_into(&mut resident.instance, target, version, state).await?;
        self.check(&mut resident.instance, target).await?;
        let earlier_drops = None;
        Ok(Loaded {
            resident,
            earlier_drops,
        })
    }

    async fn load_into(
        &self,
        instance: &mut Instance,
        of: &Deployment,
        version: u32,
        state: Bytes,
    ) -> Result<(), StepError> {
        instance.limit_state_cpu(self.cpu);
        let key = self.grain.key.as_str();
        let request = if self.is_import {
            IMPORT.to_owned()
        } else {
            REQUEST.to_string()
        };
        ended(
            ("load", of),
            instance.load(self.host(), key, &request, version, state).await,
        )
    }

    async fn check(&self, instance: &mut Instance, of: &Deployment) -> Result<(), StepError> {
        let (key, request) = (self.grain.key.as_str(), REQUEST.to_string());
        ended(("check", of), instance.check(self.host(), key, &request).await)
    }
}

/// Discards a guest's log records.
struct Silent(Arc<dyn TurnHost>);

impl TurnHost for Silent {
    fn invoke(self: Arc<Self>, calls: Vec<GuestCall>) -> Replies {
        self.0.clone().invoke(calls)
    }

    fn functions(&self, name: FunctionName) -> Result<&(dyn Functions + 'static), GuestCallError> {
        self.0.functions(name)
    }

    fn config(&self, name: &str) -> Option<String> {
        self.0.config(name)
    }

    fn secret_key(&self, name: &str) -> Result<Vec<u8>, String> {
        self.0.secret_key(name)
    }

    fn time_left(&self) -> Duration {
        self.0.time_left()
    }

    fn log(&self, _: LogLevel, _: LogSource, _: &str) {}
}
