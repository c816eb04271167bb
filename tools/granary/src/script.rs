//! Builds a TypeScript or JavaScript project with the SDK that this binary carries.
//!
//! The SDK is written into the project before each build, so it always matches the engine that came with the binary.
//!
//! **Not here:** bundling, schemas and the engine, which are in `guest-sdk/typescript`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, io};

use crate::grain_toml::Script;
use crate::{Failure, embedded};

/// The SDK's directory in a project.
pub(crate) const SDK: &str = ".granary/sdk";
/// The file with this binary's path, from which the SDK's test host starts the grain engine.
const BINARY: &str = ".granary/binary";
/// Where the archive and the Debian package have the engine, relative to the binary's directory.
const PACKAGED: [&str; 2] = ["engine", "../share/granary/engine"];

/// The SDK's files, with their paths in [`SDK`].
pub(crate) fn sdk() -> impl Iterator<Item = (&'static str, &'static str)> {
    embedded::below("guest-sdk/typescript").filter(|(path, _)| !path.starts_with("templates/"))
}

/// Where the hosts of this user share the engine's machine code: in the cache that `engine/build.mjs` uses.
pub(crate) fn machine_code_cache(data: &Path) -> Option<PathBuf> {
    let named = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let caches = || named("XDG_CACHE_HOME").or_else(|| Some(named("HOME")?.join(".cache")));
    let engine = named("GRANARY_ENGINE_CACHE").or_else(|| Some(caches()?.join("granary/quickjs")))?;
    // A service's home is often its data directory, which has the code already.
    (!engine.starts_with(data)).then(|| engine.join("compiled"))
}

/// Returns the module of each type that `script` exports.
pub(crate) fn build(folder: &Path, settings: &Script) -> Result<Vec<PathBuf>, Failure> {
    let Script {
        path: script,
        locales,
        salt,
    } = settings;
    let sdk = folder.join(SDK);
    refresh(&sdk).map_err(|error| Failure::Refused(format!("cannot write {}: {error}", sdk.display())))?;
    let binary = env::current_exe().unwrap_or_default();
    let noted = folder.join(BINARY);
    let written = fs::write(&noted, binary.as_os_str().as_encoded_bytes());
    written.map_err(|error| Failure::Refused(format!("cannot write {}: {error}", noted.display())))?;
    let mut node = Command::new("node");
    node.arg(sdk.join("build.mjs")).arg(script);
    node.args(PACKAGED.map(|directory| binary.with_file_name(directory)));
    // For the keys and hashes of top-level code. The binary's own path may be another's by now, under `granary dev`.
    node.env("GRANARY", format!("/proc/{}/exe", std::process::id()));
    node.env("GRANARY_LOCALES", serde_json::json!(locales).to_string());
    node.env("GRANARY_SALT", salt.as_deref().unwrap_or_default());
    let output = node.current_dir(folder).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| {
        Failure::Refused(format!(
            "cannot run node: {error}. Install Node.js 26 or later from https://nodejs.org"
        ))
    })?;
    if !output.status.success() {
        return Err(Failure::Refused("the build failed: see above".to_owned()));
    }
    let printed = String::from_utf8_lossy(&output.stdout);
    Ok(printed.lines().map(|module| folder.join(module)).collect())
}

/// Replaces a copy that another release wrote, or that was edited.
fn refresh(directory: &Path) -> io::Result<()> {
    if sdk().all(|(path, text)| fs::read(directory.join(path)).is_ok_and(|found| found == text.as_bytes())) {
        return Ok(());
    }
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    for (path, text) in sdk() {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().unwrap_or(directory))?;
        fs::write(path, text)?;
    }
    Ok(())
}
