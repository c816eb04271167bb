//! A grain's instance with what tracks its memory.
//!
//! **Not here:** when it's made and dropped (the driver).

use std::sync::Arc;

use granary_core::api::{CallFailure, Code};
use granary_core::commit::Delta;
use granary_core::id::GrainName;
use granary_core::page::Patches;
use granary_wasm::snapshot::Tracker;
use granary_wasm::{Instance, KeptMemory, StartError};

use super::Parts;
use crate::modules::Deployment;

pub(super) struct ResidentInstance {
    pub(super) instance: Instance,
    tracker: Tracker,
    pub(super) deployment: Arc<Deployment>,
    /// Set when no turn has run since the instance was put to rest.
    pub(super) is_resting: bool,
}

impl ResidentInstance {
    /// An instance in the state that `deltas` make of the module's base image.
    pub(super) fn start(
        parts: &Parts,
        grain: &GrainName,
        deployment: Arc<Deployment>,
        deltas: &[Delta],
    ) -> Result<ResidentInstance, CallFailure> {
        let module = deployment.code();
        let started = Instance::start(&parts.engine, module, deltas).and_then(|mut instance| {
            let tracker = Tracker::arm(&parts.tracking, &instance.span(), module.base(), deltas).map_err(untracked)?;
            Ok((instance, tracker))
        });
        let (instance, tracker) = started.map_err(|error| start_failure(grain, &error))?;
        Ok(ResidentInstance {
            instance,
            tracker,
            deployment,
            is_resting: false,
        })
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
        let span = instance.span();
        let tracker = Tracker::resume(&parts.tracking, &span, module.base(), uncommitted).map_err(untracked)?;
        Ok(ResidentInstance {
            instance,
            tracker,
            deployment,
            is_resting: true,
        })
    }

    /// Pages with changes that no commit holds.
    pub(super) fn uncommitted(&mut self) -> std::io::Result<Vec<u32>> {
        self.tracker.uncollected(&self.instance.span())
    }

    /// The memory's changes since the last call, or since the start. After an error the instance must be dropped.
    pub(super) fn take_delta(&mut self) -> std::io::Result<Delta> {
        let mut patches = Patches::new();
        self.tracker.collect(&self.instance.span(), &mut patches)?;
        Ok(Delta {
            memory_len: self.instance.memory_len(),
            globals: self.instance.globals(),
            patches,
        })
    }

    /// The whole memory, over the module's base image.
    pub(super) fn image(&mut self) -> std::io::Result<Delta> {
        Ok(Delta {
            patches: self.tracker.image(&self.instance.span())?,
            memory_len: self.instance.memory_len(),
            globals: self.instance.globals(),
        })
    }

    /// All pages that earlier deltas may have changed.
    pub(super) fn changed_pages(&self) -> impl Iterator<Item = u32> {
        self.tracker.collected()
    }

    /// Gives back the stack and the copies of pages that only turns need. A further call costs nothing.
    pub(super) fn rest(&mut self) -> std::io::Result<()> {
        if !self.is_resting {
            self.tracker.rest(&self.instance.span())?;
            self.instance.rest();
            self.is_resting = true;
        }
        Ok(())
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

fn untracked(error: std::io::Error) -> StartError {
    StartError::Host(format!("cannot track changes to its memory: {error}"))
}

/// The failure that a caller gets when no instance could be made.
fn start_failure(grain: &GrainName, error: &StartError) -> CallFailure {
    match error {
        StartError::Overloaded { .. } => CallFailure::before(Code::Overloaded, error.to_string()),
        StartError::State(_) | StartError::Host(_) => {
            tracing::error!(%grain, %error, "cannot instantiate a grain");
            CallFailure::before(Code::Internal, "cannot activate the grain; see the host's log")
        }
    }
}
