//! Where a new project gets Granary's packages from: copies of the sources that this binary carries, or elsewhere.

use serde_json::{Value, json};

use super::template::File;
use crate::embedded;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const RUST_SDK: &str = "vendor/guest-sdk";
const RUST_CLIENT: &str = "vendor/client";
const NPM_CLIENT: &str = "vendor/granary-client";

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

/// The Rust SDK and the client, without their tests and their workspace. A client works only with its own copy of the SDK.
pub(super) fn crates() -> impl Iterator<Item = File> {
    let is_rust = |path: &str| {
        ["Cargo.toml", "src/", "macros/", "testkit/"]
            .iter()
            .any(|start| path.starts_with(start))
    };
    let is_test = |path: &str| path.split('/').any(|part| part == "tests" || part == "tests.rs");
    let copy = move |(from, to): (&'static str, &'static str)| {
        let sources = embedded::below(from).filter(move |(path, _)| is_rust(path) && !is_test(path));
        sources.map(move |(path, text)| {
            let text = text.replace("\n[lints]\nworkspace = true\n", "");
            File::new(
                format!("{to}/{path}"),
                text.replace("\"../../guest-sdk\"", "\"../guest-sdk\""),
            )
        })
    };
    [("guest-sdk", RUST_SDK), ("tools/client-rust", RUST_CLIENT)]
        .into_iter()
        .flat_map(copy)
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
fn npm_client() -> impl Iterator<Item = File> {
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
