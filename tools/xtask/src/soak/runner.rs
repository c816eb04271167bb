//! Runs a part's commands as child processes, logs their output, and records what failed or was skipped.
//!
//! Test runners and scripts report a skip with a line that starts with `skipped: `, and still exit with 0.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::outcome::Outcome;
use super::parts::Part;
use crate::workspace::{Workspace, command};

/// How often a child's new output is copied to the terminal.
const POLL: Duration = Duration::from_millis(100);

/// An environment variable and its value.
pub(super) type Variable = (&'static str, String);

/// What all parts share.
pub(super) struct Runner<'a> {
    workspace: &'a Workspace,
    xtask: PathBuf,
    /// The children's `PATH`.
    path: OsString,
    logs: PathBuf,
    /// Shows the commands' output as it comes.
    show: fn(&str),
}

/// One part in progress.
pub(super) struct Session<'a> {
    pub(super) workspace: &'a Workspace,
    runner: &'a Runner<'a>,
    outcome: Outcome,
}

impl<'a> Runner<'a> {
    pub(super) fn new(workspace: &'a Workspace, path: OsString) -> Result<Runner<'a>, String> {
        let logs = workspace.target.join("soak");
        fs::create_dir_all(&logs).map_err(|error| format!("{}: {error}", logs.display()))?;
        Ok(Runner {
            workspace,
            xtask: std::env::current_exe().map_err(|error| format!("cannot find xtask's binary: {error}"))?,
            path,
            logs,
            show: |text| print!("{text}"),
        })
    }

    pub(super) fn run(&self, part: &Part) -> Outcome {
        println!("\n=== {}: {}", part.name, part.summary);
        let (began, log) = (Instant::now(), self.logs.join(format!("{}.log", part.name)));
        let mut session = Session {
            workspace: self.workspace,
            runner: self,
            outcome: Outcome {
                name: part.name.clone(),
                repeat: part.repeat.trim_end().to_owned(),
                log: log.clone(),
                ..Outcome::default()
            },
        };
        let emptied = fs::write(&log, "").map_err(|error| format!("{}: {error}", log.display()));
        if let Err(error) = emptied.and_then(|()| (part.work)(&mut session)) {
            println!("{error}");
            session.outcome.failures.push(error);
        }
        session.outcome.duration = began.elapsed();
        session.outcome
    }
}

impl Session<'_> {
    /// Runs `cargo xtask ARGS`. A failure is recorded, and the part goes on.
    pub(super) fn xtask(&mut self, variables: &[Variable], args: &str) {
        let mut xtask = command(&self.runner.xtask);
        xtask.args(args.split_whitespace());
        self.run(xtask, variables, &format!("cargo xtask {args}"));
    }

    /// Like [`Session::xtask`], for a script's path below the root and its arguments.
    pub(super) fn script(&mut self, variables: &[Variable], line: &str) {
        let mut words = line.split_whitespace();
        let mut script = command(self.workspace.root.join(words.next().unwrap_or_default()));
        script.args(words);
        self.run(script, variables, line);
    }

    /// Adds a line about what the part covered to the final report.
    pub(super) fn note(&mut self, note: String) {
        self.outcome.notes.push(note);
    }

    fn run(&mut self, mut child: Command, variables: &[Variable], line: &str) {
        let assignments: String = variables
            .iter()
            .map(|(name, value)| format!("{name}={value} "))
            .collect();
        let line = format!("{assignments}{}", line.trim_end());
        println!("$ {line}");
        child.current_dir(&self.workspace.root).envs(variables.iter().cloned());
        match run_logged(
            child.env("PATH", &self.runner.path),
            &self.outcome.log,
            self.runner.show,
        ) {
            Ok((status, output)) => {
                let skips = output.lines().filter(|line| line.starts_with("skipped: "));
                self.outcome.skips.extend(skips.map(str::to_owned));
                if !status.success() {
                    self.outcome.failures.push(format!("{line}  # {status}"));
                }
            }
            Err(error) => self.outcome.failures.push(format!("{line}  # cannot run: {error}")),
        }
    }
}

/// Appends a command's output to `log`, shows it as it comes, and returns it.
///
/// A file is used instead of a pipe, whose end would never come if the command left a host running.
fn run_logged(command: &mut Command, log: &Path, show: fn(&str)) -> io::Result<(ExitStatus, String)> {
    let (writer, mut reader) = (File::options().append(true).open(log)?, File::open(log)?);
    reader.seek(io::SeekFrom::End(0))?;
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    let (mut child, mut output) = (command.spawn()?, Vec::new());
    loop {
        // Checked before reading, so that the last read sees all of the output.
        let (status, shown) = (child.try_wait()?, output.len());
        reader.read_to_end(&mut output)?;
        show(&String::from_utf8_lossy(&output[shown..]));
        io::stdout().flush()?;
        match status {
            Some(status) => return Ok((status, String::from_utf8_lossy(&output).into_owned())),
            None => std::thread::sleep(POLL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::outcome::verdict;
    use super::*;

    fn outcome(script: &'static str) -> Outcome {
        let target = tempfile::tempdir().unwrap();
        let workspace = Workspace {
            root: target.path().to_owned(),
            target: target.path().to_owned(),
            packages: Vec::new(),
        };
        let part = Part::new("a", "", &[], move |session| {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", script]);
            session.run(shell, &[("A", "1".to_owned())], "script");
            Ok(())
        });
        let mut runner = Runner::new(&workspace, OsString::new()).unwrap();
        // A line `skipped:` in this test's own output would count as a skipped test.
        runner.show = |_| {};
        runner.run(&part)
    }

    #[test]
    fn a_failure_or_a_skip_fails_the_soak() {
        assert_eq!(verdict(&[outcome("echo 1 passed, 0 skipped; test $A = 1")]), Ok(()));

        let failed = outcome("exit 3");
        assert_eq!(failed.failures, ["A=1 script  # exit status: 3"]);
        assert!(verdict(&[failed]).is_err());

        let skipped = outcome("echo 'skipped: x wants y' >&2");
        assert!(skipped.failures.is_empty() && skipped.skips.contains("skipped: x wants y"));
        assert!(verdict(&[skipped]).is_err());
    }
}
