//! A revision of a grain type, without its Rust type.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use granary_schema::description::Contract;

use crate::dropped_logs::transfer;
use crate::instance::Instance;
use crate::tasks::executor::{self, Suspended};
use crate::tasks::protocol::{Report, Step};
use crate::{Context, Fault, Grain, describe};

#[derive(Debug, Clone, Copy)]
pub(super) struct GrainKind {
    pub(super) make: fn() -> Box<dyn AnyInstance>,
    pub(super) forget_task: fn(&mut Suspended, &str),
    /// The version of its states.
    pub(super) version: u32,
}

impl GrainKind {
    pub(super) fn of<G: Grain>() -> Self {
        Self {
            make: || Box::new(Instance::<G>::new()),
            forget_task: executor::forget::<G>,
            version: G::VERSION,
        }
    }

    /// An instance with this state, which this very revision wrote.
    pub(super) fn instance(self, ctx: &Context, state: &[u8]) -> Result<Box<dyn AnyInstance>, Fault> {
        let mut instance = (self.make)();
        instance.load(ctx, self.version, state)?;
        Ok(instance)
    }
}

/// Reads a type's description as a host does. Deriving its schemas is slow, so that happens once in a process.
pub(super) fn contract_of<G: Grain>() -> Result<Contract, String> {
    static KNOWN: Mutex<BTreeMap<TypeId, Result<Contract, String>>> = Mutex::new(BTreeMap::new());
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let read = || Contract::read(&describe::json::<G>());
    known.entry(TypeId::of::<G>()).or_insert_with(read).clone()
}

pub(super) trait AnyInstance: Any {
    fn call(&mut self, ctx: &Context, method: &str, args: &[u8]) -> Result<Vec<u8>, Fault>;
    fn step(&mut self, ctx: &Context, step: Step) -> Result<Report, Fault>;
    fn is_made(&self) -> bool;
    fn tasks(&mut self) -> &mut Suspended;
    /// The state for this very revision.
    fn copy(&self) -> Result<Vec<u8>, Fault>;
    /// The state for another revision.
    fn save(&self) -> Result<Vec<u8>, Fault>;
    fn load(&mut self, ctx: &Context, version: u32, saved: &[u8]) -> Result<(), Fault>;
    fn check(&self) -> Result<(), Fault>;
}

impl<G: Grain> AnyInstance for Instance<G> {
    fn call(&mut self, ctx: &Context, method: &str, args: &[u8]) -> Result<Vec<u8>, Fault> {
        Self::call(self, ctx, method, args)
    }

    fn step(&mut self, ctx: &Context, step: Step) -> Result<Report, Fault> {
        Self::step(self, ctx, step)
    }

    fn is_made(&self) -> bool {
        Self::is_made(self)
    }

    fn tasks(&mut self) -> &mut Suspended {
        &mut self.tasks
    }

    fn copy(&self) -> Result<Vec<u8>, Fault> {
        // No revision changes here, so nothing is compared.
        let state = transfer(|| self.state().map_or(Ok(Vec::new()), G::passage().copy));
        state.map_err(|error| Fault::state(format!("the state of `{}` cannot be serialized: {error}", G::NAME)))
    }

    fn save(&self) -> Result<Vec<u8>, Fault> {
        self.save_exactly()
    }

    fn load(&mut self, ctx: &Context, version: u32, saved: &[u8]) -> Result<(), Fault> {
        Self::load(self, ctx, version, saved)
    }

    fn check(&self) -> Result<(), Fault> {
        Self::check(self)
    }
}
