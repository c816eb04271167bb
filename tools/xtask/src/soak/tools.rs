//! The outside tools of the soak's parts, checked before any part starts.
//!
//! Servers from conda-forge are installed into the target directory. System packages are only named, since installing
//! them changes the machine. Compilers of the SDKs are left to `tests/languages/run`, and Cargo plugins to xtask.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use self::Tool::{Conda, Debian, Micromamba, Root};
use crate::work::run_quietly;
use crate::workspace::Workspace;

/// Something that a part needs. The fields are a binary and the package that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tool {
    Debian(&'static str, &'static str),
    Conda(&'static str, &'static str),
    Micromamba,
    Root,
}

const CHROMIUM: Tool = Debian("chromium", "chromium");
const CURL: Tool = Debian("curl", "curl");
const GIT: Tool = Debian("git", "git");
const IP: Tool = Debian("ip", "iproute2");
const NODE: Tool = Debian("node", "nodejs");
const NPM: Tool = Debian("npm", "npm");
const POSTGRES: Tool = Debian("initdb", "postgresql");
const PYTHON: Tool = Debian("python3", "python3-venv");
const UNSHARE: Tool = Debian("unshare", "util-linux");
const XZ: Tool = Debian("xz", "xz-utils");

pub(super) const AARCH64: &[Tool] = &[
    IP,
    NODE,
    NPM,
    PYTHON,
    UNSHARE,
    Debian("aarch64-linux-gnu-gcc", "gcc-aarch64-linux-gnu"),
    Debian("cpio", "cpio"),
    Debian("depmod", "kmod"),
    Debian("mkfs.ext4", "e2fsprogs"),
    Debian("qemu-system-aarch64", "qemu-system-arm"),
    Root,
];
pub(super) const AUTOBAHN: &[Tool] = &[Micromamba];
pub(super) const BROWSER: &[Tool] = &[CHROMIUM, NODE, NPM];
pub(super) const FAULTS: &[Tool] = &[
    IP,
    POSTGRES,
    UNSHARE,
    Debian("mount", "mount"),
    Debian("nft", "nftables"),
];
pub(super) const FUZZ: &[Tool] = &[Debian("c++", "g++")];
pub(super) const OPENAPI: &[Tool] = &[NODE, NPM, PYTHON, Debian("java", "default-jre-headless")];
pub(super) const SCRIPTS: &[Tool] = &[CURL, NODE, NPM, PYTHON, Debian("pkill", "procps")];
pub(super) const SEAWEEDFS: &[Tool] = &[Conda("weed", "seaweedfs=4.18")];
pub(super) const UPGRADE: &[Tool] = &[GIT, XZ, POSTGRES, Debian("pgbouncer", "pgbouncer")];
pub(super) const PACKAGE: &[Tool] = &[
    GIT,
    IP,
    NODE,
    NPM,
    PYTHON,
    UNSHARE,
    Debian("dpkg-shlibdeps", "dpkg-dev"),
    Debian("strip", "binutils"),
    Debian("systemd-analyze", "systemd"),
    Root,
];
pub(super) const TESTS: &[Tool] = &[
    CHROMIUM,
    CURL,
    NODE,
    NPM,
    POSTGRES,
    XZ,
    Debian("nginx", "nginx"),
    Debian("openssl", "openssl"),
    Debian("pgbouncer", "pgbouncer"),
    Debian("setpriv", "util-linux"),
    Debian("strace", "strace"),
    Conda("garage", "garage=2.2.0"),
    Root,
];

/// Installs what it can, and returns the `PATH` that has all tools. The error names every tool that is still missing.
pub(super) fn provide(workspace: &Workspace, tools: impl Iterator<Item = Tool>) -> Result<OsString, String> {
    let tools: BTreeSet<Tool> = tools.collect();
    let mut path: Vec<PathBuf> = std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect();
    // Debian has these on root's `PATH` only.
    path.push("/usr/sbin".into());
    for tool in &tools {
        let Conda(binary, package) = *tool else { continue };
        let prefix = workspace.target.join("soak/tools").join(binary);
        path.push(prefix.join("bin"));
        if !is_on(&path, binary) && is_on(&path, "micromamba") {
            let mut micromamba = Command::new("micromamba");
            micromamba.args(["create", "--quiet", "--yes", "--channel=conda-forge", "--prefix"]);
            if let Err(error) = run_quietly(&format!("install {package}"), micromamba.arg(prefix).arg(package)) {
                // The tool is then reported together with the other missing ones.
                println!("{error}");
            }
        }
    }
    let missing = missing(&tools, &path);
    if !missing.is_empty() {
        return Err(format!(
            "the soak has not started, because it needs:\n  {}",
            missing.join("\n  ")
        ));
    }
    std::env::join_paths(path).map_err(|error| format!("PATH: {error}"))
}

fn missing(tools: &BTreeSet<Tool>, path: &[PathBuf]) -> Vec<String> {
    // Debian keeps PostgreSQL's server off the `PATH`, and the tests look for it there.
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let postgres: Vec<PathBuf> = versions.map(|version| version.path().join("bin")).collect();
    let is_missing = |binary| !is_on(path, binary) && !is_on(&postgres, binary);
    let advice = |tool: &Tool| match *tool {
        Debian(binary, package) => is_missing(binary).then(|| format!("`{binary}`: apt install {package}")),
        Conda(binary, package) => {
            is_missing(binary).then(|| format!("`{binary}`: install micromamba, or {package} from conda-forge"))
        }
        Micromamba => is_missing("micromamba").then(|| "`micromamba`: see https://mamba.readthedocs.io".to_owned()),
        Root => (!is_root()).then(|| "root, to change users and to install packages in an overlay".to_owned()),
    };
    tools.iter().filter_map(advice).collect()
}

fn is_on(path: &[PathBuf], binary: &str) -> bool {
    path.iter().any(|directory| directory.join(binary).is_file())
}

fn is_root() -> bool {
    Path::new("/proc/self")
        .metadata()
        .is_ok_and(|metadata| metadata.uid() == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_missing_tool_is_named() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("git"), "").unwrap();
        let tools = BTreeSet::from([GIT, XZ, SEAWEEDFS[0]]);
        assert_eq!(
            missing(&tools, &[directory.path().to_owned()]),
            [
                "`xz`: apt install xz-utils",
                "`weed`: install micromamba, or seaweedfs=4.18 from conda-forge"
            ]
        );
    }
}
