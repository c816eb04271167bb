//! Modules: checked, rewritten, compiled.

mod cache;
mod census;
mod check;
mod command;
mod component;
mod debug;
mod error;
mod generations;
mod initialized;
mod rewrite;
mod shared_cache;
mod stack;
mod wrap;

use std::sync::Arc;

use granary_core::id::ModuleHash;
use wasmparser::ValType;
use wasmtime::{InstancePre, ModuleExport};

pub(super) use self::cache::{Cache, Kept, loaded, machine_code};
use self::census::Census;
pub(super) use self::check::{CALLER, CONFIG, EFFECTS, EVENTS, HTTP, LOG, WASI};
pub use self::component::unwrap_component;
pub use self::debug::{debug_bytes, debug_remedy};
pub use self::error::ModuleError;
pub use self::generations::{split_generations, with_generations};
pub use self::initialized::has_init_hook;
pub(super) use self::initialized::{INIT_HOOK, initialized};
pub(super) use self::rewrite::{Entry, HOST, HOST_IMPORTS, MEMORY, global_export};
pub(super) use self::shared_cache::open_shared;
use self::stack::{ShadowStack, StackPointer};
use super::config::WasmConfig;
use super::imports::GuestState;
use crate::snapshot::BaseImage;

/// Prefix of the world's exports: the name of their interface.
const HANDLER: &str = "granary:grain/handler@0.1.0#";

/// A module that passed the check, rewritten, not yet compiled.
#[derive(Debug)]
pub struct CheckedModule {
    /// The wasm that runs.
    pub(super) wasm: Vec<u8>,
    pub(super) facts: Facts,
    /// Whether it says that its code is that of a script engine.
    pub(super) is_script: bool,
}

/// Facts of a module apart from its code.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) base: Arc<BaseImage>,
    pub(super) memory_minimum: u64,
    /// The maximum that the module itself declares.
    pub(super) memory_maximum: Option<u64>,
    /// Types of the mutable globals.
    pub(super) globals: Vec<ValType>,
    pub(super) stack: Option<ShadowStack>,
    pub(super) stack_pointer: Option<StackPointer>,
    /// Whether something has to run before a grain's first turn.
    pub(super) constructs: bool,
    /// Whether the module can save a state exactly, and so load one that was.
    pub(super) saves_exactly: bool,
    imports_effects: bool,
    imports_tasks: bool,
    imports_blobs: bool,
    imports_caller: bool,
}

impl CheckedModule {
    /// Checks and rewrites a module as it was uploaded.
    pub fn new(bytes: &[u8], config: &WasmConfig) -> Result<CheckedModule, ModuleError> {
        if !bytes.starts_with(b"\0asm") {
            return Err(ModuleError::NotWasm);
        }
        let limit = config.module.bytes;
        if bytes.len() > limit {
            let (found, limit) = (bytes.len() as u64, limit as u64);
            return Err(ModuleError::TooLarge {
                what: "module size in bytes".to_owned(),
                found,
                limit,
                remedy: debug_remedy(bytes).or(Some("start the host with a larger `--http-module-limit`".to_owned())),
            });
        }
        let census = Census::take(bytes)?;
        let findings = check::check(bytes, &census, config)?;
        let wasm = rewrite::rewrite(&census, &findings)?;
        Ok(CheckedModule {
            wasm,
            is_script: census.is_script,
            facts: Facts {
                base: Arc::new(findings.base),
                memory_minimum: findings.memory_minimum,
                memory_maximum: findings.memory_maximum,
                globals: findings.globals.iter().map(|(_, ty)| *ty).collect(),
                stack: findings.stack,
                stack_pointer: findings.stack_pointer,
                constructs: !findings.constructors.is_empty(),
                saves_exactly: findings.handler.exact.is_some(),
                imports_effects: census.imports.iter().any(|import| check::is_for_effects(import.module)),
                imports_tasks: census.imports.iter().any(|import| import.module == check::TASKS),
                imports_blobs: census.imports.iter().any(|import| import.module == check::BLOBS),
                imports_caller: census.imports.iter().any(|import| import.module == CALLER),
            },
        })
    }
}

/// A compiled module: all its instances share the code and the base image.
pub struct Module {
    hash: ModuleHash,
    pub(super) facts: Facts,
    pub(super) pre: InstancePre<GuestState>,
    pub(super) memory: ModuleExport,
    pub(super) globals: Vec<ModuleExport>,
    pub(super) call: ModuleExport,
}

impl Module {
    pub(super) fn new(
        hash: ModuleHash,
        facts: Facts,
        module: &wasmtime::Module,
        linker: &wasmtime::Linker<GuestState>,
    ) -> Result<Module, ModuleError> {
        let pre = linker
            .instantiate_pre(module)
            .map_err(|error| ModuleError::ImportType {
                import: "from `wasi_snapshot_preview1`".to_owned(),
                expected: format!("{error:#}"),
            })?;
        let export = |name: &str| {
            let export = module.get_export_index(name);
            export.ok_or_else(|| ModuleError::Host(format!("the rewritten module lacks export `{name}`")))
        };
        let globals = (0..facts.globals.len())
            .map(|n| export(&global_export(n)))
            .collect::<Result<_, _>>()?;
        Ok(Module {
            hash,
            pre,
            memory: export(MEMORY)?,
            globals,
            call: export(Entry::Call.name())?,
            facts,
        })
    }

    /// The hash of the bytes as uploaded.
    pub fn hash(&self) -> ModuleHash {
        self.hash
    }

    /// The image that the module's memories begin with.
    pub fn base(&self) -> &Arc<BaseImage> {
        &self.facts.base
    }

    /// Whether the module's `save` and `load` know the form that loses nothing.
    pub fn saves_exactly(&self) -> bool {
        self.facts.saves_exactly
    }

    /// Whether the module imports an interface other than WASI, the log and calls.
    pub fn imports_effects(&self) -> bool {
        self.facts.imports_effects
    }

    /// Whether the module gets its tasks' steps through imports. One of release 0.4.0 takes them as JSON.
    pub fn imports_tasks(&self) -> bool {
        self.facts.imports_tasks
    }

    /// Whether the module imports the functions for blobs.
    pub fn imports_blobs(&self) -> bool {
        self.facts.imports_blobs
    }

    /// Whether the module can tell who calls it. If not, its replies are the same for all callers.
    pub fn imports_caller(&self) -> bool {
        self.facts.imports_caller
    }

    /// The length in bytes that the module's memories begin with.
    pub fn memory_minimum(&self) -> u64 {
        self.facts.memory_minimum
    }
}

impl std::fmt::Debug for Module {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Module({})", self.hash)
    }
}
