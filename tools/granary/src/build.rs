//! `granary build`: a guest becomes a module.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use serde_json::Value;

use crate::Failure;
use crate::output::out;
use crate::workspace::{self, Builder, Guest};

const TARGET: &str = "wasm32-wasip1";
/// Linker flags of a module, whatever flags the environment or a configuration gives. A guest has a small stack of its
/// own: the linker's 1 MiB would be the larger part of a small grain. Line tables aren't uploaded.
const LINKED: [&str; 2] = ["-Clink-arg=-zstack-size=65536", "-Cstrip=debuginfo"];
/// Optimises serde_json's tables for writing floats for size: 1 KiB instead of 17. Every grain in memory has its
/// guest's tables, whether it writes floats or not.
const SMALL_TABLES: &str = r#"profile.release.package.zmij.opt-level="s""#;

/// Optimises a guest and its dependencies as a whole, which leaves a fifth of its constants out of every grain in memory.
/// cargo does so only for a library that is nothing but a module.
const AS_A_WHOLE: [&str; 6] = [
    "--crate-type",
    "cdylib",
    "--config",
    "profile.release.lto=true",
    "--config",
    "profile.release.codegen-units=1",
];

/// What matters in a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aim {
    /// Grains that take little memory, for some seconds more.
    SmallGrains,
    /// A short time from a saved file to its module.
    ShortBuild,
}

/// Build the guest in this directory
#[derive(Args, Debug)]
pub(crate) struct Build {
    /// Guest project directory
    #[arg(value_name = "DIR", default_value = ".")]
    folder: PathBuf,
    #[command(flatten)]
    choice: Choice,
}

/// Which crate, where a folder has several.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Choice {
    /// Guest crate to build, if the workspace has several
    #[arg(short, long, value_name = "NAME")]
    package: Option<String>,
}

impl Choice {
    /// The package that the command line names.
    pub(crate) fn name(&self) -> Option<&str> {
        self.package.as_deref()
    }
}

impl Build {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let guest = workspace::guest(&self.folder, self.choice.name())?;
        out!("{}", module(&guest, Aim::SmallGrains)?.display());
        Ok(())
    }
}

/// Builds a guest and returns where its module is.
pub(crate) fn module(guest: &Guest, aim: Aim) -> Result<PathBuf, Failure> {
    match &guest.builder {
        Builder::Cargo { id } => module_of_crate(guest, id, aim),
        Builder::Command(settings) => settings.build(&guest.folder),
    }
}

fn module_of_crate(guest: &Guest, id: &str, aim: Aim) -> Result<PathBuf, Failure> {
    let mut cargo = cargo(&guest.folder);
    // These flags reach the module alone: dependencies are compiled as any other build has them.
    cargo.args(["rustc", "--release", "--lib", "--target", TARGET, "--package", id]);
    if aim == Aim::SmallGrains {
        cargo.args(AS_A_WHOLE);
    }
    cargo.args([
        "--message-format",
        "json-render-diagnostics",
        "--config",
        SMALL_TABLES,
        "--",
    ]);
    cargo.args(LINKED).stdout(Stdio::piped()).stderr(Stdio::inherit());
    let output = cargo.output();
    let output = output.map_err(|error| no_cargo(&error))?;
    if !output.status.success() {
        let remedy = if has_target() {
            "see above".to_owned()
        } else {
            format!("install the missing target with `rustup target add {TARGET}`")
        };
        return Err(Failure::Refused(format!("the build failed: {remedy}")));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let mut modules = text
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter_map(|message| wasm(&message, id));
    modules.next().ok_or_else(|| {
        Failure::Refused(format!(
            "building `{}` produced no .wasm file: check `crate-type` in its Cargo.toml",
            guest.name
        ))
    })
}

/// Whether there is a standard library for guests.
fn has_target() -> bool {
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or("rustc".into()));
    let output = rustc.args(["--print", "target-libdir", "--target", TARGET]).output();
    output.is_ok_and(|output| Path::new(String::from_utf8_lossy(&output.stdout).trim()).is_dir())
}

/// cargo, to be run in a folder.
pub(crate) fn cargo(folder: &Path) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    cargo.current_dir(folder);
    cargo
}

pub(crate) fn no_cargo(error: &std::io::Error) -> Failure {
    Failure::Refused(format!(
        "cannot run cargo: {error}. Install a Rust toolchain from https://rustup.rs"
    ))
}

/// The guest's module, if one of cargo's messages names it. Guests that it depends on for their clients are modules,
/// too.
fn wasm(message: &Value, id: &str) -> Option<PathBuf> {
    let is_its = message["reason"] == "compiler-artifact" && message["package_id"] == id;
    let files = message["filenames"].as_array().filter(|_| is_its)?;
    let wasm = files
        .iter()
        .filter_map(Value::as_str)
        .find(|file| file.ends_with(".wasm"));
    wasm.map(PathBuf::from)
}
