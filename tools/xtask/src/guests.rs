//! `cargo xtask guests`: this repository's guests as wasm modules, in the `release` profile.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::work::run_quietly;
use crate::workspace::{GUEST_TARGET, Package, Workspace};

/// The guest that `cargo demo` deploys.
const OF_DEMO: &str = "counter";
const COMPONENT_TARGET: &str = "wasm32-wasip2";
/// The default, as in the crates of others: this workspace has another one, for short builds of the host.
const USUAL_LTO: &str = "profile.release.lto=false";
/// Makes the tables for writing floats small, as in `granary build`: else they take 17 KiB of every grain in memory.
/// For guests only: the host's own copy may be fast.
const SMALL_TABLES: &str = r#"profile.release.package.zmij.opt-level="s""#;
/// The text in a module with several types that the name of one replaces, as in `tools/granary/src/crate_types.rs`.
const BLANK: &[u8] = b"granary dev writes the name of the module's grain type here....";
/// The custom section from which `granary deploy` takes the type's name. The last one counts.
const NAME_SECTION: &str = "granary:grain/type";

/// Builds all guests.
pub(crate) fn run() -> Result<(), String> {
    build(&Workspace::find()?)
}

/// Builds all guests; adds the target when it's missing.
pub(crate) fn build(workspace: &Workspace) -> Result<(), String> {
    add_target(GUEST_TARGET)?;
    let guests = workspace.guests();
    let calls_another = |guest: &Package| guests.iter().any(|other| guest.dependencies.contains(&other.name));
    // Cargo unifies the features of the packages in one build, so beside its callee a caller would export that too. The
    // callers need no features of the SDK, so they and the demo's guest reuse the demo's build.
    let is_apart = |guest: &&Package| guest.name == OF_DEMO || calls_another(guest);
    let (apart, others): (Vec<&Package>, Vec<&Package>) = guests.iter().copied().partition(is_apart);
    build_together(workspace, &apart, GUEST_TARGET)?;
    build_together(workspace, &others, GUEST_TARGET)?;
    others.iter().try_for_each(|guest| write_modules(workspace, guest))
}

/// The files that [`build`] leaves for deploys.
pub(crate) fn modules(workspace: &Workspace) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for guest in workspace.guests() {
        files.extend(guest.modules.is_empty().then(|| workspace.module(&guest.name)));
        files.extend(guest.modules.iter().map(|(name, _)| workspace.module(name)));
    }
    files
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
    build_together(workspace, &guests, target)
}

fn build_together(workspace: &Workspace, guests: &[&Package], target: &str) -> Result<(), String> {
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
        &mut workspace.cargo(&args),
    )
}

/// Writes a module for each type of a crate with several. They differ only in their data, so they share machine code.
fn write_modules(workspace: &Workspace, guest: &Package) -> Result<(), String> {
    let all = workspace.module(&guest.name);
    for (name, kind) in &guest.modules {
        let bytes = fs::read(&all).map_err(|error| format!("{}: {error}", all.display()))?;
        let module = select(bytes, kind).ok_or_else(|| format!("`{}` must be built by all_types.rs", guest.name))?;
        let file = workspace.module(name);
        if fs::read(&file).is_ok_and(|old| old == module) {
            continue;
        }
        // The old file may be a hard link to one in cargo's cache.
        let _ = fs::remove_file(&file);
        fs::write(&file, module).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    Ok(())
}

/// Turns a module with several types into that of `kind`, which must have no init hook.
fn select(mut module: Vec<u8>, kind: &str) -> Option<Vec<u8>> {
    let at = module.windows(BLANK.len()).position(|bytes| bytes == BLANK)?;
    let name = &mut module[at..at + BLANK.len()];
    name.fill(b' ');
    name[..kind.len()].copy_from_slice(kind.as_bytes());
    // Both lengths are below 128, so LEB128 has one byte for each.
    module.extend([0, (1 + NAME_SECTION.len() + kind.len()) as u8, NAME_SECTION.len() as u8]);
    module.extend(NAME_SECTION.bytes().chain(kind.bytes()));
    Some(module)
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
        fs::read_dir(folder).is_ok_and(|mut files| files.next().is_some())
    })
}
