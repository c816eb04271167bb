//! `cargo xtask browser`: the examples in headless Chromium, on three hosts of which one is killed.
//!
//! It also builds and tests the editor's grain, which is outside the workspace.

use std::process::Command;

use crate::work::run_quietly;
use crate::workspace::{GUEST_TARGET, Workspace};
use crate::{dashboard, host};

/// Runs the long browser tests.
pub(crate) fn run(args: &[&str]) -> Result<(), String> {
    let mut node = Command::new("node");
    match args {
        [] => {}
        ["--screenshots", directory] => {
            let directory = std::path::absolute(directory).map_err(|error| format!("--screenshots: {error}"))?;
            node.env("GRANARY_SCREENSHOTS", directory);
        }
        _ => return Err("usage: cargo xtask browser [--screenshots DIR]".to_owned()),
    }
    node.env("CHROMIUM", dashboard::browser()?);
    let workspace = Workspace::find()?;
    host::build(&workspace)?;
    let editor = workspace.target.join("editor");
    for args in [&["test"][..], &["build", "--release", "--target", GUEST_TARGET]] {
        let mut cargo = workspace.cargo(args);
        cargo.args(["--locked", "--manifest-path=examples/editor/Cargo.toml", "--target-dir"]);
        run_quietly(&format!("cargo {} in examples/editor", args[0]), cargo.arg(&editor))?;
    }
    let status = node
        .arg(workspace.root.join("tests/browser/run.mjs"))
        .arg("long")
        .arg(workspace.target.join("web"))
        .env("GRANARY", workspace.granary())
        .env("GRANARY_MODULES", workspace.modules())
        .env("GRANARY_EDITOR", editor.join(GUEST_TARGET).join("release/editor.wasm"))
        .status()
        .map_err(|error| format!("cannot start node: {error}"))?;
    if !status.success() {
        return Err("the browser tests failed; see above".to_owned());
    }
    Ok(())
}
