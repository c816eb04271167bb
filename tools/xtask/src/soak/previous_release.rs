//! Builds the previous release from git history, for the tests of an upgrade.
//!
//! A release is built once, from its own sources and lock file, and its binary is kept in `target/releases`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::work::run_quietly;
use crate::workspace::Workspace;

/// The commit of 0.5.0, the last release that cannot run beside this one.
pub(super) const RELEASE: &str = "7504adb0";

/// Our `dev` profile, which older releases lack. Cargo reuses a dependency only if these settings are the same.
const PROFILE: [&str; 6] = [
    "opt-level=3",
    r#"debug="line-tables-only""#,
    r#"lto="off""#,
    "debug-assertions=false",
    "overflow-checks=false",
    r#"package."*".debug=false"#,
];

/// Runs rustc for the release's own crates. Light optimization is enough to serve the tests' load.
const WRAPPER: &str = "#!/bin/sh\nexec \"$@\" -Copt-level=1 -Cdebuginfo=0\n";

/// Returns the path of the release's binary, after building it if it is not there.
pub(super) fn build(workspace: &Workspace, release: &str) -> Result<String, String> {
    let directory = workspace.target.join("releases").join(release);
    let (checkout, binary) = (directory.join("checkout"), directory.join("granary"));
    if binary.exists() {
        return Ok(binary.display().to_string());
    }
    check_out(workspace, release, &checkout)?;
    let failed = |error| format!("{}: {error}", directory.display());
    let wrapper = directory.join("rustc");
    fs::write(&wrapper, WRAPPER).map_err(failed)?;
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).map_err(failed)?;

    let mut cargo = workspace.cargo(&["build", "--locked", "--package=granary", "--target-dir=target"]);
    cargo.args(PROFILE.map(|setting| format!("--config=profile.dev.{setting}")));
    // Sharing the build directory reuses our dependencies, while the binary goes to the checkout's target directory.
    // The release's crates have the same names and relative paths as ours, so Cargo would mistake one for the other,
    // but it also hashes the path of the workspace wrapper.
    cargo
        .env("CARGO_BUILD_BUILD_DIR", &workspace.target)
        .env("RUSTC_WORKSPACE_WRAPPER", wrapper)
        .env("CARGO_INCREMENTAL", "0");
    run_quietly(&format!("release {release}"), cargo.current_dir(&checkout))?;
    fs::rename(checkout.join("target/debug/granary"), &binary).map_err(failed)?;
    Ok(binary.display().to_string())
}

fn check_out(workspace: &Workspace, release: &str, checkout: &Path) -> Result<(), String> {
    if !checkout.join(".git").exists() {
        let mut clone = Command::new("git");
        clone
            .args(["clone", "--quiet", "--no-checkout"])
            .args([&workspace.root, checkout]);
        run_quietly("git clone", &mut clone)?;
    }
    let mut git = Command::new("git");
    git.current_dir(checkout)
        .args(["checkout", "--quiet", "--force", "--detach", release]);
    run_quietly(
        &format!("check out release {release} (needs full git history)"),
        &mut git,
    )
}
