//! One feature set for the host and its tests, so that wasmtime and all under it are compiled once.
//!
//! cargo unites the features that the packages of one build ask for. A dependency of tests only may want serde with a
//! feature more. The tests' build then has another serde, and with it another wasmtime: minutes, twice. The remedy is
//! to name that feature in the workspace's manifest, where both builds see it.

use std::collections::BTreeSet;

use crate::test::{ANCHOR, TOGETHER};
use crate::workspace::{GUEST_TARGET, Workspace, printed};

/// Crates whose edit-test loop must not wait for wasmtime.
const WITHOUT_WASMTIME: [&str; 2] = ["granary-storage", "granary-cluster"];

/// What only the SDK's test host needs. All other crates of the engine depend on `granary-core`.
const NOT_IN_GUESTS: [&str; 2] = ["granary-core ", "corosensei "];

/// Only the tests' stateright enables its feature `default`. That compiles OpenTelemetry and the binary twice, but no crate
/// of the host, and the remedy would be to depend on an outdated release.
const MAY_DIFFER: &str = "rand v0.9.";

/// Their dependencies are not linked into tests.
const WITHOUT_MACROS: [&str; 2] = ["--exclude=granary-macros", "--exclude=granary-sdk-macros"];

/// Compares the two builds.
pub(crate) fn check(workspace: &Workspace) -> Result<(), String> {
    let host = ["--edges", "normal,build", ANCHOR];
    for package in WITHOUT_WASMTIME {
        if tree(workspace, &["--package", package])?
            .iter()
            .any(|line| line.starts_with("wasmtime "))
        {
            return Err(format!("{package} and its tests must build without wasmtime"));
        }
    }
    check_guests(workspace)?;
    let mut tests = vec!["--edges", "normal,build,dev"];
    tests.extend(TOGETHER);
    let host = tree(workspace, &host)?;
    let needed = names(&host);
    let mut differing = differing(&host, &tree(workspace, &tests)?, &needed);
    // Cargo builds a dependency of macros in another way once something that is linked has it too.
    let linked = |edges, packages: &[&str]| tree(workspace, &[&["--edges", edges], packages].concat());
    let of_macros = &needed - &names(&linked("normal,no-proc-macro", &[ANCHOR])?);
    let of_tests = linked("normal,dev,no-proc-macro", &[&TOGETHER[..], &WITHOUT_MACROS].concat())?;
    differing.extend(
        names(&of_tests)
            .intersection(&of_macros)
            .map(|name| format!("  linked only into tests: {name}")),
    );
    if differing.is_empty() {
        println!("  ✓ one feature set  {} packages", needed.len());
        return Ok(());
    }
    Err(format!(
        "these would be compiled twice, for the host and for the tests; give the host the features or dependencies that differ:\n{}",
        differing.join("\n")
    ))
}

/// Modules must not compile the engine, or each edit of a rule would rebuild all guests.
fn check_guests(workspace: &Workspace) -> Result<(), String> {
    let sdk = [
        "--package=granary-sdk",
        "--all-features",
        "--edges=normal,build",
        "--target",
        GUEST_TARGET,
    ];
    let is_native = |line: &String| NOT_IN_GUESTS.iter().any(|name| line.starts_with(name));
    match tree(workspace, &sdk)?.into_iter().find(is_native) {
        Some(line) => Err(format!(
            "granary-sdk must build for {GUEST_TARGET} without {}",
            name(&line)
        )),
        None => Ok(()),
    }
}

/// A build's packages: name, version, features.
fn tree(workspace: &Workspace, selection: &[&str]) -> Result<BTreeSet<String>, String> {
    let mut cargo = workspace.cargo(&["tree", "--locked", "--format", "{p} {f}", "--prefix", "none"]);
    let text = printed("cargo tree", cargo.args(selection))?;
    Ok(text
        .lines()
        .map(|line| line.trim_end_matches(" (*)").trim_end().to_owned())
        .collect())
}

/// Names and versions: `serde v1.0.229` of each line.
fn names(lines: &BTreeSet<String>) -> BTreeSet<String> {
    lines.iter().map(|line| name(line).to_owned()).collect()
}

fn name(line: &str) -> &str {
    let end = line.match_indices(' ').nth(1).map_or(line.len(), |(at, _)| at);
    &line[..end]
}

/// The lines about the `needed` packages that are in one of the builds only.
fn differing(host: &BTreeSet<String>, tests: &BTreeSet<String>, needed: &BTreeSet<String>) -> Vec<String> {
    let differs = host.symmetric_difference(tests);
    differs
        .filter(|line| needed.contains(name(line)) && !line.starts_with(MAY_DIFFER))
        .map(|line| format!("  {}: {line}", if host.contains(line) { "host" } else { "tests" }))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(lines: &[&str]) -> BTreeSet<String> {
        lines.iter().map(|&line| line.to_owned()).collect()
    }

    #[test]
    fn a_feature_that_only_the_tests_ask_for_is_named() {
        let host = set(&["serde v1.0.1 std", "granary v0.1.0 (/g)"]);
        let tests = set(&["serde v1.0.1 rc,std", "granary v0.1.0 (/g)", "wat v1.0.0"]);
        let needed = set(&["serde v1.0.1"]);
        assert_eq!(
            differing(&host, &tests, &needed),
            ["  tests: serde v1.0.1 rc,std", "  host: serde v1.0.1 std"]
        );
        assert_eq!(differing(&host, &host, &needed), [""; 0]);
    }
}
