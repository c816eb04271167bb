//! Why a module can't be deployed.

use std::time::Duration;

use crate::failure::after;

/// Advice for a module that was linked as a command.
const REACTOR: &str =
    "link as a reactor, by `-mexec-model=reactor` with clang, by `-Clink-arg=--export=__wasm_call_ctors` in Rust";

/// Why a module is refused, and what would be right. Nothing is registered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ModuleError {
    /// The bytes don't begin like wasm.
    #[error("this is not WebAssembly: a module begins with the bytes `\\0asm`")]
    NotWasm,
    /// A component, not a core module.
    #[error(
        "this is a component; a grain is a core module: build it for wasm32-wasip1 (not wasip2) and don't run `wasm-tools component new` on it"
    )]
    Component,
    /// Not valid wasm, or of a proposal that isn't supported; holds the validator's words.
    #[error("the module is not valid WebAssembly, or uses a proposal that grains don't have: {0}")]
    Invalid(String),
    /// Exports of the world are missing.
    #[error(
        "the module does not implement the world `granary:grain@0.1.0`: it does not export {}. A Rust guest does by `granary_sdk::export!(Type)`",
        list(missing)
    )]
    NoWorld {
        /// The names of the missing exports.
        missing: Vec<String>,
    },
    /// An export of the world has another type.
    #[error("the export `{name}` has the type {found}, the world's canonical ABI gives it {expected}")]
    ExportType {
        /// The export's name.
        name: String,
        /// The type that the world's canonical ABI gives it.
        expected: String,
        /// The type that the export has.
        found: String,
    },
    /// An import that no host has.
    #[error(
        "the module imports `{module}` `{name}`, which no host has: a grain may import `granary:grain/calls@0.1.0`, `granary:grain/log@0.1.0` and \
         the functions of `wasi_snapshot_preview1`"
    )]
    UnknownImport {
        /// The import's module name.
        module: String,
        /// The import's name.
        name: String,
    },
    /// An import of ours or of WASI with another type.
    #[error("the import {import} has a wrong type: {expected}")]
    ImportType {
        /// The import, as `module` `name`.
        import: String,
        /// The type that it should have, or what the linker says of it.
        expected: String,
    },
    /// Not exactly one memory.
    #[error("the module has {}: a grain's state is its one linear memory", memories(*.0))]
    Memories(usize),
    /// The memory is imported.
    #[error("the module imports its memory: it has to define it (link without --import-memory)")]
    ImportedMemory,
    /// The memory is shared between threads.
    #[error("the memory is shared: grains have one thread (link without --shared-memory)")]
    SharedMemory,
    /// The memory has 64-bit addresses.
    #[error("the memory has 64-bit addresses: build for wasm32")]
    Memory64,
    /// The memory has pages of another size than 64 KiB.
    #[error("the memory has a custom page size: grains have pages of 64 KiB")]
    PageSize,
    /// The memory begins longer than a grain's memory may become.
    #[error(
        "the memory begins with {bytes} bytes, a grain's memory may have {limit}: look at large statics and at -zstack-size"
    )]
    MemoryMinimum {
        /// Bytes that the module asks for.
        bytes: u64,
        /// The limit in bytes.
        limit: usize,
    },
    /// An instruction that changes what a saved memory doesn't hold: a table or a segment.
    #[error(
        "the function {function} uses `{name}`: tables and segments can't change at run time, as they aren't in the memory that is saved"
    )]
    Instruction {
        /// The instruction's name, as `table.set`.
        name: &'static str,
        /// The function that contains the instruction.
        function: String,
    },
    /// A passive data segment.
    #[error(
        "data segment {0} is passive: segments have to be active, as what is left of one isn't in the memory that is saved"
    )]
    PassiveSegment(usize),
    /// A mutable global that holds a reference.
    #[error("the mutable global {0} holds a reference, which can't be saved: mutable globals are numbers")]
    ReferenceGlobal(String),
    /// A data segment whose place isn't a constant number.
    #[error("the offset of data segment {0} is not an i32.const")]
    SegmentOffset(usize),
    /// A data segment that reaches behind the end of the initial memory.
    #[error("data segment {segment} ends at byte {end}, behind the end of the initial memory at {memory}")]
    SegmentBounds {
        /// The segment's index.
        segment: usize,
        /// The address at which the segment ends.
        end: u64,
        /// The initial memory's length.
        memory: u64,
    },
    /// A part of the module is above a limit.
    #[error("{what}: {found}, at most {limit} are allowed{}", after(": ", remedy.as_deref()))]
    TooLarge {
        /// The part that is above its limit.
        what: String,
        /// The amount that the module has.
        found: u64,
        /// The most that is allowed.
        limit: u64,
        /// Advice, if there is more to do than to have less of the part.
        remedy: Option<String>,
    },
    /// An export under a name that the host needs for itself.
    #[error("the export `{0}` has a name that is reserved: those with `granary:host/`")]
    ReservedExport(String),
    /// Every export runs the constructors anew, as the linker makes it for a module that doesn't mention them.
    #[error(
        "the linker wrapped the exports ({0}), so that constructors and destructors would run with every call and the state begin anew each time: \
         {REACTOR}"
    )]
    CommandExports(String),
    /// Constructors run in `_start`, which is no function of the world.
    #[error("the module is a command: its constructors run in `_start`, which nobody calls in a grain: {REACTOR}")]
    CommandStart,
    /// The compiler refused the module.
    #[error("the module does not compile: {0}")]
    Compile(String),
    /// Compiling took longer than it may.
    #[error(
        "compiling the module takes longer than {0:?}: split large functions, or have the host's limit raised (--compile-deadline)"
    )]
    CompileTime(Duration),
    /// Compiling took more memory than these bytes.
    #[error(
        "compiling the module takes more memory than {} MiB: split large functions, or have the host's limit raised (--compile-memory)",
        .0 >> 20
    )]
    CompileMemory(u64),
    /// The compiler's process failed: how it ended.
    #[error("the compiler's process failed on this module ({0}); the host is unharmed, and its log says more")]
    CompileCrash(String),
    /// `describe` failed, or returned what is no description.
    #[error("{0}")]
    Describe(String),
    /// Too many modules wait to be compiled. Nothing is wrong with this one: ask again.
    #[error("too many modules wait to be compiled: deploy again in a moment")]
    Busy,
    /// The system failed; it's not the module's fault.
    #[error("the module can't be compiled now: {0}")]
    Host(String),
}

fn list(names: &[String]) -> String {
    names
        .iter()
        .map(|name| format!("`{name}`"))
        .collect::<Vec<_>>()
        .join(", ")
}

fn memories(count: usize) -> String {
    match count {
        0 => "no memory".to_owned(),
        _ => format!("{count} memories"),
    }
}
