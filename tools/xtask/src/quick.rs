//! `cargo xtask quick`: the check before a commit. It finds what takes seconds to find.
//!
//! **Not here:** clippy and the other slow checks, which `cargo xtask check` adds.

use std::time::Instant;

use crate::work::{all, in_words, run_quietly};
use crate::workspace::Workspace;
use crate::{features, lint, test, tidy};

/// Part of the name of every test that compares the code with a committed file, such as a wire format or a reference.
const GOLDEN: &str = "golden_";

/// Runs every step, and reports all failures.
pub(crate) fn run() -> Result<(), String> {
    let started = Instant::now();
    let workspace = &Workspace::find()?;
    std::thread::scope(|scope| {
        let sources = scope.spawn(|| sources(workspace));
        let goldens = test::run_named(workspace, GOLDEN);
        let ceilings = test::ceilings::check(workspace);
        all([sources.join().expect("a check does not panic"), goldens, ceilings])
    })?;
    println!("  the quick check passed in {}", in_words(started.elapsed()));
    Ok(())
}

/// The checks that compile none of the host's crates.
pub(crate) fn sources(workspace: &Workspace) -> Result<(), String> {
    let mut bindings = workspace.cargo(&["run", "--profile=tools", "--locked", "--package=bindings"]);
    all([
        tidy::check(workspace),
        run_quietly("format", &mut workspace.cargo(&["fmt", "--all", "--check"])),
        lint::projects(workspace),
        features::check(workspace),
        run_quietly("bindings", bindings.args(["--", "--check"])),
    ])
}
