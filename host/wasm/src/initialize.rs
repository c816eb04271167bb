//! Runs a module's initialization hook once, and makes the result the base image of a new module.
//!
//! That module is what gets deployed, so all hosts have the same bytes and none of them runs the hook. Whatever the hook
//! saw would be shared by all grains for the life of the revision. It therefore gets nothing from outside but one hash
//! seed, which is derived from the module, and the same module always gives the same result.
//!
//! The hook runs in the calling process: this is for the author's own tools, not for a host.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use granary_core::guest::TurnFailure;
use granary_core::id::ModuleHash;
use wasmtime::{Caller, ExternType, Linker};

use crate::abi::place;
use crate::config::WasmConfig;
use crate::describe::Listener;
use crate::engine::Engine;
use crate::failure::raise;
use crate::imports::{GuestState, memory_and_state};
use crate::instance::Instance;
use crate::module::{HOST, LOG, Module, ModuleError, WASI, initialized, loaded, machine_code};

/// The length of the one request for random bytes that is answered: the keys of Rust's hash maps.
const SEED_BYTES: usize = 16;
/// How the error of a forbidden import begins.
const REFUSED: &str = "it may not ";

/// Why a module could not be initialized.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The module, or the initialized one, is not one that a host with these limits accepts.
    #[error(transparent)]
    Module(#[from] ModuleError),
    /// The hook trapped, exceeded a limit, or used something that it may not.
    #[error("the init hook failed: {0}")]
    Hook(String),
}

/// Returns `bytes` in the state after its constructors and its hook, which run under the limits of a turn.
pub async fn initialize(config: &WasmConfig, bytes: &[u8]) -> Result<Vec<u8>, InitError> {
    let host = |error: &dyn std::fmt::Display| ModuleError::Host(error.to_string());
    let engine = Engine::new(config).map_err(|error| host(&error))?;
    let checked = engine.check(bytes)?;
    let code = loaded(&engine.wasmtime, &machine_code(&engine.wasmtime, &checked.wasm)?)?;
    let hash = ModuleHash(*blake3::hash(bytes).as_bytes());
    let linker = restricted(&engine, &code, hash).map_err(|error| host(&error))?;
    let module = Arc::new(Module::new(hash, checked.facts, &code, &linker)?);
    let mut instance = Instance::start(&engine, &module, &[]).map_err(|error| host(&error))?;
    let ran = instance.initialize(Arc::new(Listener::default())).await;
    ran.map_err(|failure| InitError::Hook(explain(failure)))?;
    // The next check recognizes the stack only if no data lies in it.
    let dead = instance.span().dead;
    let globals = instance.globals();
    let memory = instance.memory_mut();
    let len = memory.len();
    memory[dead.start.min(len)..dead.end.min(len)].fill(0);
    let result = initialized(bytes, memory, &globals).map_err(|error| ModuleError::Invalid(error.to_string()))?;
    engine.check(&result)?;
    Ok(result)
}

/// The engine's imports, of which only those work that bring nothing from outside into the memory.
fn restricted(engine: &Engine, code: &wasmtime::Module, hash: ModuleHash) -> wasmtime::Result<Linker<GuestState>> {
    let mut linker = engine.linker.clone();
    linker.allow_shadowing(true);
    for import in code.imports() {
        let (module, name) = (import.module(), import.name());
        let what = match (module, name) {
            (WASI, "clock_time_get" | "poll_oneoff") => "read the clock or sleep".to_owned(),
            (WASI | LOG | HOST, _) => continue,
            _ => format!("use `{module}` `{name}`"),
        };
        if let ExternType::Func(ty) = import.ty() {
            linker.func_new(module, name, ty, move |_, _, _| Err(refusal(&what)))?;
        }
    }
    let is_seeded = AtomicBool::new(false);
    let random_get = move |mut caller: Caller<'_, GuestState>, ptr: u32, len: u32| {
        if len as usize != SEED_BYTES || is_seeded.swap(true, Ordering::Relaxed) {
            return Err(refusal("draw random numbers"));
        }
        let (memory, _) = memory_and_state(&mut caller)?;
        let range = place(memory.len(), ptr, SEED_BYTES, 1, "the buffer").map_err(raise)?;
        memory[range].copy_from_slice(&blake3::derive_key("granary 2026 seed of an init hook", &hash.0)[..SEED_BYTES]);
        Ok(0_u32)
    };
    linker.func_wrap(WASI, "random_get", random_get)?;
    Ok(linker)
}

fn refusal(what: &str) -> wasmtime::Error {
    wasmtime::Error::msg(format!("{REFUSED}{what}"))
}

fn explain(failure: TurnFailure) -> String {
    match failure {
        // The message ends in the guest's stack, so the advice is added behind that.
        TurnFailure::Trap { message, code: "host" } if message.starts_with(REFUSED) => {
            format!("{message}. The hook runs once for all grains: do that in `activate` or in a method")
        }
        TurnFailure::Trap { message, code: "host" } => message,
        TurnFailure::CpuLimit { limit_ms } => format!("it exceeded its CPU time limit of {limit_ms} ms"),
        TurnFailure::MemoryLimit { limit, .. } => format!("it exceeded its memory limit of {limit} bytes"),
        other => other.to_string(),
    }
}
