//! Installs the pinned linters and type checkers into `target/lint` on first use.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::work::run_quietly;
use crate::workspace::{Workspace, printed};

const REQUIREMENTS: &str = ".config/lint/requirements.txt";
/// mypy needs the types of the packages that the Python client imports.
const CLIENT_REQUIREMENTS: &str = "tools/client-python/requirements.txt";
const SHELLCHECK_VERSION: &str = "0.11.0";
/// Its lock file pins biome, tsc and the types of Node.js, and its `biome.json` is the project's style.
pub(super) const CLIENT: &str = "tools/client";

/// Returns the directory that contains ruff and mypy.
pub(super) fn python(workspace: &Workspace) -> Result<PathBuf, String> {
    let venv = workspace.target.join("lint/python");
    let [own, client] = [REQUIREMENTS, CLIENT_REQUIREMENTS].map(|file| workspace.root.join(file));
    // A virtual environment only works with the interpreter that created it, and in the directory where it was created.
    let interpreter = ["-c", "import sys; print(sys.executable, sys.version)"];
    let interpreter = printed("python3", Command::new("python3").args(interpreter))?;
    let inputs = format!("{interpreter}{}\n{}{}", venv.display(), read(&own)?, read(&client)?);
    install_once(&venv, &inputs, || {
        run_quietly("create a venv", Command::new("python3").args(["-m", "venv"]).arg(&venv))?;
        let mut pip = Command::new(venv.join("bin/pip"));
        pip.args(["install", "--only-binary=:all:", "--requirement"]);
        run_quietly("install ruff and mypy", pip.arg(&own).arg("--requirement").arg(&client))
    })?;
    Ok(venv.join("bin"))
}

/// Returns the pinned version of shellcheck, from `PATH` or from conda-forge.
pub(super) fn shellcheck(workspace: &Workspace) -> Result<PathBuf, String> {
    let version = printed("shellcheck", Command::new("shellcheck").arg("--version"));
    if version.is_ok_and(|text| text.split_whitespace().any(|word| word == SHELLCHECK_VERSION)) {
        return Ok(PathBuf::from("shellcheck"));
    }
    let prefix = workspace.target.join("lint/shellcheck");
    install_once(&prefix, SHELLCHECK_VERSION, || {
        let mut micromamba = Command::new("micromamba");
        micromamba
            .args([
                "create",
                "--yes",
                "--override-channels",
                "--channel=conda-forge",
                "--prefix",
            ])
            .arg(&prefix)
            .arg(format!("shellcheck={SHELLCHECK_VERSION}"));
        run_quietly("install shellcheck", &mut micromamba)
            .map_err(|error| format!("{error}\nPut micromamba, or shellcheck {SHELLCHECK_VERSION}, on the PATH."))
    })?;
    Ok(prefix.join("bin/shellcheck"))
}

/// Returns the `node_modules` that contains biome and tsc.
pub(super) fn javascript(workspace: &Workspace) -> Result<PathBuf, String> {
    npm(workspace, Path::new(CLIENT), "tools", &[])
}

/// Returns a `node_modules` with the type declarations of a project's dependencies. Native binaries, such as the
/// servers of the benchmarks' peers, are optional dependencies or come from install scripts, so they are not downloaded.
pub(super) fn declarations(workspace: &Workspace, project: &Path) -> Result<PathBuf, String> {
    npm(workspace, project, "declarations", &["--omit=optional"])
}

fn npm(workspace: &Workspace, project: &Path, what: &str, flags: &[&str]) -> Result<PathBuf, String> {
    let from = workspace.root.join(project);
    let to = workspace.target.join("lint").join(what).join(project).join("npm");
    let (manifest, lock) = (
        read(&from.join("package.json"))?,
        read(&from.join("package-lock.json"))?,
    );
    install_once(&to, &format!("{manifest}{lock}"), || {
        write(&to.join("package.json"), &manifest)?;
        write(&to.join("package-lock.json"), &lock)?;
        let mut npm = Command::new("npm");
        npm.args(["ci", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"]);
        let what = format!("install the {what} of {}", project.display());
        run_quietly(&what, npm.args(flags).current_dir(&to))
    })?;
    Ok(to.join("node_modules"))
}

/// Runs `install` unless `directory` holds a complete installation from the same `inputs`.
fn install_once(directory: &Path, inputs: &str, install: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    let marker = directory.join("installed-from");
    if fs::read_to_string(&marker).is_ok_and(|text| text == inputs) {
        return Ok(());
    }
    remove(directory)?;
    install()?;
    write(&marker, inputs)
}

pub(super) fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Creates the parent directories too.
pub(super) fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::create_dir_all(path.parent().unwrap_or(path))
        .and_then(|()| fs::write(path, text))
        .map_err(|error| format!("{}: {error}", path.display()))
}

pub(super) fn remove(directory: &Path) -> Result<(), String> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(format!("{}: {error}", directory.display())),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_or_outdated_installation_is_repeated() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = &scratch.path().join("tool");
        let fail = || write(&directory.join("partial"), "").and(Err("failed".to_owned()));
        assert!(install_once(directory, "1", fail).is_err());
        install_once(directory, "1", || Ok(())).unwrap();
        assert!(!directory.join("partial").exists());
        install_once(directory, "1", fail).unwrap();
        assert!(install_once(directory, "2", fail).is_err());
    }
}
