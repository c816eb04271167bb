//! The time and memory that saving and loading a state may take. Both follow the state's size.
//!
//! Time is CPU time, so a busy host upgrades the same grains as an idle one.

use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::guest::TurnFailure;
use granary_core::id::GrainName;
use granary_grain::turn::answer::turn_failure;
use granary_wasm::Instance;

use crate::activation::Parts;
use crate::activation::resident_instance::start_failure;

/// A step gets `--upgrade-timeout` once for each of these that the state takes or begins.
const UNIT_BYTES: u64 = 4 << 20;
/// The least units for a copy, which no grain's callers wait for.
const COPY_UNITS: u64 = 6;
/// A state is large if its instance has less than so many times its size to work in.
const HEADROOM: u64 = 16;
/// How many times larger a state is assumed to be in memory than encoded, when only the encoding is known.
pub(super) const DECODED_PER_ENCODED: u64 = 4;

/// The CPU time of each step in the upgrade of a memory of `bytes`.
pub(super) fn step_cpu(parts: &Parts, bytes: u64) -> Duration {
    let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX);
    parts.upgrade_timeout.saturating_mul(units.max(1))
}

/// The CPU time of each step in the export, import or inspection of a memory of `bytes`.
pub(in crate::activation) fn copy_cpu(parts: &Parts, bytes: u64) -> Duration {
    step_cpu(parts, bytes.max(COPY_UNITS * UNIT_BYTES))
}

/// The elapsed time of a whole upgrade whose steps get `cpu` each. It only ends a guest that waits instead of computing,
/// for instance for memory, and so is far above what a busy host needs.
pub(super) fn elapsed_limit(cpu: Duration) -> Duration {
    cpu.saturating_mul(30).saturating_add(Duration::from_secs(60))
}

/// How long to wait for the upgrade of a grain of unknown size: all steps for a grain at the memory limit.
pub fn upgrade_wait(parts: &Parts) -> Duration {
    let cpu = step_cpu(parts, parts.engine.config().memory_limit as u64);
    cpu.saturating_mul(3).max(Duration::from_secs(20))
}

/// Whether loading an encoded state of `bytes` may run out of memory only because of its size.
pub(super) fn is_large_to_load(parts: &Parts, bytes: usize) -> bool {
    bytes as u64 * HEADROOM > parts.engine.config().load_memory_limit() as u64
}

/// Prepares an instance that is dropped after its `save`. A large one becomes a scratch instance.
pub(in crate::activation) fn for_saving(
    parts: &Parts,
    grain: &GrainName,
    mut instance: Instance,
    cpu: Duration,
) -> Result<Instance, CallFailure> {
    if instance.memory_len() * HEADROOM > parts.engine.config().slot_bytes() as u64 {
        instance = instance.into_scratch().map_err(|error| start_failure(grain, &error))?;
    }
    instance.limit_state_cpu(cpu);
    Ok(instance)
}

/// The failure of a copy's `save`.
pub(in crate::activation) fn save_failure(failure: &TurnFailure) -> CallFailure {
    let CallFailure { code, detail, .. } = step_failure(failure);
    CallFailure::before(code, format!("`save` failed: {detail}"))
}

/// The failure of a `save`, `load` or `check`, with the setting that raises its limit.
pub(super) fn step_failure(failure: &TurnFailure) -> CallFailure {
    let TurnFailure::CpuLimit { limit_ms } = failure else {
        return turn_failure(failure);
    };
    let detail = format!(
        "it exceeded its CPU time limit of {limit_ms} ms for a state of this size: check for an endless loop, or raise \
         --upgrade-timeout"
    );
    CallFailure::before(Code::TurnTimeout, detail)
}
