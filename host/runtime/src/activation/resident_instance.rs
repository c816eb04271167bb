//! A grain's instance with what tracks its memory, and the same grain while it is parked without one.
//!
//! **Not here:** when it's made, parked and dropped (the driver).

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::commit::Delta;
use granary_core::id::GrainName;
use granary_wasm::snapshot::Tracker;
use granary_wasm::{Instance, KeptMemory, Occupant, Parked, StartError, Undo, Vacant};

use super::Parts;
use super::memory::budget::ParkedBytes;
use super::memory::reservation;
use crate::modules::Deployment;

pub(super) struct ResidentInstance {
    pub(super) instance: Instance,
    occupant: Occupant,
    pub(super) deployment: Arc<Deployment>,
    /// Set when no turn has run since the instance was put to rest.
    pub(super) is_resting: bool,
}

/// A small grain between its turns.
pub(super) struct ParkedInstance {
    pub(super) state: Parked,
    pub(super) deployment: Arc<Deployment>,
    counted: ParkedBytes,
}

impl ResidentInstance {
    /// An instance in the state that `deltas` make of the module's base image.
    pub(super) fn start(
        parts: &Parts,
        grain: &GrainName,
        deployment: Arc<Deployment>,
        deltas: &[Delta],
    ) -> Result<ResidentInstance, CallFailure> {
        let started = parts.pool.start(deployment.code(), deltas);
        let started = started.map_err(|error| start_failure(grain, &error))?;
        Ok(ResidentInstance::of(started, deployment))
    }

    /// An instance that goes on with a memory that another one has left.
    pub(super) fn resume(
        parts: &Parts,
        deployment: Arc<Deployment>,
        memory: KeptMemory,
        globals: &[u128],
        uncommitted: Vec<u32>,
    ) -> Result<ResidentInstance, StartError> {
        let module = deployment.code();
        let mut instance = Instance::resume(&parts.engine, module, memory, globals)?;
        let tracker = Tracker::resume(&parts.tracking, &instance.span(), module.base(), uncommitted);
        let occupant = Occupant::new(tracker.map_err(StartError::untracked)?);
        Ok(ResidentInstance::of((instance, occupant), deployment))
    }

    /// An instance for a grain that was parked when an earlier activation left it.
    pub(super) fn resume_parked(
        parts: &Parts,
        deployment: Arc<Deployment>,
        state: Parked,
    ) -> Result<ResidentInstance, StartError> {
        let started = parts.pool.unpark(deployment.code(), state)?;
        Ok(ResidentInstance::of(started, deployment))
    }

    fn of((instance, occupant): (Instance, Occupant), deployment: Arc<Deployment>) -> ResidentInstance {
        ResidentInstance {
            instance,
            occupant,
            deployment,
            is_resting: false,
        }
    }

    /// Pages with changes that no commit holds.
    pub(super) fn uncommitted(&mut self) -> std::io::Result<Vec<u32>> {
        self.occupant.uncommitted(&mut self.instance)
    }

    /// The memory's changes since the last call, or since the start. After an error the instance must be dropped.
    pub(super) fn take_delta(&mut self) -> std::io::Result<Delta> {
        self.occupant.take_delta(&mut self.instance)
    }

    /// See [`Occupant::undo`].
    pub(super) fn undo(&mut self) -> std::io::Result<Undo> {
        self.occupant.undo(&mut self.instance)
    }

    /// See [`Occupant::keep_all_pages`].
    pub(super) fn keep_all_pages(&mut self) -> std::io::Result<()> {
        self.occupant.keep_all_pages(&mut self.instance)
    }

    /// See [`Occupant::forgotten_bytes`].
    pub(super) fn forgotten_bytes(&self) -> u64 {
        self.occupant.forgotten_bytes()
    }

    /// The whole memory, over the module's base image.
    pub(super) fn image(&mut self) -> std::io::Result<Delta> {
        self.occupant.image(&mut self.instance)
    }

    /// All pages that earlier deltas may have changed.
    pub(super) fn changed_pages(&self) -> impl Iterator<Item = u32> {
        self.occupant.changed_pages()
    }

    /// Parks the grain if it is small. The instance is good only for [`ResidentInstance::release`] then.
    pub(super) fn park(&mut self, parts: &Parts) -> std::io::Result<Option<ParkedInstance>> {
        let state = self.occupant.park(&mut self.instance)?;
        Ok(state.map(|state| self.parked(parts, state)))
    }

    /// Parks the grain if that saves memory, after which the instance must be dropped. Otherwise gives back the stack and
    /// the copies of pages that only turns need. A further call costs nothing.
    pub(super) fn rest(&mut self, parts: &Parts) -> std::io::Result<Option<ParkedInstance>> {
        if self.is_resting {
            return Ok(None);
        }
        let state = self.occupant.rest(&mut self.instance)?;
        self.is_resting = true;
        Ok(state.map(|state| self.parked(parts, state)))
    }

    /// Like [`ResidentInstance::rest`], but leaves an instance that stays ready for its next turn.
    pub(super) fn park_idle(&mut self, parts: &Parts) -> std::io::Result<Option<ParkedInstance>> {
        let state = self.occupant.park_idle(&mut self.instance)?;
        Ok(state.map(|state| self.parked(parts, state)))
    }

    pub(super) fn has_large_base(&self) -> bool {
        Occupant::has_large_base(&self.instance)
    }

    fn parked(&self, parts: &Parts, state: Parked) -> ParkedInstance {
        ParkedInstance {
            counted: parts.budget.parked().add(state.heap_bytes() as u64),
            state,
            deployment: self.deployment.clone(),
        }
    }

    /// Gives the instance of a grain that was parked to the next grain.
    pub(super) fn release(self, parts: &Parts) {
        parts.pool.release(self.instance, self.occupant);
    }

    /// Stops tracking the instance's changes.
    pub(super) fn into_instance(self) -> Instance {
        self.instance
    }

    /// Ends the instance. Its memory stays.
    pub(super) fn leave(self) -> KeptMemory {
        self.instance.leave()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.instance.memory_len()
    }
}

impl ParkedInstance {
    /// Gives the grain an instance. An error comes with the grain's state, unless that is unusable.
    #[expect(
        clippy::result_large_err,
        reason = "the error returns `self`, which the future holds anyway"
    )]
    pub(super) async fn unpark(
        self,
        parts: &Parts,
        grain: &GrainName,
    ) -> Result<Box<ResidentInstance>, (CallFailure, Option<ParkedInstance>)> {
        let vacant = match parts.pool.take(self.deployment.code(), &self.state) {
            Some(vacant) => vacant,
            // Boxed: nearly every turn has a task of its own, which would have room for this.
            None => match Box::pin(self.new_instance(parts, grain)).await {
                Ok(vacant) => vacant,
                Err(failure) => return Err((failure, Some(self))),
            },
        };
        match parts.pool.occupy(vacant, self.state) {
            Ok(started) => Ok(Box::new(ResidentInstance::of(started, self.deployment))),
            Err(error) => Err((start_failure(grain, &error), None)),
        }
    }

    async fn new_instance(&self, parts: &Parts, grain: &GrainName) -> Result<Vacant, CallFailure> {
        let _room = reservation::of_instance(&parts.budget).await?;
        let made = parts.pool.make(self.deployment.code(), &self.state);
        made.map_err(|error| start_failure(grain, &error))
    }

    pub(super) fn heap_bytes(&self) -> u64 {
        self.counted.bytes()
    }
}

/// An instance for reads only, in the state that `deltas` make of the module's base image: nobody asks what changes.
pub(super) fn start_copy(
    parts: &Parts,
    grain: &GrainName,
    deployment: &Deployment,
    deltas: &[Delta],
) -> Result<Instance, CallFailure> {
    let started = Instance::start(&parts.engine, deployment.code(), deltas);
    started.map_err(|error| start_failure(grain, &error))
}

/// The failure that a caller gets when no instance could be made.
pub(super) fn start_failure(grain: &GrainName, error: &StartError) -> CallFailure {
    match error {
        StartError::Overloaded { .. } => CallFailure::before(Code::Overloaded, error.to_string()),
        StartError::State(_) | StartError::Host(_) => {
            tracing::error!(%grain, %error, "cannot instantiate a grain");
            CallFailure::before(Code::Internal, "cannot activate the grain; see the host's log")
        }
    }
}
