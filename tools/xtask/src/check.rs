//! `cargo xtask check`: the checks other than tests that must pass before a merge, cheapest first.

use std::time::Instant;

use crate::test::TOGETHER;
use crate::work::{all, in_words, run_quietly};
use crate::workspace::{GUEST_TARGET, Workspace};
use crate::{counts, guests, lint, plugin, quick};

/// The packages that [`TOGETHER`] leaves out.
const SEPARATE: [&str; 3] = ["--profile=tools", "--package=granary-sim", "--package=bindings"];

/// Runs the checks that take seconds and, if they pass, the others. Each stage reports all of its failures.
pub(crate) fn run() -> Result<(), String> {
    let started = Instant::now();
    let workspace = &Workspace::find()?;
    all([quick::sources(workspace), lint::run(false)])?;
    all([
        deny(workspace),
        lint_rust(workspace, "workspace", &TOGETHER),
        lint_rust(workspace, "simulator and bindings generator", &SEPARATE),
        lint_guests(workspace),
        counts::run(false),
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

/// Runs clippy and rustdoc, which share the metadata of dependencies.
fn lint_rust(workspace: &Workspace, what: &str, packages: &[&str]) -> Result<(), String> {
    let mut clippy = workspace.cargo(&["clippy", "--locked", "--keep-going", "--all-targets"]);
    clippy.args(packages).args(["--", "-D", "warnings"]);
    let mut doc = workspace.cargo(&["doc", "--locked", "--keep-going", "--no-deps"]);
    doc.args(packages).env("RUSTDOCFLAGS", "-D warnings");
    if packages.contains(&"--workspace") {
        // Nobody reads the test guests' documentation, and each takes a second.
        let test_guests = workspace.root.join("tests/guests");
        for guest in workspace
            .packages
            .iter()
            .filter(|package| package.folder.starts_with(&test_guests))
        {
            doc.args(["--exclude", &guest.name]);
        }
    }
    all([
        run_quietly(&format!("clippy: {what}"), &mut clippy),
        run_quietly(&format!("rustdoc: {what}"), &mut doc),
    ])
}

fn lint_guests(workspace: &Workspace) -> Result<(), String> {
    guests::add_target(GUEST_TARGET)?;
    let mut clippy = workspace.cargo(&["clippy", "--release", "--locked", "--target", GUEST_TARGET]);
    for guest in workspace.guests() {
        clippy.args(["--package", &guest.name]);
    }
    run_quietly("clippy: guests", clippy.args(["--", "-D", "warnings"]))
}
