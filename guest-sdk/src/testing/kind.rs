//! A revision of a grain type, without its Rust type.

use std::any::{Any, TypeId};
use std::fmt;

use crate::describe::{Description, Kind};
use crate::instance::Instance;
use crate::rows::description::RowDescription;
use crate::tasks::executor::{Suspended, TaskOptions};
use crate::{Context, Fault, Grain};

#[derive(Clone, Copy)]
pub(super) struct GrainKind {
    pub(super) make: fn() -> Box<dyn AnyInstance>,
    pub(super) stateless: bool,
    pub(super) edition: u32,
    pub(super) retry_for: Option<&'static str>,
    /// Whether the method of this name is a `#[read]` method.
    pub(super) is_read: fn(&str) -> bool,
    /// The version of its states.
    pub(super) version: u32,
    pub(super) former_names: &'static [(&'static str, &'static str)],
    pub(super) tasks: Option<TaskOptions>,
    pub(super) handlers: &'static [&'static str],
    #[cfg(feature = "http")]
    pub(super) socket_hooks: &'static [(&'static str, &'static str)],
    #[cfg(feature = "http")]
    pub(super) has_socket_state: bool,
    pub(super) row: Option<fn() -> RowDescription>,
    pub(super) type_id: TypeId,
    pub(super) describe: fn() -> Description,
}

impl GrainKind {
    pub(super) fn of<G: Grain>() -> Self {
        Self {
            make: || Box::new(Instance::<G>::new()),
            stateless: G::STATELESS,
            edition: G::EDITION,
            retry_for: G::RETRY_FOR,
            is_read: |name| {
                let mut methods = G::describe().methods.into_iter();
                methods.any(|method| method.name == name && method.kind == Kind::Read)
            },
            version: G::VERSION,
            former_names: G::FORMER_NAMES,
            tasks: G::TASKS,
            handlers: G::HANDLERS,
            #[cfg(feature = "http")]
            socket_hooks: G::SOCKET_HOOKS,
            #[cfg(feature = "http")]
            has_socket_state: G::SOCKET_STATE.is_some(),
            row: G::ROW,
            type_id: TypeId::of::<G>(),
            describe: G::describe,
        }
    }

    pub(super) fn is_task(self, method: &str) -> bool {
        self.tasks.is_some_and(|tasks| tasks.methods.contains(&method))
    }

    /// An instance with this state, which this very revision wrote.
    pub(super) fn instance(self, ctx: &Context, state: &[u8]) -> Result<Box<dyn AnyInstance>, Fault> {
        let mut instance = (self.make)();
        instance.load(ctx, self.version, state)?;
        Ok(instance)
    }
}

impl fmt::Debug for GrainKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("GrainKind").finish_non_exhaustive()
    }
}

pub(super) trait AnyInstance: Any {
    fn call(&mut self, ctx: &Context, method: &str, args: &[u8]) -> Result<Vec<u8>, Fault>;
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

    fn is_made(&self) -> bool {
        Self::is_made(self)
    }

    fn tasks(&mut self) -> &mut Suspended {
        &mut self.tasks
    }

    fn copy(&self) -> Result<Vec<u8>, Fault> {
        // No revision changes here, so nothing is compared.
        let state = self.state().map_or(Ok(Vec::new()), G::passage().copy);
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
