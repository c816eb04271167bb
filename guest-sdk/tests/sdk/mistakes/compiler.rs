//! Runs the compiler on a source that uses the SDK, and reads what it says.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

/// The SDK that this test was built with: the newest that has handlers if this test does.
///
/// Other builds, such as the bench's, leave one without them, which changes the types that the compiler suggests.
fn sdk() -> PathBuf {
    let files = outputs(&packages().join("granary-sdk")).flat_map(|directory| entries(&directory));
    let is_sdk = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let hash = name
            .strip_prefix("libgranary_sdk-")
            .and_then(|it| it.strip_suffix(".rmeta"));
        // Clippy and rustdoc leave only metadata.
        let is_built = path.with_extension("rlib").exists();
        hash.filter(|_| is_built).is_some_and(|hash| {
            let sources = std::fs::read_to_string(path.with_file_name(format!("granary_sdk-{hash}.d"))).unwrap();
            sources.contains("src/handlers.rs") == cfg!(feature = "http")
        })
    };
    let newest = files
        .filter(is_sdk)
        .max_by_key(|path| path.metadata().unwrap().modified().unwrap());
    newest.expect("cargo builds the SDK before its tests")
}

/// The directory in which Cargo builds each package. This program is in its `PACKAGE/HASH/out`.
fn packages() -> PathBuf {
    let program = std::env::current_exe().unwrap();
    program.ancestors().nth(4).map(Path::to_owned).unwrap()
}

/// The output directories of a package's builds.
fn outputs(package: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let outputs = entries(package).map(|build| build.join("out"));
    outputs.filter(|directory| directory.is_dir())
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path())
}

fn rustc() -> Command {
    Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
}

/// As `rustc 1.100.1 (...)`.
pub(crate) fn version() -> String {
    let output = rustc().arg("--version").output().expect("tests run where rustc is");
    String::from_utf8(output.stdout).unwrap()
}

/// What the compiler says about a source: one JSON object for each message.
pub(crate) fn messages(source: &str) -> Vec<Value> {
    let dependencies = entries(&packages()).flat_map(|package| outputs(&package));
    let mut compiler = rustc()
        .args(["--edition", "2024", "--crate-type", "lib", "--crate-name", "mistaken"])
        .args(["--emit", "metadata", "--error-format", "json"])
        .args(["--out-dir", env!("CARGO_TARGET_TMPDIR")])
        // What a source leaves unused is no mistake of its author, who has the rest of the crate.
        .args(["-A", "dead_code", "-A", "unused_variables"])
        .args(dependencies.map(|directory| format!("-Ldependency={}", directory.display())))
        .arg("--extern")
        .arg(format!("granary_sdk={}", sdk().display()))
        .arg("-")
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("tests run where rustc is");
    compiler.stdin.take().unwrap().write_all(source.as_bytes()).unwrap();
    let output = compiler.wait_with_output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    let messages = said
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect(line));
    // The last messages only count the others.
    messages.filter(|message| !is_summary(message)).collect()
}

fn is_summary(message: &Value) -> bool {
    let text = message["message"].as_str().unwrap_or_default();
    let counts =
        text.starts_with("aborting due to") || text.ends_with("warning emitted") || text.ends_with("warnings emitted");
    counts || message["level"] == "failure-note"
}

/// The errors' texts.
pub(crate) fn errors(source: &str) -> Vec<String> {
    let messages = messages(source);
    let errors = messages.iter().filter(|message| message["level"] == "error");
    errors
        .filter_map(|error| error["message"].as_str().map(str::to_owned))
        .collect()
}
