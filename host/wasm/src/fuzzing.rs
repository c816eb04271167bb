//! Uploads and turns from any bytes. For fuzz targets.

use std::sync::{Arc, LazyLock};

use granary_core::id::ModuleHash;

use super::{Engine, Instance, ModuleError, WasmConfig, unwrap_component};

/// One of so many accepted modules is compiled and started, too, which takes a thousand times as long.
const SAMPLED: u8 = 32;

static ENGINE: LazyLock<Arc<Engine>> = LazyLock::new(|| {
    let config = WasmConfig {
        memory_limit: 4 << 20,
        max_instances: 4,
        ..WasmConfig::default()
    };
    Engine::new(&config).expect("this machine can run guests")
});

/// Runs the bytes as a program of grains that share instances, and decodes them as a parked state.
///
/// # Panics
///
/// When a grain sees anything but its own state, a released instance differs from a new one, or a commit is incomplete.
#[doc(hidden)]
pub fn pool(bytes: &[u8]) {
    crate::pool::model::run(bytes);
}

/// Unwraps, checks and rewrites a module; compiles and starts a sample of the accepted ones.
///
/// # Panics
///
/// When an accepted module isn't valid after the rewrite, doesn't compile or can't be started.
#[doc(hidden)]
pub fn module(bytes: &[u8]) {
    let Ok(unwrapped) = unwrap_component(bytes) else { return };
    let bytes = unwrapped.as_deref().unwrap_or(bytes);
    let Ok(checked) = ENGINE.check(bytes) else { return };
    let valid = ENGINE.validate(&checked);
    assert_eq!(valid, Ok(()), "an accepted module is valid after the rewrite");
    let hash = *blake3::hash(bytes).as_bytes();
    if hash[0].is_multiple_of(SAMPLED) {
        let module = match ENGINE.compile(ModuleHash(hash), bytes) {
            // Only the linker knows the types of WASI's functions.
            Err(ModuleError::ImportType { .. }) => return,
            compiled => compiled.expect("an accepted module compiles"),
        };
        Instance::start(&ENGINE, &module, &[]).expect("an accepted module can be started");
    }
}
