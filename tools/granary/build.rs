//! Embeds what `granary new` writes: the sources of the SDKs, the grain engine and the clients, and the examples that
//! its templates are.
//!
//! The result is `FILES` in `embedded.rs`: paths from the repository's root, and the files' text.

use std::error::Error;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs};

const EMBEDDED: [&str; 29] = [
    "Cargo.lock",
    "guest-sdk/Cargo.toml",
    "guest-sdk/src",
    "guest-sdk/macros/Cargo.toml",
    "guest-sdk/macros/src",
    "guest-sdk/testkit/Cargo.toml",
    "guest-sdk/testkit/src",
    "guest-sdk/c",
    "guest-sdk/zig",
    "guest-sdk/go",
    "guest-sdk/assemblyscript",
    "guest-sdk/typescript/build",
    "guest-sdk/typescript/build.mjs",
    "guest-sdk/typescript/engine",
    "guest-sdk/typescript/src",
    "guest-sdk/typescript/templates",
    "tools/client/src",
    "tools/client-rust/Cargo.toml",
    "tools/client-rust/src",
    "examples/counter/src",
    "examples/approval/src",
    "examples/bank/src",
    "examples/checkout-order/README.md",
    "examples/checkout-order/payments.py",
    "examples/checkout-order/src",
    "examples/checkout-stock/src",
    "examples/presence-player/src",
    "examples/presence-session/src",
    "examples/shop/src",
];
/// The crates that the Rust SDK's test host runs on. Their tests are left out, so editing one does not rebuild the binary.
const ENGINE: [&str; 4] = ["host/core", "host/grain", "host/local", "host/schema"];

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new(&env::var("CARGO_MANIFEST_DIR")?)
        .join("../..")
        .canonicalize()?;
    let mut files = Vec::new();
    for path in EMBEDDED {
        println!("cargo::rerun-if-changed={}", root.join(path).display());
        add(&root.join(path), &mut files)?;
    }
    let mut engine = Vec::new();
    for directory in ENGINE.map(|path| root.join(path)) {
        engine.push(directory.join("Cargo.toml"));
        add_module(directory.join("src/lib.rs"), &directory.join("src"), &mut engine)?;
    }
    for file in engine {
        println!("cargo::rerun-if-changed={}", file.display());
        files.push(file);
    }
    files.sort();
    let mut text = "pub(super) const FILES: &[(&str, &str)] = &[\n".to_owned();
    for file in files {
        let name = file.strip_prefix(&root)?.to_str().ok_or("a file's name is no UTF-8")?;
        writeln!(text, "    ({name:?}, include_str!({file:?})),")?;
    }
    text += "];\n";
    fs::write(Path::new(&env::var("OUT_DIR")?).join("embedded.rs"), text)?;
    Ok(())
}

fn add(path: &Path, files: &mut Vec<PathBuf>) -> Result<(), Box<dyn Error>> {
    if !path.is_dir() {
        files.push(path.to_owned());
        return Ok(());
    }
    for entry in fs::read_dir(path)? {
        add(&entry?.path(), files)?;
    }
    Ok(())
}

/// Adds a module's file and those of its submodules in `directory`, except for the ones under `#[cfg(test)]`.
fn add_module(file: PathBuf, directory: &Path, files: &mut Vec<PathBuf>) -> Result<(), Box<dyn Error>> {
    let text = fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    files.push(file);
    let mut previous = "";
    for line in text.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        if let ["mod", name] | ["pub" | "pub(crate)" | "pub(super)", "mod", name] = words[..]
            && let Some(name) = name.strip_suffix(';')
            && previous != "#[cfg(test)]"
        {
            add_module(directory.join(format!("{name}.rs")), &directory.join(name), files)?;
        }
        previous = line;
    }
    Ok(())
}
