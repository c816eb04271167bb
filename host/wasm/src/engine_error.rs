//! Why the engine cannot start.

use std::io;

/// Why the engine can't start: what the host lacks.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A limit of the configuration has an impossible value.
    #[error("{0}")]
    Config(&'static str),
    /// `RLIMIT_AS` is too low for a host. Both numbers are bytes.
    #[error(
        "the address space limit (RLIMIT_AS) is {} MiB, but a host needs at least {} MiB, most of which it only reserves: raise \
         it with `ulimit -v unlimited` or `LimitAS=infinity`, or lower --memory-limit. To limit real memory, use --memory-budget \
         or a cgroup",
        limit >> 20,
        needed.div_ceil(1 << 20)
    )]
    AddressSpace {
        /// The process's limit.
        limit: u64,
        /// The lowest limit that a host starts with.
        needed: u64,
    },
    /// The system refused memory, a thread or the cache's folder.
    #[error("{0}: {1}")]
    Io(&'static str, io::Error),
    /// The engine refused its configuration.
    #[error("cannot start the WebAssembly engine: {0}")]
    Engine(String),
}
