//! Compiling and describing, and the child process that does them.

use std::io::{self, Read};
use std::process::ExitCode;
use std::sync::Arc;

use granary_core::id::ModuleHash;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, set_parent_process_death_signal, setrlimit};

use super::Task;
use super::frame::{self, Received};
use crate::config::WasmConfig;
use crate::config::{CompilerConfig, CompilerPlace};
use crate::describe::describe;
use crate::engine::Engine;
use crate::module::{CheckedModule, ModuleError, machine_code};

/// Descriptors of a child: its pipes, and an engine's few files.
const DESCRIPTORS: u64 = 64;
/// Address space for the program itself, its threads and an engine, in bytes.
const OWN_MEMORY: u64 = 1 << 30;

/// Does the work of a child process: takes one task from standard input, limits itself, and answers on standard output.
/// For the first lines of a `main` whose program [`CompilerPlace::Child`] names.
pub fn compile_child() -> ExitCode {
    let mut input = io::stdin().lock();
    let result = serve(&mut input);
    match frame::answer(&result, &mut io::stdout().lock()) {
        Ok(()) => ExitCode::SUCCESS,
        // The host doesn't listen any more.
        Err(_) => ExitCode::FAILURE,
    }
}

fn serve(input: &mut impl Read) -> Result<Vec<u8>, ModuleError> {
    let host = |error: io::Error| ModuleError::Host(error.to_string());
    // A host that is killed leaves no compiler behind.
    let _ = set_parent_process_death_signal(Some(Signal::KILL));
    let Received {
        task,
        config,
        wasm,
        code,
    } = Received::read(input).map_err(host)?;
    limit(&config).map_err(host)?;
    perform(task, &config, &wasm, &code)
}

/// Limits this process to the resources that its task needs.
fn limit(config: &WasmConfig) -> io::Result<()> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let memory = config.compiler.memory + config.slot_bytes() as u64 + OWN_MEMORY;
    let seconds = config.compiler.deadline.as_secs() * cores + 1;
    for (resource, most) in [
        (Resource::As, memory),
        (Resource::Cpu, seconds),
        (Resource::Core, 0),
        (Resource::Nofile, DESCRIPTORS),
        // The child writes no file. Only the memory file of its one guest is that long.
        (Resource::Fsize, config.slot_bytes() as u64),
    ] {
        // No limit can be above the host's own.
        let most = getrlimit(resource)
            .maximum
            .map_or(Some(most), |hard| Some(hard.min(most)));
        setrlimit(
            resource,
            Rlimit {
                current: most,
                maximum: most,
            },
        )?;
    }
    Ok(())
}

/// Compiles `wasm`, or describes the uploaded module `wasm` with the machine code that was made of it.
pub(super) fn perform(task: Task, config: &WasmConfig, wasm: &[u8], code: &[u8]) -> Result<Vec<u8>, ModuleError> {
    let alone = WasmConfig {
        max_instances: 1,
        cache: None,
        compiler: CompilerConfig {
            place: CompilerPlace::InThisProcess,
            ..config.compiler.clone()
        },
        ..config.clone()
    };
    let engine = Engine::new(&alone).map_err(|error| ModuleError::Host(error.to_string()))?;
    match task {
        Task::Compile => machine_code(&engine.wasmtime, wasm),
        Task::Describe => description(&engine, wasm, code),
    }
}

fn description(engine: &Arc<Engine>, bytes: &[u8], code: &[u8]) -> Result<Vec<u8>, ModuleError> {
    let checked = CheckedModule::new(bytes, engine.config())?;
    let hash = ModuleHash(*blake3::hash(bytes).as_bytes());
    let module = engine.load(hash, checked, code)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .map_err(|error| ModuleError::Host(error.to_string()))?;
    runtime
        .block_on(describe(engine, &module))
        .map_err(|error| ModuleError::Describe(error.to_string()))
}
