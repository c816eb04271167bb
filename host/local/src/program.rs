//! What the user of [`Local`](crate::Local) supplies: the code of its types, and their configuration.

use std::any::Any;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::guest::wit::tasks::Step;
use granary_core::guest::{Answer, TurnFailure, TurnHost};
use granary_core::id::{GrainName, GrainType};
use granary_grain::environment::{Config, Stepped};

/// A grain's memory after a turn, in whatever form its [`Program`] likes.
pub type Memory = Rc<dyn Any>;

/// Guest code that is running. It is dropped if its host crashes.
pub type Running<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The code of one revision.
pub trait Program {
    /// An instance with a memory that this program has made, or else that of a new grain.
    fn start(&self, grain: &GrainName, memory: Option<&Memory>) -> Result<Box<dyn Instance>, CallFailure>;

    /// Whether its memories include the tasks' functions. Otherwise no fault is injected into a step.
    fn can_undo_steps(&self) -> bool {
        false
    }
}

/// A program with one grain's memory.
pub trait Instance: Any {
    /// Runs a method. After a failure the instance is dropped.
    fn call<'a>(
        &'a mut self,
        host: Arc<dyn TurnHost>,
        key: &'a str,
        request_id: &'a str,
        method: &'a str,
        args: &'a [u8],
    ) -> Running<'a, Result<Answer, TurnFailure>>;

    /// Runs a step or a poll of the grain's tasks. After a failure the instance is dropped.
    fn step<'a>(
        &'a mut self,
        host: Arc<dyn TurnHost>,
        request_id: &'a str,
        step: Step,
    ) -> Running<'a, Result<Stepped, TurnFailure>>;

    /// The memory after a turn or an upgrade that is about to commit. A failure undoes that.
    fn snapshot(&mut self) -> Result<Memory, CallFailure>;

    /// The state for another revision.
    fn save(&mut self, host: Arc<dyn TurnHost>) -> Running<'_, Result<Vec<u8>, CallFailure>>;

    /// Loads and checks a state that another revision has saved in this `version`.
    fn load(&mut self, host: Arc<dyn TurnHost>, version: u32, state: Vec<u8>) -> Running<'_, Result<(), CallFailure>>;
}

/// The configuration of all types.
pub trait Configs: Send + Sync {
    /// That of one type, for a turn at this time in Unix milliseconds.
    fn of(&self, kind: &GrainType, wall_ms: u64) -> Arc<dyn Config>;
}
