//! Runs a module's init hook before the module is deployed.

use std::time::Duration;

use granary_host::wasm::{ModuleLimits, WasmConfig, has_init_hook, initialize};

use crate::Failure;

/// CPU time of a hook. Stops an endless loop.
const CPU_LIMIT: Duration = Duration::from_secs(30);

/// The module with its hook's result as its base image, or `None` if it has no hook. `name` is for messages.
pub(crate) fn run(name: &dyn std::fmt::Display, module: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    if !has_init_hook(module) {
        return Ok(None);
    }
    let config = WasmConfig {
        max_instances: 1,
        turn_cpu: CPU_LIMIT,
        // Hosts can raise these two, and say so themselves if they have not.
        module: ModuleLimits {
            bytes: usize::MAX,
            body_bytes: ModuleLimits::LONGEST_BODY,
            ..ModuleLimits::default()
        },
        ..WasmConfig::default()
    };
    let failed = |error: &dyn std::fmt::Display| Failure::Refused(format!("cannot initialize {name}: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let initialized = runtime
        .map_err(|error| failed(&error))?
        .block_on(initialize(&config, module));
    initialized.map(Some).map_err(|error| failed(&error))
}
