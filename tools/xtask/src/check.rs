//! `cargo xtask check`: the checks other than tests that must pass before a merge, cheapest first.

use std::time::Instant;

use crate::test::ANCHOR;
use crate::work::{all, in_words, run_quietly};
use crate::workspace::{GUEST_TARGET, Workspace};
use crate::{guests, lint, plugin, quick};

/// The packages whose documentation users read.
const DOCUMENTED: [&str; 3] = ["granary-sdk", "granary-testkit", "granary-client"];
/// Those that the tests enable, so that rustdoc reuses what clippy has checked.
const SDK_FEATURES: [&str; 5] = ["chrono", "decimal", "http", "jiff", "uuid"];

/// Runs the checks that take seconds and, if they pass, the others. Each stage reports all of its failures.
pub(crate) fn run() -> Result<(), String> {
    let started = Instant::now();
    let workspace = &Workspace::find()?;
    all([quick::sources(workspace), lint::run(false)])?;
    all([
        deny(workspace),
        lint_workspace(workspace),
        lint_guests(workspace),
        document(workspace),
    ])?;
    println!("  all checks passed in {}", in_words(started.elapsed()));
    Ok(())
}

/// Advisories are left out, because they need network access and change without a commit.
fn deny(workspace: &Workspace) -> Result<(), String> {
    let mut deny = plugin::DENY.command(workspace)?;
    run_quietly(
        "cargo deny",
        deny.args(["--locked", "--workspace", "check", "licenses", "bans", "sources"]),
    )
}

fn lint_workspace(workspace: &Workspace) -> Result<(), String> {
    let mut clippy = workspace.cargo(&["clippy", "--locked", "--keep-going", "--workspace", "--all-targets"]);
    // The tests' build has checked the code without this feature.
    clippy.arg("--features=granary-sim/mutations");
    run_quietly("clippy", clippy.args(["--", "-D", "warnings"]))
}

fn document(workspace: &Workspace) -> Result<(), String> {
    let mut doc = workspace.cargo(&["doc", "--locked", "--keep-going", "--no-deps", "--lib", ANCHOR]);
    doc.args(DOCUMENTED.map(|package| format!("--package={package}")));
    doc.args(SDK_FEATURES.map(|feature| format!("--features=granary-sdk/{feature}")));
    run_quietly("rustdoc", doc.env("RUSTDOCFLAGS", "-D warnings"))
}

/// For the SDK's code that exists only in WebAssembly.
fn lint_guests(workspace: &Workspace) -> Result<(), String> {
    guests::add_target(GUEST_TARGET)?;
    let mut clippy = workspace.cargo(&["clippy", "--release", "--locked", "--target", GUEST_TARGET]);
    for guest in workspace.guests() {
        clippy.args(["--package", &guest.name]);
    }
    run_quietly("clippy: guests", clippy.args(["--", "-D", "warnings"]))
}
