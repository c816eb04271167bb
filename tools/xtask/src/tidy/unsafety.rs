//! Unsafe code is allowed in a few files whose subject is raw memory, machine code or a symbol. Each file has its
//! reason.

use super::code::{strip, words};
use super::{Finding, Source};

/// A path's start, and why unsafe code is needed there.
const ALLOWED: &[(&str, &str)] = &[
    (
        "host/wasm/src/slab",
        "linear memories are slices of one mapping that we own",
    ),
    ("host/wasm/src/stacks", "so are the stacks of fibers"),
    (
        "host/wasm/src/module",
        "loads machine code that this host compiled itself",
    ),
    (
        "host/wasm/src/snapshot/dirty",
        "userfaultfd and PAGEMAP_SCAN are reached by ioctl",
    ),
    (
        "host/storage/src/heads/sync_shim",
        "defines the symbol that makes the snapshot store's syncs real",
    ),
    (
        "host/runtime/src/activation/memory/budget/heap",
        "tells the allocator to give back what is freed, and asks what it has",
    ),
    (
        "guest-sdk/src/bindings",
        "the canonical ABI passes pointers, and libc and std keep memory that the SDK has to rewrite",
    ),
    (
        "guest-sdk/src/testing/fiber",
        "a guest's context cannot borrow the yielder of its coroutine",
    ),
    (
        "tests/sabotaged/src/copies",
        "defines the symbols that count copied bytes",
    ),
];

pub(super) fn check(sources: &[Source]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in sources {
        let is_allowed = ALLOWED.iter().any(|(start, _)| source.path.starts_with(start));
        let stripped = strip(&source.text);
        for (line, _) in words(&stripped).filter(|(_, word)| *word == "unsafe") {
            let place = format!("{}:{line}", source.path);
            if !is_allowed {
                findings.push(Finding::new(
                    place,
                    "unsafe code lives in few files only (tools/xtask/src/tidy/unsafety.rs)",
                ));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str, text: &str) -> usize {
        check(&[Source {
            path: path.into(),
            text: text.into(),
        }])
        .len()
    }

    #[test]
    fn unsafe_code_stays_where_it_belongs() {
        let code = "// SAFETY: the pointer is ours.\nlet x = unsafe { *pointer };\n";
        assert_eq!(found("host/wasm/src/slab.rs", code), 0);
        assert_eq!(found("host/src/http/routes/invoke.rs", code), 1);
        assert_eq!(
            found(
                "host/src/http/routes/invoke.rs",
                "// unsafe\nlet unsafe_code = \"unsafe\";"
            ),
            0
        );
    }
}
