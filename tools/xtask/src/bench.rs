//! `cargo xtask bench`: builds what the bench needs and runs it.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::test::ANCHOR;
use crate::work::run_quietly;
use crate::workspace::{GUEST_TARGET, Workspace};
use crate::{guests, host};

/// The guests of the main workspace that the bench deploys.
const GUESTS: [&str; 9] = [
    "counter",
    "courier",
    "fetcher",
    "files",
    "presence-player",
    "presence-session",
    "probe",
    "teller",
    "worker",
];

/// The cases and peers that need the TypeScript guests.
const WITH_TYPESCRIPT: [&str; 4] = ["typescript", "steps", "workerd", "restate"];

/// Builds all, then runs the bench with `args`.
pub(crate) fn run(args: &[&str]) -> Result<(), String> {
    let workspace = Workspace::find()?;
    host::build_shipped(&workspace)?;
    let modules = build_all_guests(&workspace, args)?;
    run_quietly(
        "bench",
        &mut workspace.cargo(&["build", "--profile=dist", "--locked", ANCHOR, "--package=bench"]),
    )?;
    // The bench replaces this process, so that it receives the signals and has stopped its servers when the command ends.
    let error = Command::new(workspace.target.join("dist/bench"))
        .args(args)
        .env("GRANARY_BIN", workspace.shipped())
        .env("GRANARY_GUESTS", modules)
        .exec();
    Err(format!("the bench can't be started: {error}"))
}

/// Builds the guests that the bench needs for `args` with the `dist` binary, and returns their directory.
pub(crate) fn build_all_guests(workspace: &Workspace, args: &[&str]) -> Result<PathBuf, String> {
    let modules = build_guests(workspace)?;
    if args.iter().any(|arg| arg.starts_with("indexes")) {
        build_own_guests(workspace, &["ticket", "ticket-plain"])?;
    }
    if args.contains(&"density") {
        build_density_guests(workspace, &modules)?;
    }
    if args.iter().any(|arg| WITH_TYPESCRIPT.contains(arg)) || !args.contains(&"--only") {
        build_script_guests(workspace, &modules)?;
    }
    Ok(modules)
}

/// Builds guests as users do, by `granary build`, and returns the modules' folder. Those of tests stay as they are.
fn build_guests(workspace: &Workspace) -> Result<PathBuf, String> {
    guests::add_target(GUEST_TARGET)?;
    let target = workspace.shipped().with_file_name("guests");
    for guest in GUESTS {
        build_guest(workspace, guest, &workspace.root)?;
    }
    build_own_guests(workspace, &["account", "job", "lounge", "probe-volatile", "queue"])?;
    Ok(target.join(GUEST_TARGET).join("release"))
}

/// Builds guests of the bench's own workspace.
fn build_own_guests(workspace: &Workspace, guests: &[&str]) -> Result<(), String> {
    let directory = workspace.root.join("tools/bench/guests");
    (guests.iter()).try_for_each(|guest| build_guest(workspace, guest, &directory))
}

fn build_guest(workspace: &Workspace, guest: &str, directory: &Path) -> Result<(), String> {
    let mut build = Command::new(workspace.shipped());
    build.args(["build", "--package", guest]).current_dir(directory);
    build.env("CARGO_TARGET_DIR", workspace.shipped().with_file_name("guests"));
    run_quietly(guest, &mut build)
}

/// Builds the TypeScript template, and the guests that `tools/bench/guests/script` adds to it, in `modules/script`.
fn build_script_guests(workspace: &Workspace, modules: &Path) -> Result<(), String> {
    const STEPS: &str = r#"rm -rf script && "$0" new script --lang typescript && cd script &&
        mv src/index.ts src/counter.ts && cp "$1"/* src && npm install --no-audit --no-fund && "$0" build"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", STEPS]).arg(workspace.shipped());
    shell.arg(workspace.root.join("tools/bench/guests/script"));
    run_quietly("TypeScript guests", shell.current_dir(modules))
}

/// Builds the guests that only `density` needs into `modules`, and the Go template if Go is installed.
fn build_density_guests(workspace: &Workspace, modules: &Path) -> Result<(), String> {
    let granary = |args: &[&str], folder: &Path| {
        let mut command = Command::new(workspace.shipped());
        command.args(args).current_dir(folder);
        command.env("CARGO_TARGET_DIR", workspace.shipped().with_file_name("guests"));
        run_quietly(&format!("granary {}", args.join(" ")), &mut command)
    };
    build_own_guests(workspace, &["order", "room"])?;
    if Command::new("go").arg("version").output().is_err() {
        return Ok(());
    }
    // The template of an earlier run may hold an older SDK.
    let _ = std::fs::remove_dir_all(modules.join("counter"));
    granary(&["new", "counter", "--lang", "go"], modules)?;
    granary(&["build", "counter"], modules)
}
