//! Cargo subcommands that xtask needs, installed on first use so that a fresh machine needs no setup.

use std::path::PathBuf;
use std::process::Command;

use crate::work::run_quietly;
use crate::workspace::{Workspace, command, printed};

/// A cargo subcommand.
#[derive(Debug)]
pub(crate) struct Plugin {
    name: &'static str,
    /// The version to install, and the oldest that is accepted from `PATH`.
    version: &'static str,
}

pub(crate) const NEXTEST: Plugin = Plugin {
    name: "nextest",
    version: "0.9.132",
};
pub(crate) const DENY: Plugin = Plugin {
    name: "deny",
    version: "0.19.0",
};
pub(crate) const DEB: Plugin = Plugin {
    name: "deb",
    version: "3.8.0",
};

impl Plugin {
    /// Returns `cargo NAME`. If `PATH` has no suitable version, installs one into the target directory.
    pub(crate) fn command(&self, workspace: &Workspace) -> Result<Command, String> {
        let package = format!("cargo-{}", self.name);
        let root = workspace.target.join("plugins");
        let local = root.join("bin").join(&package);
        let invoke = |binary: &PathBuf| {
            let mut command = command(binary);
            command.current_dir(&workspace.root).arg(self.name);
            command
        };
        for binary in [&PathBuf::from(&package), &local] {
            if printed(&package, invoke(binary).arg("--version")).is_ok_and(|output| self.accepts(&output)) {
                return Ok(invoke(binary));
            }
        }
        // An unoptimized build is several times quicker, and these tools mostly wait for other processes.
        let mut install = workspace.cargo(&["install", "--locked", "--debug", "--version", self.version, &package]);
        install
            .arg("--root")
            .arg(&root)
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .env_remove("CARGO_TARGET_DIR");
        run_quietly(&format!("install {package}"), &mut install)?;
        Ok(invoke(&local))
    }

    /// Whether the output of `--version` names a recent enough version.
    fn accepts(&self, output: &str) -> bool {
        let parse = |word: &str| -> Option<Vec<u32>> { word.split('.').map(|part| part.parse().ok()).collect() };
        output.split_whitespace().find_map(parse) >= parse(self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        let plugin = Plugin {
            name: "a",
            version: "0.9.100",
        };
        assert!(plugin.accepts("cargo-a 0.9.100") && plugin.accepts("cargo-a 0.10.0 (60fa45f63)"));
        assert!(!plugin.accepts("cargo-a 0.9.99") && !plugin.accepts("no version"));
    }
}
