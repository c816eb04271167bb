//! The modules that fixtures contain: the workspace's guests, and projects that the release's binary builds.

use std::path::{Path, PathBuf};
use std::process::Command;

use granary_tests::releases::Release;
use granary_tests::{built, cli};

/// The source of the type that is no guest of the workspace.
pub(crate) const DEPOT: &str = include_str!("guests/depot.rs");

/// The module of one of the workspace's guests.
pub(crate) fn module(kind: &str) -> Vec<u8> {
    without_paths(built::module_bytes(kind))
}

/// The module of a Rust source file. Its project is kept beside the binary, so that the SDK is compiled once.
pub(crate) fn build_rust(release: &Release, source: &str) -> Vec<u8> {
    let project = built::granary().with_file_name(format!("recorded-{}", release.0));
    if !project.exists() {
        cli::run(Command::new(built::granary()).arg("new").arg(&project)).ok();
        let add = ["add", "granary-sdk", "--features", "http"];
        cli::run(Command::new("cargo").args(add).current_dir(&project)).ok();
    }
    std::fs::write(project.join("src/lib.rs"), source).unwrap();
    without_paths(build(&project))
}

/// A new TypeScript project with its packages.
pub(crate) fn new_script(parent: &Path, name: &str) -> PathBuf {
    let mut new = Command::new(built::granary());
    cli::run(new.args(["new", name, "--lang", "typescript"]).current_dir(parent)).ok();
    let project = parent.join(name);
    cli::run(Command::new("npm").arg("install").current_dir(&project)).ok();
    project
}

/// The module of a project's one type.
pub(crate) fn build(project: &Path) -> Vec<u8> {
    let built = cli::run(Command::new(built::granary()).arg("build").current_dir(project));
    std::fs::read(built.ok()).unwrap()
}

/// Blanks the build machine's directories out of a module's panic messages. Lengths are preserved.
fn without_paths(mut bytes: Vec<u8>) -> Vec<u8> {
    let home = std::env::var("HOME").unwrap();
    for (variable, default, below) in [
        ("CARGO_HOME", ".cargo", "registry/src"),
        ("RUSTUP_HOME", ".rustup", "toolchains"),
    ] {
        let base = std::env::var(variable).unwrap_or_else(|_| format!("{home}/{default}"));
        let prefix = format!("{base}/{below}/");
        for start in 0..bytes.len() {
            if let Some(rest) = bytes[start..].strip_prefix(prefix.as_bytes()) {
                let length = prefix.len() + rest.iter().position(|byte| *byte == b'/').unwrap();
                bytes[start..start + length].fill(b'_');
            }
        }
    }
    bytes
}
