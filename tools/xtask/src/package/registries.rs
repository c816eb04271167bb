//! The packages for crates.io, PyPI and npm. Nothing here publishes them.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::arch::{self, Arch};
use super::tree::Tree;
use super::{Platform, Release, VERSION};
use crate::work::run_quietly;
use crate::workspace::printed;

/// In the order in which they have to be published.
const CRATES: [&str; 8] = [
    "granary-core",
    "granary-schema",
    "granary-grain",
    "granary-local",
    "granary-sdk-macros",
    "granary-sdk",
    "granary-testkit",
    "granary-client",
];
const CLI: &str = "granary-cli";

/// Makes the packages of the SDK and the clients.
pub(super) fn portable(release: &Release) -> Result<Vec<PathBuf>, String> {
    let mut packages = crates(release)?;
    packages.extend([wheel(release)?, npm_client(release)?]);
    Ok(packages)
}

fn crates(release: &Release) -> Result<Vec<PathBuf>, String> {
    // `--test` builds projects against them, which is more than cargo would verify.
    let mut cargo = release
        .workspace
        .cargo(&["package", "--locked", "--allow-dirty", "--no-verify"]);
    cargo.args(CRATES.map(|name| format!("--package={name}")));
    run_quietly("cargo package", cargo.arg("--target-dir").arg(&release.folder))?;
    let mut out = Tree::open(release.out.clone());
    let copy = |name| {
        let file = format!("{name}-{VERSION}.crate");
        out.copy(&file, 0o644, &release.folder.join("package").join(&file))?;
        Ok(release.out.join(file))
    };
    CRATES.into_iter().map(copy).collect()
}

fn wheel(release: &Release) -> Result<PathBuf, String> {
    let sources = stage(release, "tools/client-python")?;
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "wheel", "--no-deps", "--wheel-dir"])
        .arg(&release.out);
    run_quietly("pip wheel", pip.arg(sources).env("SOURCE_DATE_EPOCH", &release.seconds))?;
    Ok(release.out.join(format!("granary_client-{VERSION}-py3-none-any.whl")))
}

fn npm_client(release: &Release) -> Result<PathBuf, String> {
    let sources = stage(release, "tools/client")?;
    let mut npm = Command::new("npm");
    npm.args(["ci", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"]);
    run_quietly("the client's compiler", npm.current_dir(&sources))?;
    pack(release, &sources)
}

/// The package that provides the command from a registry.
pub(super) fn npm_launcher(release: &Release) -> Result<PathBuf, String> {
    let (directory, mut tree) = npm_package(release, launcher_manifest())?;
    tree.copy("granary", 0o755, &release.packaging("npm/granary"))?;
    pack(release, &directory)
}

/// The binary and its JavaScript engine: for the launcher, and for installing from one file.
pub(super) fn npm_binaries(platform: &Platform<'_>) -> Result<Vec<PathBuf>, String> {
    let Platform { release, arch, .. } = platform;
    let make = |manifest| {
        let (directory, mut tree) = npm_package(release, manifest)?;
        tree.copy("granary", 0o755, &platform.binary())?;
        tree.copy_all("engine", &release.folder.join("engine"))?;
        tree.write("THIRD-PARTY", 0o644, &platform.notices)?;
        pack(release, &directory)
    };
    [dependency_manifest(*arch), standalone_manifest(*arch)]
        .into_iter()
        .map(make)
        .collect()
}

/// npm installs only that optional dependency whose `os` and `cpu` fit the machine.
fn launcher_manifest() -> Value {
    let binaries = arch::ALL.map(|arch| (dependency_name(arch), json!(VERSION)));
    json!({
        "name": CLI,
        "bin": {"granary": "granary"},
        "optionalDependencies": Value::from_iter(binaries),
        "engines": {"node": ">=26"},
    })
}

/// It has no `bin`. When npm 10 skips an optional dependency, it deletes the links to that package's commands, and with
/// them the launcher's link of the same name.
fn dependency_manifest(arch: Arch) -> Value {
    json!({"name": dependency_name(arch), "os": ["linux"], "cpu": [arch.npm], "libc": ["glibc"]})
}

fn dependency_name(arch: Arch) -> String {
    format!("{CLI}-binary-linux-{}", arch.npm)
}

fn standalone_manifest(arch: Arch) -> Value {
    let mut manifest = dependency_manifest(arch);
    manifest["name"] = json!(format!("{CLI}-linux-{}", arch.npm));
    manifest["bin"] = json!({"granary": "granary"});
    manifest
}

/// Begins one of the packages of the command `granary`.
fn npm_package(release: &Release, mut manifest: Value) -> Result<(PathBuf, Tree), String> {
    let directory = release.folder.join(manifest["name"].as_str().unwrap_or_default());
    manifest["version"] = json!(VERSION);
    manifest["description"] = json!("The Granary host and command line");
    manifest["license"] = json!("Apache-2.0");
    let mut tree = Tree::create(directory.clone())?;
    tree.write("package.json", 0o644, format!("{manifest:#}\n"))?;
    tree.copy("README.md", 0o644, &release.packaging("npm/README.md"))?;
    tree.copy("LICENSE", 0o644, &release.workspace.root.join("LICENSE"))?;
    Ok((directory, tree))
}

/// Copies a directory without what git ignores, and adds the licence.
fn stage(release: &Release, path: &str) -> Result<PathBuf, String> {
    let (from, to) = (release.workspace.root.join(path), release.folder.join(path));
    let mut git = Command::new("git");
    git.current_dir(&from)
        .args(["ls-files", "--cached", "--others", "--exclude-standard"]);
    let mut tree = Tree::create(to.clone())?;
    for file in printed("git ls-files", &mut git)?.lines() {
        tree.copy(file, 0o644, &from.join(file))?;
    }
    tree.copy("LICENSE", 0o644, &release.workspace.root.join("LICENSE"))?;
    Ok(to)
}

fn pack(release: &Release, directory: &Path) -> Result<PathBuf, String> {
    let mut npm = Command::new("npm");
    npm.args(["pack", "--loglevel=warn", "--pack-destination"])
        .arg(&release.out);
    let said = printed("npm pack", npm.current_dir(directory))?;
    Ok(release
        .out
        .join(said.lines().last().ok_or("npm pack has named no file")?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace::Workspace;

    #[test]
    fn each_crate_is_published_after_its_dependencies() {
        let workspace = Workspace::find().unwrap();
        for (position, name) in CRATES.iter().enumerate() {
            let package = workspace.packages.iter().find(|package| package.name == *name).unwrap();
            for dependency in package.dependencies.iter().filter(|name| name.starts_with("granary-")) {
                assert!(
                    CRATES[..position].contains(&dependency.as_str()),
                    "{name} needs {dependency}"
                );
            }
        }
    }

    #[test]
    fn no_dependency_of_the_launcher_has_a_command() {
        let launcher = launcher_manifest();
        let dependencies = launcher["optionalDependencies"].as_object().unwrap();
        let all = arch::ALL
            .into_iter()
            .flat_map(|arch| [dependency_manifest(arch), standalone_manifest(arch)]);
        for manifest in all {
            let is_dependency = dependencies.contains_key(manifest["name"].as_str().unwrap());
            assert_eq!(manifest["bin"].is_null(), is_dependency, "{manifest}");
        }
    }
}
