//! Where a new project gets Granary's packages from: copies of the sources that this binary carries, or elsewhere.

use serde_json::{Value, json};

use super::template::File;
use crate::embedded;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
pub(super) const RUST_SDK: &str = "vendor/guest-sdk";
/// Within the SDK's directory, which therefore works wherever it is copied.
const RUST_ENGINE: &str = "vendor/guest-sdk/engine";
pub(super) const RUST_CLIENT: &str = "vendor/client";
pub(super) const NPM_CLIENT: &str = "vendor/granary-client";

const BLAKE3: &str = r#"blake3 = { version = "1.8", default-features = false, features = ["#;
/// Needs no C compiler. The repository's manifests cannot say so: Cargo unifies features, so the host would lose its assembly.
const PURE_BLAKE3: &str = r#"blake3 = { version = "1.8", default-features = false, features = ["pure", "#;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    Vendor,
    /// The path of a checkout's `guest-sdk`.
    Checkout(String),
    Registry,
}

impl Source {
    /// The key of a Cargo dependency that locates the SDK.
    pub(super) fn of_rust_sdk(&self) -> String {
        match self {
            Source::Vendor => format!("path = \"{RUST_SDK}\""),
            Source::Checkout(path) => format!("path = {}", Value::from(path.as_str())),
            Source::Registry => format!("version = \"{VERSION}\""),
        }
    }
}

/// The Rust SDK with the grain engine, and the client, without their tests and their workspace. A client works only with
/// its own copy of the SDK.
pub(super) fn crates() -> impl Iterator<Item = File> {
    let is_rust = |path: &str| {
        let starts = ["Cargo.toml", "src/", "macros/", "testkit/"];
        starts.iter().any(|start| path.starts_with(start))
    };
    let is_test = |path: &str| path.split('/').any(|part| part == "tests" || part == "tests.rs");
    let copy = move |(from, to): (&'static str, &'static str)| {
        // The directory `guest-sdk` also holds the other languages' SDKs.
        let is_wanted = move |path: &str| (to != RUST_SDK || is_rust(path)) && !is_test(path);
        let sources = embedded::below(from).filter(move |(path, _)| is_wanted(path));
        sources.map(move |(path, text)| match path.ends_with("Cargo.toml") {
            true => File::new(format!("{to}/{path}"), vendored_manifest(text)),
            false => File::new(format!("{to}/{path}"), without_tests(text)),
        })
    };
    [
        ("guest-sdk", RUST_SDK),
        ("host", RUST_ENGINE),
        ("tools/client-rust", RUST_CLIENT),
    ]
    .into_iter()
    .flat_map(copy)
}

fn vendored_manifest(text: &str) -> String {
    text.replace("\n[lints]\nworkspace = true\n", "")
        .replace("\"../../guest-sdk\"", "\"../guest-sdk\"")
        .replace("\"../host/", "\"engine/")
        .replace(BLAKE3, PURE_BLAKE3)
}

/// Drops the module `tests` if it ends the file, so that all other lines keep their numbers.
fn without_tests(text: &str) -> &str {
    match text.split_once("\n#[cfg(test)]\nmod tests {\n") {
        Some((code, tests)) if tests.split_once("\n}\n").is_some_and(|(_, rest)| rest.is_empty()) => code,
        _ => text,
    }
}

/// Completes a TypeScript project, whose template may name the vendored client.
pub(super) fn with_packages(mut files: Vec<File>, source: &Source) -> Vec<File> {
    if *source == Source::Registry {
        for file in files.iter_mut().filter(|file| !file.path.contains('/')) {
            file.text = file
                .text
                .replace(&format!("file:{NPM_CLIENT}"), &format!("^{VERSION}"))
                .replace(&format!("./{NPM_CLIENT}/src/vite.ts"), "granary-client/vite")
                .replace(
                    "    \"tsx\":",
                    &format!("    \"granary-cli\": \"^{VERSION}\",\n    \"tsx\":"),
                );
        }
    } else if files.iter().any(|file| file.text.contains(NPM_CLIENT)) {
        files.extend(npm_client());
    }
    files
}

/// The package exports its TypeScript sources, which Vite and tsc read, so installing it needs no build.
pub(super) fn npm_client() -> impl Iterator<Item = File> {
    let manifest = json!({
        "name": "granary-client",
        "version": VERSION,
        "private": true,
        "license": "Apache-2.0",
        "type": "module",
        "sideEffects": false,
        "exports": { ".": "./src/index.ts", "./react": "./src/react.ts" },
    });
    let sources = embedded::below("tools/client/src").filter(|(path, _)| *path != "bin.ts");
    let sources = sources.map(|(path, text)| File::new(format!("{NPM_CLIENT}/src/{path}"), text));
    sources.chain([File::new(
        format!("{NPM_CLIENT}/package.json"),
        format!("{manifest:#}\n"),
    )])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vendored_manifests_need_no_workspace_and_no_c_compiler() {
        for manifest in crates().filter(|file| file.path.ends_with("Cargo.toml")) {
            let File { path, text } = manifest;
            assert!(!text.contains("workspace = true"), "{path} inherits from the workspace");
            assert_eq!(text.contains("blake3 ="), text.contains(PURE_BLAKE3), "{path}");
        }
    }

    #[test]
    fn the_engine_is_vendored_without_its_tests_and_models() {
        let engine: Vec<File> = crates().filter(|file| file.path.starts_with(RUST_ENGINE)).collect();
        let has = |end: &str| engine.iter().any(|file| file.path.ends_with(end));
        assert!(has("/local/Cargo.toml") && has("/grain/src/schedules/cron.rs"));
        assert!(!has("/clippy.toml") && !has("/admission/model.rs") && !has("/grain/src/fixtures.rs"));
    }

    #[test]
    fn only_tests_at_the_end_of_a_file_are_dropped() {
        let text = "fn a() {\n}\n\n#[cfg(test)]\nmod tests {\n    fn b() {\n    }\n}\n";
        assert_eq!(without_tests(text), "fn a() {\n}\n");
        let followed = format!("{text}\nfn c() {{\n}}\n");
        assert_eq!(without_tests(&followed), followed);
    }
}
