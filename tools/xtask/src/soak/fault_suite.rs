//! Builds and starts the fault suite, which is the binary `fault_suite` of `granary-tests` and parses its own arguments.

use std::process::Command;

use crate::test::ANCHOR;
use crate::work::run_quietly;
use crate::workspace::Workspace;
use crate::{guests, host};

/// Builds the guests, the host and the suite.
pub(super) fn build(workspace: &Workspace) -> Result<(), String> {
    guests::build(workspace)?;
    if std::env::var_os("GRANARY_BIN").is_none() {
        // The suite limits outages, and `dev` is not optimized.
        host::build_shipped(workspace)?;
    }
    let mut cargo = workspace.cargo(&["build", "--locked", ANCHOR, "--package=granary-tests"]);
    run_quietly(
        "fault suite",
        cargo.args([
            "--package=granary-sabotaged",
            "--bin=granary",
            "--bin=sabotaged",
            "--bin=fault_suite",
        ]),
    )
}

/// Runs the suite against `GRANARY_BIN`, or else the host that [`build`] made.
pub(super) fn run(workspace: &Workspace, args: &[&str]) -> Result<(), String> {
    let host = std::env::var_os("GRANARY_BIN").unwrap_or_else(|| workspace.shipped().into());
    let status = Command::new(workspace.granary().with_file_name("fault_suite"))
        .args(args)
        .env("GRANARY_BIN", host)
        .env("GRANARY_SABOTAGED_BIN", workspace.granary().with_file_name("sabotaged"))
        .env("GRANARY_GUESTS", workspace.modules())
        .env("GRANARY_FAULT_LOGS", workspace.target.join("fault-suite"))
        .status()
        .map_err(|error| format!("cannot start the fault suite: {error}"))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("the fault suite failed ({status})"))
    }
}
