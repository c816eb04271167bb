//! The one engine of a host: memories, stacks, interrupt ticks, and what guests may import.

use std::collections::HashMap;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use granary_base::boxed;
use granary_core::id::ModuleHash;
use wasmtime::{Config, Linker, OptLevel};

use super::compiler::Compiler;
use super::config::WasmConfig;
use super::engine_error::EngineError;
use super::gate::MemoryGate;
use super::imports::{GuestState, LogRate, add_to_linker};
use super::module::{Cache, CheckedModule, Kept, Module, ModuleError, loaded, machine_code, open_shared};
use super::slab::{KeptMemory, Slab, SlabMemories, limits};
use super::stacks::{SlabStacks, Stacks};
use super::ticker::Ticker;

/// Compiles modules and makes instances.
pub struct Engine {
    pub(super) wasmtime: wasmtime::Engine,
    pub(super) config: Arc<WasmConfig>,
    pub(super) slab: Arc<Slab>,
    pub(super) stacks: Arc<Stacks>,
    pub(super) ticker: Ticker,
    pub(super) linker: Linker<GuestState>,
    cache: Option<Cache>,
    compiler: Compiler,
    /// Modules that were checked ahead, until they are prepared.
    checked: Mutex<HashMap<ModuleHash, CheckedModule>>,
    pub(super) gate: OnceLock<Arc<dyn MemoryGate>>,
    pub(super) log_rate: Arc<LogRate>,
}

/// A module that can run, and its description of itself.
#[derive(Debug)]
pub struct Prepared {
    /// The module.
    pub module: Arc<Module>,
    /// The bytes that the module's `describe` returned.
    pub document: Vec<u8>,
}

impl Engine {
    /// Reserves memories and stacks and starts the interrupt tick.
    pub fn new(config: &WasmConfig) -> Result<Arc<Engine>, EngineError> {
        check_limits(config)?;
        let slab = Slab::new(config.slot_bytes(), limits::slots(config)?);
        Engine::over(
            config,
            slab.map_err(|error| EngineError::Io("cannot reserve grain memory", error))?,
        )
    }

    /// Like [`Engine::new`], on the memory file that an engine with the same limits has left. `kept` has the slots whose
    /// memories go on, with their lengths in bytes, in rising order. Returns these memories in the same order.
    pub fn take_over(
        config: &WasmConfig,
        file: OwnedFd,
        kept: &[(u32, usize)],
    ) -> Result<(Arc<Engine>, Vec<KeptMemory>), EngineError> {
        check_limits(config)?;
        let taken = Slab::take_over(file, config.slot_bytes(), kept);
        let (slab, memories) =
            taken.map_err(|error| EngineError::Io("cannot take over grain memory from the previous process", error))?;
        Ok((Engine::over(config, slab)?, memories))
    }

    fn over(config: &WasmConfig, slab: Arc<Slab>) -> Result<Arc<Engine>, EngineError> {
        let io = |what| move |error| EngineError::Io(what, error);
        let stack = (config.wasm_stack + config.host_stack).next_multiple_of(4096);
        let stacks = Stacks::new(stack, slab.slots()).map_err(io("cannot reserve guest stacks"))?;
        let engine = |error: wasmtime::Error| EngineError::Engine(format!("{error:#}"));
        let wasmtime = wasmtime::Engine::new(&engine_config(config, stack, &stacks)).map_err(engine)?;
        let mut linker = Linker::new(&wasmtime);
        add_to_linker(&mut linker).map_err(engine)?;
        let ticker = Ticker::start(&wasmtime, config.tick).map_err(io("cannot start the guest interrupt timer"))?;
        let cache = match &config.cache {
            Some(folder) => Some(
                Cache::open(folder, config.cache_limit)
                    .map_err(io("cannot open the compiled module cache in the data directory"))?,
            ),
            None => None,
        };
        Ok(Arc::new(Engine {
            wasmtime,
            config: Arc::new(config.clone()),
            slab,
            stacks,
            ticker,
            linker,
            cache,
            compiler: Compiler::new(&config.compiler),
            checked: Mutex::default(),
            gate: OnceLock::new(),
            log_rate: Arc::new(LogRate::new(config.log_rate, Instant::now())),
        }))
    }

    /// Has guests of instances made from now on ask `gate` before their memory grows. Only the first call counts.
    pub fn set_gate(&self, gate: Arc<dyn MemoryGate>) {
        let _ = self.gate.set(gate);
    }

    /// Guests' log records dropped since the start, because all guests together wrote too many.
    pub fn dropped_log_records(&self) -> u64 {
        self.log_rate.dropped()
    }

    /// Checks a module as it was uploaded, and rewrites it. Blocks for as long as reading it takes.
    pub fn check(&self, bytes: &[u8]) -> Result<CheckedModule, ModuleError> {
        CheckedModule::new(bytes, &self.config)
    }

    /// Takes modules that were checked under this engine's limits, so that [`Engine::prepare`] needn't.
    pub fn set_checked(&self, checked: HashMap<ModuleHash, CheckedModule>) {
        *self.checked.lock().expect("no panic under this lock") = checked;
    }

    /// Checks, compiles and describes a module where [`CompilerConfig`](super::CompilerConfig) says, or takes it from
    /// the cache.
    #[boxed]
    pub async fn prepare(self: &Arc<Engine>, hash: ModuleHash, bytes: Vec<u8>) -> Result<Prepared, ModuleError> {
        // A module from the cache waits for no compilation.
        let (checked, kept, bytes) = self
            .aside(move |engine| {
                let ahead = engine.checked.lock().expect("no panic under this lock").remove(&hash);
                let checked = ahead.map_or_else(|| engine.check(&bytes), Ok)?;
                let kept = engine.kept(&hash, &checked.wasm);
                Ok((checked, kept, bytes))
            })
            .await?;
        if kept.as_ref().is_some_and(|kept| kept.document.is_some()) {
            return self.make(hash, &bytes, checked, kept);
        }
        let turn = self.compiler.turn().await?;
        self.aside(move |engine| {
            // The work goes on if its caller gives up, so the work holds the turn.
            let _turn = turn;
            // Another caller may have prepared the module while this one waited.
            let kept = engine.kept(&hash, &checked.wasm).or(kept);
            engine.make(hash, &bytes, checked, kept)
        })
        .await
    }

    /// Runs long work on a thread that may block.
    async fn aside<T: Send + 'static>(
        self: &Arc<Engine>,
        work: impl FnOnce(&Engine) -> Result<T, ModuleError> + Send + 'static,
    ) -> Result<T, ModuleError> {
        let engine = self.clone();
        let done = tokio::task::spawn_blocking(move || work(&engine));
        done.await
            .unwrap_or_else(|error| Err(ModuleError::CompileCrash(error.to_string())))
    }

    /// Compiles and describes a checked module. Blocks, unless the cache had both results.
    fn make(
        &self,
        hash: ModuleHash,
        bytes: &[u8],
        checked: CheckedModule,
        kept: Option<Kept>,
    ) -> Result<Prepared, ModuleError> {
        let code = match kept {
            Some(Kept {
                code,
                document: Some(document),
                ..
            }) => {
                let module = Module::new(hash, checked.facts, &code, &self.linker).map(Arc::new)?;
                return Ok(Prepared { module, document });
            }
            kept => kept.map(|kept| kept.machine_code),
        };
        let is_cached = code.is_some();
        let code = code.map_or_else(|| self.machine_code(hash, bytes.len(), &checked), Ok)?;
        let document = self.compiler.describe(&self.config, bytes, &code)?;
        if let Some(cache) = &self.cache {
            cache.store_document(&self.wasmtime, &hash, &checked.wasm, &document);
            if !is_cached {
                cache.store_code(&self.wasmtime, &checked.wasm, &code);
            }
        }
        let module = self.load(hash, checked, &code)?;
        Ok(Prepared { module, document })
    }

    /// Compiles a module that was uploaded with this length, unless another host has compiled the same engine. Blocks.
    fn machine_code(&self, hash: ModuleHash, bytes: usize, checked: &CheckedModule) -> Result<Vec<u8>, ModuleError> {
        let directory = self.config.shared_cache.as_deref().filter(|_| checked.is_script);
        let shared = directory.and_then(open_shared);
        if let Some(code) = shared
            .as_ref()
            .and_then(|cache| cache.code(&self.wasmtime, &checked.wasm))
        {
            return Ok(code);
        }
        // A host without a cache, as after a restore, does this for every type before it serves.
        tracing::info!(module = %hash, bytes, "compiling a module");
        let code = self.compiler.compile(&self.config, &checked.wasm)?;
        if let Some(cache) = shared {
            cache.store_code(&self.wasmtime, &checked.wasm, &code);
        }
        Ok(code)
    }

    /// Whether the rewritten module is valid; the error says where it is not.
    pub(super) fn validate(&self, checked: &CheckedModule) -> Result<(), String> {
        wasmtime::Module::validate(&self.wasmtime, &checked.wasm).map_err(|error| format!("{error:#}"))
    }

    /// Checks and compiles a module in this process, or takes the code from the cache. Blocks, for seconds if the
    /// module is large.
    pub fn compile(&self, hash: ModuleHash, bytes: &[u8]) -> Result<Arc<Module>, ModuleError> {
        let checked = self.check(bytes)?;
        if let Some(Kept { code, .. }) = self.kept(&hash, &checked.wasm) {
            return Module::new(hash, checked.facts, &code, &self.linker).map(Arc::new);
        }
        let code = machine_code(&self.wasmtime, &checked.wasm)?;
        if let Some(cache) = &self.cache {
            cache.store_code(&self.wasmtime, &checked.wasm, &code);
        }
        self.load(hash, checked, &code)
    }

    /// Loads a checked module with machine code that an engine of the same settings made of it.
    pub(super) fn load(
        &self,
        hash: ModuleHash,
        checked: CheckedModule,
        code: &[u8],
    ) -> Result<Arc<Module>, ModuleError> {
        let code = loaded(&self.wasmtime, code)?;
        Module::new(hash, checked.facts, &code, &self.linker).map(Arc::new)
    }

    fn kept(&self, module: &ModuleHash, wasm: &[u8]) -> Option<Kept> {
        self.cache.as_ref()?.load(&self.wasmtime, module, wasm)
    }

    /// Ends running compilations, since the host stops.
    pub fn stop_compiling(&self) {
        self.compiler.stop();
    }

    /// The slab of all instances' memories.
    pub fn slab(&self) -> &Arc<Slab> {
        &self.slab
    }

    /// Whether the system guards stacks without kernel mappings. Otherwise they have headroom and a canary.
    pub fn stacks_are_guarded(&self) -> bool {
        self.stacks.guarded()
    }

    /// The engine's limits.
    pub fn config(&self) -> &WasmConfig {
        &self.config
    }

    pub(super) fn memory_file(&self) -> BorrowedFd<'_> {
        self.slab.file()
    }
}

/// Refuses limits that no engine can have.
fn check_limits(config: &WasmConfig) -> Result<(), EngineError> {
    if config.memory_limit == 0 || !config.memory_limit.is_multiple_of(1 << 16) || config.memory_limit > 1 << 32 {
        return Err(EngineError::Config(
            "invalid --memory-limit: expected a multiple of 64 KiB, from 64 KiB to 4 GiB",
        ));
    }
    if config.max_instances == 0 || config.wasm_stack < 1 << 14 || config.host_stack < 1 << 16 {
        return Err(EngineError::Config(
            "`max_instances` must be at least 1, `wasm_stack` at least 16 KiB and `host_stack` at least 64 KiB",
        ));
    }
    Ok(())
}

/// The engine's settings. Settings of memories belong together with [`SlabMemories`], which has writable bytes behind
/// every memory. Compiled code compares each address with the memory's current length only when nothing is reserved and
/// nothing guarded.
fn engine_config(config: &WasmConfig, stack: usize, stacks: &Arc<Stacks>) -> Config {
    let mut engine = Config::new();
    engine
        .with_host_memory(Arc::new(SlabMemories))
        .memory_reservation(0)
        .memory_reservation_for_growth(0)
        .memory_guard_size(0)
        .guard_before_linear_memory(false)
        .memory_may_move(false)
        .memory_init_cow(false)
        .with_host_stack(Arc::new(SlabStacks(Arc::clone(stacks))))
        .async_stack_size(stack)
        .max_wasm_stack(config.wasm_stack)
        .epoch_interruption(true)
        .cranelift_opt_level(OptLevel::Speed)
        // Only features that the check lets pass.
        .wasm_memory64(false)
        .wasm_multi_memory(false)
        .wasm_custom_page_sizes(false)
        .wasm_wide_arithmetic(false)
        .wasm_tail_call(true)
        .wasm_extended_const(true)
        .wasm_relaxed_simd(true)
        // A grain may move to another machine.
        .relaxed_simd_deterministic(true)
        .generate_address_map(false);
    engine
}
