//! The suites that need more than Rust and a C compiler, which a plain `cargo xtask test` leaves out.
//!
//! There is no list of their tests. A test asks `granary_tests::tool` for an outside program, and in such a run is told
//! that there is none. It then does what it can without, and prints `left out: PROGRAM`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use crate::workspace::Workspace;

/// Set for a run without outside programs. Its value is the directory of [`stubs`].
pub(super) const RUST_ONLY: &str = "GRANARY_TEST_RUST_ONLY";

/// Each suite, with the programs that its tests run.
const SUITES: [(&str, &[&str]); 6] = [
    ("TypeScript", &["node", "npm", "npx"]),
    ("the clients for Python and TypeScript", &["python3"]),
    ("browsers", &["chromium"]),
    ("PostgreSQL", &["initdb", "psql", "pgbouncer"]),
    ("S3", &["garage"]),
    ("system tools", &["curl", "nginx", "openssl", "setpriv", "strace", "xz"]),
];

const STUB: &str = "#!/bin/sh\n\
    echo \"this run has only Rust and a C compiler: ask granary_tests::tool::is_there before running ${0##*/}\" >&2\n\
    exit 127\n";

/// The tests that a run has left out, wholly or in part, each with the program that it asked for.
#[derive(Debug, Default)]
pub(super) struct LeftOut(pub(super) BTreeMap<String, String>);

impl LeftOut {
    /// Names the suites and the commands that run them.
    pub(super) fn summary(&self) -> String {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for program in self.0.values() {
            let suite = SUITES.iter().find(|(_, programs)| programs.contains(&program.as_str()));
            let suite = suite.map_or(program.clone(), |(name, all)| format!("{name} ({})", all.join(", ")));
            *counts.entry(suite).or_default() += 1;
        }
        let mut text = "left out, because they need more than Rust and a C compiler:\n".to_owned();
        for (suite, count) in counts {
            let _ = writeln!(text, "{count:6}  {suite}");
        }
        text + "`cargo xtask test --left-out` runs these tests. `.ci/run` installs their tools and runs every suite.\n"
    }

    /// Records the tests for `--left-out`.
    pub(super) fn save(&self, workspace: &Workspace) -> Result<(), String> {
        let lines: String = self.0.keys().map(|test| format!("{test}\n")).collect();
        fs::write(list(workspace), lines).map_err(|error| format!("{}: {error}", list(workspace).display()))
    }

    /// Deletes the record, so that a run that does not end leaves no outdated one.
    pub(super) fn forget(workspace: &Workspace) -> Result<(), String> {
        match fs::remove_file(list(workspace)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(format!("{}: {error}", list(workspace).display()))
            }
            _ => Ok(()),
        }
    }

    /// The names that the last plain run has recorded.
    pub(super) fn recorded(workspace: &Workspace) -> Result<Vec<String>, String> {
        let text = fs::read_to_string(list(workspace)).unwrap_or_default();
        if text.is_empty() {
            return Err("no run has left out any test: run `cargo xtask test` first, or use --all".to_owned());
        }
        Ok(text.lines().map(str::to_owned).collect())
    }
}

fn list(workspace: &Workspace) -> PathBuf {
    workspace.target.join("tests-left-out.txt")
}

/// Writes a directory of scripts that hide the outside programs. A test that runs one without asking thus fails on every
/// machine, and not only on a newcomer's.
pub(super) fn stubs(workspace: &Workspace) -> Result<PathBuf, String> {
    let directory = workspace.target.join("test-stubs");
    let write = |program: &&str| {
        let file = directory.join(program);
        fs::write(&file, STUB)?;
        fs::set_permissions(file, fs::Permissions::from_mode(0o755))
    };
    let mut programs = SUITES.iter().flat_map(|(_, programs)| *programs);
    let written = fs::create_dir_all(&directory).and_then(|()| programs.try_for_each(write));
    written.map_err(|error| format!("{}: {error}", directory.display()))?;
    Ok(directory)
}

/// A test's `PATH`, if it must begin with the stubs.
pub(super) fn path() -> Option<(&'static str, OsString)> {
    let mut path = std::env::var_os(RUST_ONLY)?;
    path.push(":");
    path.push(std::env::var_os("PATH")?);
    Some(("PATH", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_counts_by_suite_and_names_the_command() {
        let tests = [("a", "node"), ("b", "npm"), ("c", "initdb"), ("d", "java")];
        let summary = LeftOut(tests.map(|(test, program)| (test.into(), program.into())).into()).summary();
        let lines: Vec<&str> = summary.lines().map(str::trim).collect();
        assert_eq!(
            lines[1..4],
            [
                "1  PostgreSQL (initdb, psql, pgbouncer)",
                "2  TypeScript (node, npm, npx)",
                "1  java"
            ]
        );
        assert!(lines[4].starts_with("`cargo xtask test --left-out`"));
    }
}
