//! Guests: WebAssembly modules and their instances.
//!
//! [`Engine`] checks, rewrites and compiles a [`Module`]; an [`Instance`] of it runs turns on a memory of the [`Slab`].
//! The turn's `TurnHost` answers the guest's imports. [`snapshot`] finds what a turn changed. Small grains
//! share the instances of a [`Pool`].
//!
//! **Not here:** storage and HTTP, which this never uses; which turn runs when.

mod abi;
mod compiler;
mod config;
mod describe;
mod earlier;
mod engine;
mod engine_error;
mod failure;
pub mod fuzzing;
mod gate;
mod imports;
mod initialize;
mod instance;
mod module;
mod pool;
mod slab;
pub mod snapshot;
mod stacks;
#[cfg(test)]
mod tests;
mod ticker;
mod trace;

pub use self::compiler::compile_child;
pub use self::config::{CompilerConfig, CompilerPlace, ModuleLimits, WasmConfig};
pub use self::describe::{DescribeError, DescribeFailure, describe};
pub use self::earlier::{FAILED_SAVE_CHECK, without_save_check};
pub use self::engine::{Engine, Prepared};
pub use self::engine_error::EngineError;
pub use self::failure::StartError;
pub use self::gate::{Growth, MemoryGate};
pub use self::initialize::{InitError, initialize};
pub use self::instance::Instance;
pub use self::instance::scratch::scratch_memory_bytes;
pub use self::module::{
    CheckedModule, Module, ModuleError, debug_bytes, debug_remedy, has_init_hook, split_generations, unwrap_component,
    with_generations,
};
pub use self::pool::{Footprint, Occupant, Parked, Pool, Undo, Vacant};
pub use self::slab::limits::prepare_address_space;
pub use self::slab::{KeptMemory, Slab, SlabFull};
