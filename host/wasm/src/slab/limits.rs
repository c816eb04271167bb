//! Fits the slab into the process's resource limits and the kernel's pages.
//!
//! A slot costs no memory until it is used, but its full length counts against the limits on address space and on file
//! size.

use granary_core::page::PAGE_SIZE;
use rustix::process::{Resource, getrlimit};

use crate::{EngineError, WasmConfig};

/// The address space that a host needs besides its slots and a scratch memory: the binary, thread stacks and a heap.
const BASE_BYTES: u64 = 1 << 30;
/// With fewer instances, a short chain of calls between grains could not finish.
const MIN_SLOTS: usize = 4;

/// Prepares a host's process for a limit on its address space, if it has one. Call it before the first thread starts.
///
/// # Errors
/// If the limit leaves too little room. An allocation would otherwise abort the process at some later point.
pub fn prepare_address_space(config: &WasmConfig) -> Result<(), EngineError> {
    let Some(limit) = getrlimit(Resource::As).current else {
        return Ok(());
    };
    let needed = reserved(config) + MIN_SLOTS.min(config.max_instances) as u64 * instance_bytes(config);
    if limit < needed {
        return Err(EngineError::AddressSpace { limit, needed });
    }
    // glibc reserves 64 MiB for each thread that calls its malloc, which hardly anything here does.
    #[cfg(target_env = "gnu")]
    // SAFETY: it takes two integers and only sets a parameter of the allocator.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
    Ok(())
}

/// Returns how many instances fit into both limits. None does if the kernel tracks pages of another size.
pub(crate) fn slots(config: &WasmConfig) -> Result<usize, EngineError> {
    // SAFETY: it takes a constant and only reads a parameter of the system.
    if unsafe { libc::sysconf(libc::_SC_PAGESIZE) } != PAGE_SIZE as libc::c_long {
        return Err(EngineError::Config(
            "this kernel's pages are not 4 KiB (see `getconf PAGESIZE`), so changes to grains could be missed: boot a kernel \
             with 4 KiB pages, such as Debian's or Ubuntu's default",
        ));
    }
    Ok(within_file_size(config)?.min(within_address_space(config)))
}

/// Slots take at most half of the limit, because parked grains and requests need the heap to grow.
fn within_address_space(config: &WasmConfig) -> usize {
    let Some(limit) = getrlimit(Resource::As).current else {
        return config.max_instances;
    };
    let room = (limit / 2).min(limit.saturating_sub(reserved(config)));
    let slots = usize::try_from(room / instance_bytes(config)).map_or(usize::MAX, |slots| slots.max(MIN_SLOTS));
    if slots < config.max_instances {
        tracing::warn!(
            resident = slots,
            wanted = config.max_instances,
            limit,
            "the address space limit (RLIMIT_AS) allows fewer instances than configured, which bounds large grains and \
             concurrent turns: raise it with `ulimit -v unlimited` or `LimitAS=infinity`, or lower --memory-limit"
        );
    }
    slots.min(config.max_instances)
}

fn reserved(config: &WasmConfig) -> u64 {
    BASE_BYTES + config.scratch_bytes() as u64
}

fn instance_bytes(config: &WasmConfig) -> u64 {
    (config.slot_bytes() + config.wasm_stack + config.host_stack) as u64
}

/// All memories share one sparse file, and the kernel kills a process whose file exceeds `RLIMIT_FSIZE`.
fn within_file_size(config: &WasmConfig) -> Result<usize, EngineError> {
    let limit = getrlimit(Resource::Fsize).current.unwrap_or(u64::MAX);
    let slots = usize::try_from(limit / config.slot_bytes() as u64).unwrap_or(usize::MAX);
    if slots == 0 {
        return Err(EngineError::Config(
            "the file size limit (RLIMIT_FSIZE) is below four times --memory-limit, so no grain fits into the memory \
             file: raise it with `ulimit -f unlimited` or `LimitFSIZE=infinity`",
        ));
    }
    if slots < config.max_instances {
        tracing::warn!(
            resident = slots,
            wanted = config.max_instances,
            limit,
            "the file size limit (RLIMIT_FSIZE) allows fewer instances than configured, which bounds large grains and \
             concurrent turns: raise it with \
             `ulimit -f unlimited` or `LimitFSIZE=infinity`, or lower --memory-limit"
        );
    }
    Ok(slots.min(config.max_instances))
}
