//! Stable log targets. Operators filter and search by target, so it must not depend on which crate contains a module.

use std::borrow::Cow;

/// Module path prefixes and the targets they are logged under. The first match wins.
const PREFIXES: [(&str, &str); 10] = [
    ("granary_archive", "granary_host::archive"),
    ("granary_base", "granary_host"),
    ("granary_cluster", "granary_host::cluster"),
    ("granary_http", "granary_host::http"),
    ("granary_outgoing", "granary_host::outgoing"),
    ("granary_postgres", "granary_host::postgres"),
    ("granary_runtime", "granary_host"),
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
            ("granary_runtime::calls", "granary_host::calls"),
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
