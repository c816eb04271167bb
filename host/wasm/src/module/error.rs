//! Why a module can't be deployed.

use std::time::Duration;

/// Advice for a module that was linked as a command.
const REACTOR: &str =
    "link as a reactor with `-mexec-model=reactor` (clang) or `-Clink-arg=--export=__wasm_call_ctors` (Rust)";

/// Why a module is refused, and what would be right. Nothing is registered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ModuleError {
    /// The bytes don't begin like wasm.
    #[error("the file is not WebAssembly: a module must start with the bytes `\\0asm`")]
    NotWasm,
    /// A component that is more than one core module and its shims.
    #[error("the component cannot run as a grain: {reason}. {advice}")]
    Component {
        /// What is in the way.
        reason: String,
        /// What to do instead, for the tool that made it.
        advice: &'static str,
    },
    /// Not valid wasm, or of a proposal that isn't supported; holds the validator's words.
    #[error("the module is not valid WebAssembly, or uses an unsupported proposal: {0}")]
    Invalid(String),
    /// Exports of the world are missing.
    #[error(
        "the module does not implement the world `granary:grain@0.1.0`: it does not export {}. In Rust, add `granary_sdk::export!(Type)`",
        list(missing)
    )]
    NoWorld {
        /// The names of the missing exports.
        missing: Vec<String>,
    },
    /// An export of the world has another type.
    #[error("export `{name}` has type {found}, expected {expected}")]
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
        "the module imports `{module}` `{name}`, which the host does not provide: a grain may import only \
         the functions of `granary:grain` and of `wasi_snapshot_preview1`"
    )]
    UnknownImport {
        /// The import's module name.
        module: String,
        /// The import's name.
        name: String,
    },
    /// An import of ours or of WASI with another type.
    #[error("import {import} has the wrong type: {expected}")]
    ImportType {
        /// The import, as `module` `name`.
        import: String,
        /// The type that it should have, or what the linker says of it.
        expected: String,
    },
    /// Not exactly one memory.
    #[error("the module has {}: a grain must have exactly one linear memory", memories(*.0))]
    Memories(usize),
    /// The memory is imported.
    #[error("the module imports its memory instead of defining it: link without --import-memory")]
    ImportedMemory,
    /// The memory is shared between threads.
    #[error("shared memory is not supported because grains are single-threaded: link without --shared-memory")]
    SharedMemory,
    /// The memory has 64-bit addresses.
    #[error("64-bit memory is not supported: build for wasm32")]
    Memory64,
    /// The memory has pages of another size than 64 KiB.
    #[error("custom page sizes are not supported: use 64 KiB pages")]
    PageSize,
    /// The memory begins longer than a grain's memory may become.
    #[error(
        "the initial memory of {bytes} bytes exceeds --memory-limit ({limit} bytes): reduce large statics or -zstack-size"
    )]
    MemoryMinimum {
        /// Bytes that the module asks for.
        bytes: u64,
        /// The limit in bytes.
        limit: usize,
    },
    /// An instruction that changes what a saved memory doesn't hold: a table or a segment.
    #[error(
        "function {function} uses `{name}`: tables and segments must not change at run time because they are not persisted"
    )]
    Instruction {
        /// The instruction's name, as `table.set`.
        name: &'static str,
        /// The function that contains the instruction.
        function: String,
    },
    /// A passive data segment.
    #[error("data segment {0} is passive: only active segments are supported because segment state is not persisted")]
    PassiveSegment(usize),
    /// A mutable global that holds a reference.
    #[error("mutable global {0} holds a reference, which cannot be persisted: use a numeric type")]
    ReferenceGlobal(String),
    /// A data segment whose place isn't a constant number.
    #[error("the offset of data segment {0} is not an i32.const")]
    SegmentOffset(usize),
    /// A data segment that reaches behind the end of the initial memory.
    #[error("data segment {segment} ends at byte {end}, beyond the initial memory size of {memory} bytes")]
    SegmentBounds {
        /// The segment's index.
        segment: usize,
        /// The address at which the segment ends.
        end: u64,
        /// The initial memory's length.
        memory: u64,
    },
    /// A part of the module is above a limit.
    #[error("{what}: {found} exceeds the limit of {limit}{}", remedy.as_ref().map_or_else(String::new, |remedy| format!(": {remedy}")))]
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
    #[error("export `{0}` uses the reserved prefix `granary:host/`: rename it")]
    ReservedExport(String),
    /// Every export runs the constructors anew, as the linker makes it for a module that doesn't mention them.
    #[error(
        "the linker wrapped the exports ({0}), so constructors and destructors would run on every call and reset the state: \
         {REACTOR}"
    )]
    CommandExports(String),
    /// Constructors run in `_start`, which is no function of the world.
    #[error("the module is a command: its constructors run in `_start`, which the host never calls: {REACTOR}")]
    CommandStart,
    /// The compiler refused the module.
    #[error("the module failed to compile: {0}")]
    Compile(String),
    /// Compiling took longer than it may.
    #[error("module compilation timed out after {0:?}: split large functions or raise --compile-deadline on the host")]
    CompileTime(Duration),
    /// Compiling took more memory than these bytes.
    #[error(
        "module compilation needs more than {} MiB of memory: split large functions or raise --compile-memory on the host",
        .0 >> 20
    )]
    CompileMemory(u64),
    /// The compiler's process failed: how it ended.
    #[error("the compiler process failed on this module ({0}); the host is unaffected: see its log for details")]
    CompileCrash(String),
    /// `describe` failed, or returned what is no description.
    #[error("{0}")]
    Describe(String),
    /// Too many modules wait to be compiled. Nothing is wrong with this one: ask again.
    #[error("the compilation queue is full: retry the deployment shortly")]
    Busy,
    /// The system failed; it's not the module's fault.
    #[error("the host could not compile the module: {0}")]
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
