//! Every release's guest sources, including their unit tests, compile against the current SDK.
//!
//! The sources are copied into one generated workspace, whose build is kept between runs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use granary_tests::releases::{self, Release};
use granary_tests::{built, cli};

/// `granary_sdk::testing` is native only. With this, one cargo invocation can check all targets on both platforms.
const NO_WASM_TESTS: &str = r#"#![cfg(not(all(test, target_arch = "wasm32")))] "#;

#[test]
fn released_guests_compile() {
    let workspace = Path::new(env!("CARGO_TARGET_TMPDIR")).join("released-guests");
    let mut members = Vec::new();
    for release in releases::all() {
        for guest in entries(&release.path("guests")) {
            let member = Path::new(&release.0).join(guest.file_name().unwrap());
            copy(&release, &guest, &workspace.join(&member));
            members.push(member);
        }
    }
    let sdk = built::repository().join("guest-sdk");
    let manifest = format!(
        r#"[workspace]
resolver = "3"
members = {members:?}
package = {{ version = "0.1.0", edition = "2024", rust-version = "1.95", license = "Apache-2.0", publish = false }}
dependencies.granary-sdk.path = {sdk:?}
lints.rust.deprecated = "allow"

[profile.dev]
debug = false
incremental = false
"#
    );
    write_if_changed(&workspace.join("Cargo.toml"), &manifest);
    // The repository's versions are already downloaded.
    fs::copy(built::repository().join("Cargo.lock"), workspace.join("Cargo.lock")).unwrap();
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["check", "--quiet", "--offline", "--keep-going", "--all-targets"]);
    cargo.args(["--target=wasm32-wasip1", "--target=host-tuple", "--target-dir=target"]);
    cli::run(cargo.current_dir(&workspace)).ok();
}

fn copy(release: &Release, from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir_all(to).unwrap();
        for entry in entries(from) {
            copy(release, &entry, &to.join(entry.file_name().unwrap()));
        }
        return;
    }
    let mut text = fs::read_to_string(from).unwrap();
    if from.ends_with("Cargo.toml") {
        text = with_unique_names(release, &text);
    } else if from.ends_with("src/lib.rs") {
        text.insert_str(0, NO_WASM_TESTS);
    }
    write_if_changed(to, &text);
}

/// Prefixes the package and the guests it depends on with the release: names must be unique within a workspace.
fn with_unique_names(Release(release): &Release, manifest: &str) -> String {
    let rename = |line: &str| match line.split_once(" = { path") {
        Some((name, rest)) => format!("{name} = {{ package = \"r{release}-{name}\", path{rest}\n"),
        None => format!("{line}\n"),
    };
    let manifest = manifest.replacen("name = \"", &format!("name = \"r{release}-"), 1);
    manifest.lines().map(rename).collect()
}

/// Preserves the modification time of an unchanged file, so that cargo does not check it again.
fn write_if_changed(path: &Path, text: &str) {
    if !fs::read_to_string(path).is_ok_and(|old| old == text) {
        fs::write(path, text).unwrap();
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path())
}
