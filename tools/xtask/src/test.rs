//! `cargo xtask test`: builds what the selected tests need, runs them with nextest, and prints one summary line.
//!
//! Timeouts and scheduling are in `.config/nextest.toml`.

mod machine_code;
mod report;
mod run;
mod selection;

use std::process::Command;

use self::report::Report;
use self::run::{Mode, Run};
use self::selection::Build;
pub(crate) use self::selection::{ANCHOR, Selection, TOGETHER};
use crate::work::{Failed, run_for_output, run_quietly};
use crate::workspace::Workspace;
use crate::{guests, host};

const USAGE: &str = "usage: cargo xtask test [-p PACKAGE]... [--test BINARY]... [--jobs N] [--shipped] [NAME]...";

/// The variable that makes the tests' hosts use PostgreSQL.
pub(crate) const STORAGE: &str = "GRANARY_TEST_STORAGE";

/// Which tests run, and how.
#[derive(Debug, Default)]
pub(crate) struct Options {
    pub(crate) selection: Selection,
    /// The number of concurrent tests. By default two more than there are CPUs.
    pub(crate) jobs: Option<usize>,
    /// Whether the tests start the `dist` binary instead of the `dev` one.
    pub(crate) is_shipped: bool,
}

/// Builds and runs the tests that the command line selects.
pub(crate) fn run(args: &[&str]) -> Result<(), String> {
    let (workspace, options) = (&Workspace::find()?, &parse(args)?);
    let mut report = Report::default();
    let mut runs = Vec::new();
    for build in options.selection.builds(workspace)? {
        let mode = if std::env::var_os(STORAGE).is_some() {
            Mode::Postgres
        } else if std::env::var_os("GRANARY_SOAK").is_some() {
            Mode::Soak
        } else if build.is_simulator && !runs.is_empty() {
            // It runs in virtual time, so it can use the CPU while the other tests wait.
            Mode::Background
        } else {
            Mode::Default
        };
        runs.push(prepare(workspace, &build, options, mode)?);
    }
    let background = runs.pop_if(|run| run.mode == Mode::Background);
    std::thread::scope(|scope| {
        let background = background.map(|run| scope.spawn(|| run.finish(workspace)));
        let mut doctests = None;
        if options.selection.is_everything() {
            // Built first, or the doctests could hold cargo's lock at their low priority while this build waits for it.
            runs.iter().try_for_each(|run| run.build(workspace))?;
            doctests = Some(scope.spawn(|| run_doctests(workspace)));
        }
        for run in runs {
            report.add_junit(&run.finish(workspace)?);
        }
        if let Some(doctests) = doctests {
            report.add_doctests(doctests.join().expect("a run does not panic"));
        }
        if let Some(background) = background {
            report.add_junit(&background.join().expect("a run does not panic")?);
        }
        if options.selection.is_everything() {
            print!("{}", report.times());
        }
        report.finish()
    })
}

fn run_doctests(workspace: &Workspace) -> Result<String, Failed> {
    let mut cargo = workspace.cargo(&["test", "--doc", "--locked", "--no-fail-fast"]);
    let mut cargo = run::at_low_priority(workspace, cargo.args(TOGETHER), run::DOCTEST_NICENESS);
    run_for_output("doctests", &mut cargo)
}

/// Builds what the integration tests start: the guests, the host, and the host with injected faults.
pub(crate) fn build_binaries(workspace: &Workspace) -> Result<(), String> {
    guests::build(workspace)?;
    guests::build_component(workspace)?;
    let args = ["build", "--locked", "--package=granary", "--package=granary-sabotaged"];
    run_quietly("host", &mut workspace.cargo(&args))
}

/// Builds what the tests of one build start, and returns their run.
fn prepare(workspace: &Workspace, build: &Build, options: &Options, mode: Mode) -> Result<Run, String> {
    let mut run = Run::new(workspace, build, mode)?;
    if build.starts_hosts {
        provide_binaries(workspace, &mut run.nextest)?;
        if options.is_shipped {
            host::build_shipped(workspace)?;
            run.nextest.env("GRANARY_BIN", workspace.shipped());
        }
    }
    // A background run gets a small share of the CPU. Concurrent tests would divide it while all their timeouts run.
    let jobs = if mode == Mode::Background { 1 } else { options.jobs() };
    run.nextest
        .arg(format!("--test-threads={jobs}"))
        .args(&options.selection.names);
    Ok(run)
}

fn provide_binaries(workspace: &Workspace, nextest: &mut Command) -> Result<(), String> {
    build_binaries(workspace)?;
    nextest
        .env("GRANARY_BIN", workspace.granary())
        .env("GRANARY_SABOTAGED_BIN", workspace.granary().with_file_name("sabotaged"))
        .env("GRANARY_GUESTS", workspace.modules())
        .env("GRANARY_GUESTS_COMPILED", machine_code::folder(workspace)?);
    Ok(())
}

/// Parses the arguments of `cargo xtask test`.
fn parse(args: &[&str]) -> Result<Options, String> {
    let mut options = Options::default();
    let mut args = args.iter().copied();
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value\n{USAGE}"));
        match arg {
            "-p" | "--package" => options.selection.packages.push(value()?.to_owned()),
            "--test" => options.selection.binaries.push(value()?.to_owned()),
            "--jobs" => {
                let jobs = value()?.parse().ok().filter(|jobs| *jobs > 0);
                options.jobs = Some(jobs.ok_or("--jobs needs a number above 0")?);
            }
            "--shipped" => options.is_shipped = true,
            flag if flag.starts_with('-') => return Err(format!("unknown flag `{flag}`\n{USAGE}")),
            name => options.selection.names.push(name.to_owned()),
        }
    }
    Ok(options)
}

impl Options {
    fn jobs(&self) -> usize {
        // Tests spend about half of their time waiting for timeouts and failure detection.
        let cpus = || std::thread::available_parallelism().map_or(1, usize::from);
        self.jobs.unwrap_or_else(|| cpus() + 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_names_come_in_any_order() {
        let options = parse(&["deaths", "--jobs", "3", "--shipped", "log::"]).unwrap();
        assert!(options.is_shipped);
        assert_eq!(options.jobs(), 3);
        assert_eq!(options.selection.names, ["deaths", "log::"]);
        assert!(parse(&[]).unwrap().selection.is_everything());
    }

    #[test]
    fn a_wrong_flag_is_told_what_would_be_right() {
        assert!(parse(&["--nocapture"]).unwrap_err().contains("--jobs N"));
        assert!(parse(&["--jobs", "0"]).unwrap_err().contains("above 0"));
        assert!(parse(&["-p"]).unwrap_err().contains("-p needs a value"));
    }
}
