//! One nextest run, in the foreground or at a low priority beside another.

use std::fs;
use std::path::Path;
use std::process::{Command, ExitStatus};

use super::runner;
use super::selection::Build;
use crate::plugin;
use crate::work::run_quietly;
use crate::workspace::{Workspace, command};

/// The simulator's threads must together weigh less than one host, yet get enough CPU time to meet their timeout.
const SIMULATOR_NICENESS: u8 = 10;
/// Doctests have no timeout.
pub(super) const DOCTEST_NICENESS: u8 = 15;
/// nextest's exit code for "the run finished and some tests failed".
const TESTS_FAILED: i32 = 100;

/// How to run a build's tests. Each has a profile in `.config/nextest.toml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Default,
    Soak,
    Postgres,
    Background,
}

/// A run that has not started yet.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) mode: Mode,
    pub(super) nextest: Command,
    /// The cargo flags that select its packages and targets.
    selected: Vec<String>,
}

impl Mode {
    fn profile(self) -> &'static str {
        match self {
            Mode::Default => "default",
            Mode::Soak => "soak",
            Mode::Postgres => "postgres",
            Mode::Background => "background",
        }
    }
}

impl Run {
    pub(super) fn new(workspace: &Workspace, build: &Build, mode: Mode) -> Result<Run, String> {
        let mut nextest = plugin::NEXTEST.command(workspace)?;
        if mode == Mode::Background {
            nextest = at_low_priority(workspace, &nextest, SIMULATOR_NICENESS);
        }
        nextest
            .args(["run", "--locked", "--no-tests=pass", "--profile", mode.profile()])
            .arg(runner::flag()?)
            .args(&build.args);
        let selected = build.args.clone();
        Ok(Run {
            mode,
            nextest,
            selected,
        })
    }

    /// Only builds the tests.
    pub(super) fn build(&self, workspace: &Workspace) -> Result<(), String> {
        let mut cargo = workspace.cargo(&["test", "--no-run", "--locked"]);
        run_quietly("test binaries", cargo.args(&self.selected))
    }

    /// Builds and runs the tests, and returns the JUnit report. A background run prints its output at its end.
    pub(super) fn finish(mut self, workspace: &Workspace) -> Result<String, String> {
        let profile = self.mode.profile();
        let scratch = std::env::temp_dir().join(format!("granary-tests-{}", self.scratch_name()));
        fs::create_dir_all(&scratch).map_err(|error| format!("{}: {error}", scratch.display()))?;
        self.nextest.env("TMPDIR", &scratch);
        let status = match self.mode {
            Mode::Background => self.nextest.output().map(|output| {
                eprint!("{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
                output.status
            }),
            Mode::Default | Mode::Soak | Mode::Postgres => self.nextest.status(),
        };
        let status = status.map_err(|error| format!("cannot start nextest: {error}"))?;
        clean_up(&scratch, status);
        if !matches!(status.code(), Some(0 | TESTS_FAILED)) {
            return Err(format!("nextest failed ({status})"));
        }
        // nextest writes below the workspace root, wherever the target directory is.
        let junit = workspace.root.join(format!("target/nextest/{profile}/junit.xml"));
        fs::read_to_string(&junit).map_err(|error| format!("{}: {error}", junit.display()))
    }

    /// Short in the foreground, where it is part of the paths of Unix sockets.
    fn scratch_name(&self) -> String {
        let suffix = if self.mode == Mode::Background {
            "-background"
        } else {
            ""
        };
        format!("{}{suffix}", std::process::id())
    }
}

/// The same program and arguments, with this niceness.
pub(super) fn at_low_priority(workspace: &Workspace, normal: &Command, niceness: u8) -> Command {
    let mut nice = command("nice");
    nice.current_dir(&workspace.root).args(["-n", &niceness.to_string()]);
    nice.arg(normal.get_program()).args(normal.get_args());
    nice
}

fn clean_up(scratch: &Path, status: ExitStatus) {
    if status.success() {
        let _ = fs::remove_dir_all(scratch);
    } else if fs::remove_dir(scratch).is_err() {
        // A test that timed out could not print the logs of its hosts.
        let renamed = scratch.with_extension("failed");
        let kept = if fs::rename(scratch, &renamed).is_ok() {
            &renamed
        } else {
            scratch
        };
        println!("host logs and other files of killed tests are in {}", kept.display());
    }
}
