//! The one grain of a module's instance: its state, made at the first call.
//!
//! The same code runs behind the exported symbols and in the native tests' host.

use std::sync::Arc;

use crate::dropped_logs::{self, transfer};
use crate::drops::Drops;
use crate::saved::{Encoded, SavedState, read_as_it_is};
use crate::tasks::executor::{self, Suspended};
use crate::tasks::protocol::{Report, Step};
use crate::{Context, Fault, Grain};

/// A module's one grain, with its state or without one yet.
#[derive(Debug)]
pub struct Instance<G> {
    state: Option<G>,
    /// What the last load left behind.
    drops: Drops,
    pub(crate) tasks: Suspended,
}

impl<G> Instance<G> {
    /// An instance before its first call.
    pub const fn new() -> Self {
        Self {
            state: None,
            drops: Drops::NONE,
            tasks: None,
        }
    }

    /// Whether there is a state: false before the first call and after a failed `activate`.
    pub const fn is_made(&self) -> bool {
        self.state.is_some()
    }

    #[cfg(not(target_arch = "wasm32"))]
    pub(crate) const fn state(&self) -> Option<&G> {
        self.state.as_ref()
    }

    #[cfg(not(target_arch = "wasm32"))]
    pub(crate) fn into_state(self) -> Option<G> {
        self.state
    }
}

impl<G> Default for Instance<G> {
    fn default() -> Self {
        Self::new()
    }
}

impl<G: Grain> Instance<G> {
    /// Runs one method. Makes the state first if there is none.
    ///
    /// # Errors
    /// As [`Grain::dispatch`], and `activate`'s own error.
    pub fn call(&mut self, ctx: &Context, method: &str, args: &[u8]) -> Result<Vec<u8>, Fault> {
        let _turn = self.begin_turn(ctx)?;
        let state = self.state.as_mut().expect("the turn has made the state");
        ctx.ids.begin_method();
        let reply = ctx.with_last_failure(state.dispatch(ctx, method, args));
        dropped_logs::end_turn(ctx, self.state.as_ref());
        reply
    }

    /// Runs a step or a poll of the tasks. Makes the state first if there is none.
    pub(crate) fn step(&mut self, ctx: &Context, step: Step) -> Result<Report, Fault> {
        let _turn = self.begin_turn(ctx)?;
        let report = executor::serve(&mut self.tasks, &mut self.state, ctx, step);
        dropped_logs::end_turn(ctx, self.state.as_ref());
        report
    }

    /// The turn lasts until the result is dropped.
    fn begin_turn(&mut self, ctx: &Context) -> Result<impl Sized + use<G>, Fault> {
        #[cfg(not(target_arch = "wasm32"))]
        run_init_hook::<G>();
        ctx.grain_type.get_or_init(|| G::NAME);
        let turn = crate::current_turn::enter();
        dropped_logs::begin_turn();
        if self.state.is_none() {
            self.state = Some(ctx.with_last_failure(G::activate_first(ctx))?);
        }
        Ok(turn)
    }

    /// The state as JSON, for a revision that reads nothing else; empty when there is none.
    ///
    /// # Errors
    /// When JSON can't hold the whole state.
    pub fn save(&self) -> Result<Vec<u8>, Fault> {
        transfer(|| self.state.as_ref().map_or(Ok(Vec::new()), G::passage().json))
    }

    /// The state in the form that loses nothing; empty when there is none.
    ///
    /// # Errors
    /// When the state's type doesn't read back what it writes.
    pub fn save_exactly(&self) -> Result<Vec<u8>, Fault> {
        transfer(|| self.state.as_ref().map_or(Ok(Vec::new()), G::passage().form))
    }

    /// Loads a state that another revision saved, in either form. `version` is that state's version.
    ///
    /// # Errors
    /// When the bytes are no state of this revision, or its migration refuses. The instance has no state then.
    pub fn load(&mut self, ctx: &Context, version: u32, saved: impl Into<Vec<u8>>) -> Result<(), Fault> {
        #[cfg(not(target_arch = "wasm32"))]
        run_init_hook::<G>();
        let saved = saved.into();
        self.state = None;
        if saved.is_empty() {
            return Ok(());
        }
        let encoded = Arc::new(Encoded::new(saved));
        let saved = SavedState::new(version, ctx.key(), encoded.clone());
        let state = transfer(|| match version == G::VERSION {
            true => read_as_it_is(&saved),
            false => G::migrate_saved(saved),
        })?;
        self.drops = transfer(|| Drops::check(&encoded, &state))?;
        self.state = Some(state);
        Ok(())
    }

    /// The fields whose data [`load`](Self::load) dropped, as a host's dry run expects them.
    pub fn dropped_fields(&self) -> Fault {
        self.drops.report()
    }

    /// The fields that the state does not serialize at the moment, as a host's rollback expects them.
    pub fn omitted_fields(&self) -> Fault {
        match transfer(|| self.state.as_ref().map_or(Ok(Vec::new()), G::passage().omitted)) {
            Ok(omitted) => Fault {
                error: serde_json::to_vec(&omitted).ok(),
                code: Some("omitted_fields".to_owned()),
                ..Fault::state(String::new())
            },
            Err(error) => Fault::state(error.to_string()),
        }
    }

    /// Asks the grain whether it can go on with the state that it loaded.
    ///
    /// # Errors
    /// The grain's own objection.
    pub fn check(&self) -> Result<(), Fault> {
        self.state.as_ref().map_or(Ok(()), G::check_loaded)
    }
}

/// Runs the type's init hook once in a process, because native tests share their statics.
#[cfg(not(target_arch = "wasm32"))]
fn run_init_hook<G: Grain>() {
    use std::any::TypeId;
    use std::sync::{Mutex, PoisonError};

    static DONE: Mutex<Vec<TypeId>> = Mutex::new(Vec::new());
    let Some(hook) = G::INIT_HOOK else { return };
    let mut done = DONE.lock().unwrap_or_else(PoisonError::into_inner);
    if !done.contains(&TypeId::of::<G>()) {
        hook();
        done.push(TypeId::of::<G>());
    }
}
