//! `cargo xtask test`: builds what the selected tests need, runs them with nextest, and prints one summary line.
//!
//! Timeouts and scheduling are in `.config/nextest.toml`.

mod costs;
mod machine_code;
mod report;
mod run;
mod runner;
mod selection;
mod suites;

use std::process::Command;

use self::report::Report;
use self::run::{Mode, Run};
pub(crate) use self::runner::around_test;
use self::selection::Build;
pub(crate) use self::selection::{ANCHOR, Selection, TOGETHER};
use self::suites::LeftOut;
use crate::work::{Failed, run_for_output, run_quietly};
use crate::workspace::{Workspace, printed};
use crate::{guests, host};

const USAGE: &str = "usage: cargo xtask test [--all | --left-out | --virtual] [-p PACKAGE]... [--test BINARY]... [--jobs N] \
                     [--shipped] [NAME]...";

/// The variable that makes the tests' hosts use PostgreSQL.
pub(crate) const STORAGE: &str = "GRANARY_TEST_STORAGE";

/// Which tests run, and how.
#[derive(Debug, Default)]
pub(crate) struct Options {
    pub(crate) selection: Selection,
    suites: Suites,
    /// The number of concurrent tests. By default two more than there are CPUs.
    pub(crate) jobs: Option<usize>,
    /// Whether the tests start the `dist` binary instead of the `dev` one.
    pub(crate) is_shipped: bool,
}

/// Which kinds of test a run has, by what they need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Suites {
    /// All that need no outside program: the default without a filter.
    #[default]
    RustOnly,
    /// Only those that the last `RustOnly` run has left out.
    LeftOut,
    /// Only the scenarios in virtual time, for which no host or module is built.
    Virtual,
    All,
}

/// Builds and runs the tests that the command line selects.
pub(crate) fn run(args: &[&str]) -> Result<(), String> {
    let (workspace, options) = (&Workspace::find()?, &parse(args)?);
    if options.suites == Suites::RustOnly {
        LeftOut::forget(workspace)?;
    }
    let report = execute(workspace, options)?;
    // CI runs both, and the second must not replace the first one's times.
    let is_left_out = options.suites == Suites::LeftOut;
    let file = (workspace.target).join(if is_left_out {
        "test-costs-left-out.tsv"
    } else {
        "test-costs.tsv"
    });
    std::fs::write(&file, report.costs.table()).map_err(|error| format!("{}: {error}", file.display()))?;
    print!(
        "{}",
        report
            .costs
            .summary(if options.selection.is_everything() { 20 } else { 4 })
    );
    println!("{} has the times of every test", workspace.shorten(&file));
    let result = report.finish();
    if options.suites == Suites::RustOnly {
        report.left_out.save(workspace)?;
        print!("{}", report.left_out.summary());
    }
    result
}

/// Runs the tests whose name contains `name`, and prints only their result.
pub(crate) fn run_named(workspace: &Workspace, name: &str) -> Result<(), String> {
    execute(workspace, &parse(&[name])?)?.finish()
}

fn execute(workspace: &Workspace, options: &Options) -> Result<Report, String> {
    let mut builds = options.selection.builds(workspace)?;
    // The names select tests but not packages, or cargo would resolve other features and compile again.
    let mut names = options.selection.names.clone();
    if options.suites == Suites::LeftOut {
        names = LeftOut::recorded(workspace)?;
        builds.retain(|build| build.starts_hosts);
    }
    let mut runs = Vec::new();
    for build in builds {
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
        let mut run = prepare(workspace, &build, options, mode)?;
        run.nextest.args(&names);
        runs.push(run);
    }
    let background = runs.pop_if(|run| run.mode == Mode::Background);
    std::thread::scope(|scope| {
        let mut report = Report::default();
        let background = background.map(|run| scope.spawn(|| run.finish(workspace)));
        let mut doctests = None;
        if options.selection.is_everything() && options.suites != Suites::LeftOut {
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
        Ok(report)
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
    if options.suites == Suites::Virtual {
        run.nextest.arg("--filterset=test(::local::)");
    } else if build.starts_hosts {
        provide_binaries(workspace, &mut run.nextest)?;
        if options.suites == Suites::RustOnly {
            run.nextest.env(suites::RUST_ONLY, suites::stubs(workspace)?);
        } else if options.selection.is_everything() {
            build_engine(workspace)?;
        }
        if options.is_shipped {
            host::build_shipped(workspace)?;
            run.nextest.env("GRANARY_BIN", workspace.shipped());
        }
    }
    // A background run gets a small share of the CPU. Concurrent tests would divide it while all their timeouts run.
    let jobs = if mode == Mode::Background { 1 } else { options.jobs() };
    run.nextest.arg(format!("--test-threads={jobs}"));
    Ok(run)
}

/// Builds the TypeScript SDK's engine, whose first build would take most of a test's time limit.
pub(crate) fn build_engine(workspace: &Workspace) -> Result<(), String> {
    // Without Node.js, its tests report themselves as skipped.
    if printed("node", Command::new("node").arg("--version")).is_err() {
        return Ok(());
    }
    let script = workspace.root.join("guest-sdk/typescript/engine/build.mjs");
    run_quietly("the JavaScript engine", Command::new("node").arg(script))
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
            "--all" => options.suites = Suites::All,
            "--left-out" => options.suites = Suites::LeftOut,
            "--virtual" => {
                options.suites = Suites::Virtual;
                options.selection.binaries.push("scenarios".to_owned());
            }
            "--shipped" => options.is_shipped = true,
            flag if flag.starts_with('-') => return Err(format!("unknown flag `{flag}`\n{USAGE}")),
            name => options.selection.names.push(name.to_owned()),
        }
    }
    if options.suites == Suites::LeftOut && !options.selection.is_everything() {
        return Err(format!("--left-out takes no filter\n{USAGE}"));
    }
    if options.suites == Suites::RustOnly && (!options.selection.is_everything() || std::env::var_os(STORAGE).is_some())
    {
        options.suites = Suites::All;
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
    fn a_filter_may_select_tests_of_any_suite() {
        assert_eq!(parse(&["typescript::"]).unwrap().suites, Suites::All);
        assert!(
            parse(&["--left-out", "typescript::"])
                .unwrap_err()
                .contains("no filter")
        );
    }

    #[test]
    fn virtual_time_selects_the_scenarios() {
        let options = parse(&["--virtual", "rows::"]).unwrap();
        assert_eq!(options.suites, Suites::Virtual);
        assert_eq!(options.selection.binaries, ["scenarios"]);
    }

    #[test]
    fn a_wrong_flag_is_told_what_would_be_right() {
        assert!(parse(&["--nocapture"]).unwrap_err().contains("--jobs N"));
        assert!(parse(&["--jobs", "0"]).unwrap_err().contains("above 0"));
        assert!(parse(&["-p"]).unwrap_err().contains("-p needs a value"));
    }
}
