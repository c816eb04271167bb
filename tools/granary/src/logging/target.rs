//! Stable log targets. Operators filter and search by target, so it must not depend on which crate contains a module.

use std::borrow::Cow;

/// Module path prefixes and the targets they are logged under. The first match wins.
const PREFIXES: &[(&str, &str)] = &[
    ("granary_archive", "granary_host::archive"),
    ("granary_base", "granary_host"),
    ("granary_cluster", "granary_host::cluster"),
    ("granary_http", "granary_host::http"),
    ("granary_outgoing", "granary_host::outgoing"),
    ("granary_postgres", "granary_host::postgres"),
    ("granary_protocol", "granary_core"),
    ("granary_rows", "granary_host::operations::rows"),
    (
        "granary_runtime::activation::driver::upgrading",
        "granary_host::activation::driver",
    ),
    ("granary_runtime::activation::store", "granary_host::activation::parts"),
    ("granary_runtime", "granary_host"),
    ("granary_schema", "granary_host"),
    ("granary_services::backup", "granary_host::operations::archive"),
    ("granary_services::balance::drain", "granary_host::operations::drain"),
    (
        "granary_services::balance::migrate",
        "granary_host::operations::migrate",
    ),
    ("granary_services::deploy", "granary_host::operations::delete_type"),
    ("granary_services::local_host", "granary_host::operations"),
    ("granary_services::scheduler", "granary_host::operations::wake"),
    (
        "granary_services::upgrade::bulk_upgrade",
        "granary_host::operations::bulk_upgrade",
    ),
    ("granary_services::streams", "granary_host::streams"),
    ("granary_services", "granary_host::operations"),
    ("granary_storage", "granary_host::storage"),
    ("granary_wasm::snapshot", "granary_host::snapshot"),
    ("granary_wasm", "granary_host::wasm"),
];

/// The target that is printed, and matched by `GRANARY_LOG`, for a module. Borrowed if it is the module's path.
pub(super) fn stable(module: &str) -> Cow<'_, str> {
    let renamed = PREFIXES.iter().find_map(|(prefix, target)| {
        let rest = module.strip_prefix(prefix)?;
        (rest.is_empty() || rest.starts_with("::")).then(|| [*target, rest].concat())
    });
    renamed.map_or(Cow::Borrowed(module), Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_crates_log_under_their_released_targets() {
        for (module, target) in [
            ("granary_base::threads", "granary_host::threads"),
            ("granary_cluster", "granary_host::cluster"),
            ("granary_http::exchange", "granary_host::http::exchange"),
            ("granary_protocol::configuration", "granary_core::configuration"),
            ("granary_runtime::activation::store", "granary_host::activation::parts"),
            ("granary_rows::checks", "granary_host::operations::rows::checks"),
            ("granary_runtime::calls", "granary_host::calls"),
            ("granary_services::balance", "granary_host::operations::balance"),
            ("granary_services::balance::drain", "granary_host::operations::drain"),
            (
                "granary_services::scheduler::polling",
                "granary_host::operations::wake::polling",
            ),
            ("granary_services::streams::presence", "granary_host::streams::presence"),
            ("granary_storage::log", "granary_host::storage::log"),
            ("granary_wasm::engine", "granary_host::wasm::engine"),
            ("granary_wasm::snapshot", "granary_host::snapshot"),
            ("granary_wasm::snapshot::scan", "granary_host::snapshot::scan"),
            ("granary_host::host", "granary_host::host"),
            ("granary_http_client", "granary_http_client"),
            ("granary::guest", "granary::guest"),
        ] {
            assert_eq!(stable(module), target);
        }
    }
}
