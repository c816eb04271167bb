//! Builds the latest release from git history, for the rolling upgrade test.

use std::fs;
use std::process::Command;

use crate::work::run_quietly;
use crate::workspace::Workspace;

/// The released commits, oldest first.
const RELEASES: &str = "tests/releases/RELEASES";

/// Returns the path of the release's binary. The checkout and its build are kept for the next run.
pub(super) fn build(workspace: &Workspace) -> Result<String, String> {
    let releases = fs::read_to_string(workspace.root.join(RELEASES)).map_err(|error| format!("{RELEASES}: {error}"))?;
    let release = releases
        .split_whitespace()
        .last()
        .ok_or_else(|| format!("{RELEASES} is empty"))?;
    let checkout = workspace.target.join("releases").join(release);
    if !checkout.join(".git").exists() {
        let mut clone = Command::new("git");
        clone
            .args(["clone", "--quiet", "--no-checkout"])
            .args([&workspace.root, &checkout]);
        run_quietly("git clone", &mut clone)?;
    }
    let mut git = Command::new("git");
    git.current_dir(&checkout)
        .args(["checkout", "--quiet", "--force", "--detach", release]);
    run_quietly(
        &format!("check out release {release} (needs full git history)"),
        &mut git,
    )?;
    let mut cargo = workspace.cargo(&[
        "build",
        "--release",
        "--locked",
        "--package=granary",
        "--target-dir=target",
    ]);
    run_quietly(&format!("release {release}"), cargo.current_dir(&checkout))?;
    Ok(checkout.join("target/release/granary").display().to_string())
}
