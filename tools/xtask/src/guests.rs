//! `cargo xtask guests`: this repository's guests as wasm modules, in the `release` profile.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::work::run_quietly;
use crate::workspace::{GUEST_TARGET, Package, Workspace};

const COMPONENT_TARGET: &str = "wasm32-wasip2";
/// The default, as in the crates of others: this workspace has another one, for short builds of the host.
const USUAL_LTO: &str = "profile.release.lto=false";
/// Makes the tables for writing floats small, as in `granary build`: else they take 17 KiB of every grain in memory.
/// For guests only: the host's own copy may be fast.
const SMALL_TABLES: &str = r#"profile.release.package.zmij.opt-level="s""#;

/// Builds all guests.
pub(crate) fn run() -> Result<(), String> {
    build(&Workspace::find()?)
}

/// Builds all guests; adds the target when it's missing.
pub(crate) fn build(workspace: &Workspace) -> Result<(), String> {
    add_target(GUEST_TARGET)?;
    let guests = workspace.guests();
    let calls_another = |guest: &&Package| guests.iter().any(|other| guest.dependencies.contains(&other.name));
    let (callers, others): (Vec<&Package>, Vec<&Package>) = guests.iter().copied().partition(calls_another);
    build_together(workspace, &others, GUEST_TARGET, &workspace.target)?;
    // Cargo unifies the features of the packages in one build, so a caller would export its callee too. It also keeps only
    // one variant of a cdylib per build directory, so in a shared one each build would invalidate the other.
    let directory = workspace.target.join("guest-callers");
    callers
        .iter()
        .try_for_each(|caller| build_together(workspace, &[caller], GUEST_TARGET, &directory))
}

/// Builds one guest that calls no other.
pub(crate) fn build_one(workspace: &Workspace, name: &str) -> Result<(), String> {
    build_named(workspace, name, GUEST_TARGET)
}

/// Builds the one guest that the tests also deploy as a component.
pub(crate) fn build_component(workspace: &Workspace) -> Result<(), String> {
    build_named(workspace, "system", COMPONENT_TARGET)
}

fn build_named(workspace: &Workspace, name: &str, target: &str) -> Result<(), String> {
    add_target(target)?;
    let mut guests = workspace.guests();
    guests.retain(|guest| guest.name == name);
    build_together(workspace, &guests, target, &workspace.target)
}

fn build_together(
    workspace: &Workspace,
    guests: &[&Package],
    target: &str,
    build_directory: &Path,
) -> Result<(), String> {
    let mut args = vec![
        "build",
        "--release",
        "--locked",
        "--target",
        target,
        "--config",
        SMALL_TABLES,
        "--config",
        USUAL_LTO,
    ];
    guests.iter().for_each(|guest| args.extend(["--package", &guest.name]));
    let names: Vec<&str> = guests.iter().map(|guest| guest.name.as_str()).collect();
    run_quietly(
        &format!("guests for {target}: {}", names.join(", ")),
        workspace.cargo(&args).env("CARGO_BUILD_BUILD_DIR", build_directory),
    )
}

/// Makes sure that rustc can build for a target.
pub(crate) fn add_target(target: &str) -> Result<(), String> {
    if has_target(target) {
        return Ok(());
    }
    run_quietly(
        &format!("rustup target add {target}"),
        Command::new("rustup").args(["target", "add", target]),
    )
    .map_err(|error| {
        format!("{error}\nThis needs Rust's standard library for {target}; `rustup target add {target}` installs it.")
    })
}

fn has_target(target: &str) -> bool {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(rustc)
        .args(["--print", "target-libdir", "--target", target])
        .stderr(Stdio::null())
        .output();
    output.is_ok_and(|output| {
        let folder = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        std::fs::read_dir(folder).is_ok_and(|mut files| files.next().is_some())
    })
}
