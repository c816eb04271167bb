//! Everything that is released together has the workspace's version. These files cannot inherit it.

use super::Finding;
use crate::workspace::Workspace;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A file, and the text before and after the version in it.
const PLACES: [(&str, &str, &str); 16] = [
    ("guest-sdk/Cargo.toml", "\nversion = \"", "\""),
    ("guest-sdk/macros/Cargo.toml", "\nversion = \"", "\""),
    ("guest-sdk/testkit/Cargo.toml", "\nversion = \"", "\""),
    ("guest-sdk/c/granary.h", ", release ", "."),
    ("guest-sdk/zig/granary.zig", ", release ", "."),
    ("guest-sdk/go/granary.go", ", release ", "."),
    ("guest-sdk/assemblyscript/granary.ts", ", release ", "."),
    ("host/core/Cargo.toml", "\nversion = \"", "\""),
    ("host/grain/Cargo.toml", "\nversion = \"", "\""),
    ("host/local/Cargo.toml", "\nversion = \"", "\""),
    ("host/schema/Cargo.toml", "\nversion = \"", "\""),
    ("tools/client-rust/Cargo.toml", "\nversion = \"", "\""),
    ("tools/client-python/pyproject.toml", "\nversion = \"", "\""),
    ("tools/client/package.json", "\"version\": \"", "\""),
    ("tools/packaging/kubernetes/granary.yaml", "/granary:", "\n"),
    ("CHANGELOG.md", "\n## ", ""),
];

pub(super) fn check(workspace: &Workspace) -> Result<Vec<Finding>, String> {
    let mut findings = Vec::new();
    for (path, before, after) in PLACES {
        let text = std::fs::read_to_string(workspace.root.join(path)).map_err(|error| format!("{path}: {error}"))?;
        if !text.contains(&format!("{before}{VERSION}{after}")) {
            findings.push(Finding::new(
                path,
                format!("must have the workspace's version, {VERSION}"),
            ));
        }
    }
    Ok(findings)
}
