//! `cargo xtask test`: builds what the selected tests need, runs them with nextest, and prints one summary line.
//!
//! Timeouts and scheduling are in `.config/nextest.toml`.

pub(crate) mod ceilings;
mod costs;
mod machine_code;
mod options;
mod report;
mod run;
mod runner;
mod selection;
mod stubs;
mod tiers;

use std::process::Command;

use self::costs::TierCost;
use self::options::Options;
use self::report::Report;
use self::run::{Mode, Run};
pub(crate) use self::runner::around_test;
use self::selection::Build;
pub(crate) use self::selection::{ANCHOR, TOGETHER, WITH_MUTATIONS};
use self::tiers::Tier;
use crate::work::{Failed, all, run_for_output, run_quietly};
use crate::workspace::{Workspace, printed};
use crate::{counts, cpu_time, guests, host};

/// The variable that makes the tests' hosts use PostgreSQL.
pub(crate) const STORAGE: &str = "GRANARY_TEST_STORAGE";

/// Builds and runs the tests that the command line selects.
pub(crate) fn run(args: &[&str]) -> Result<(), String> {
    let (workspace, options) = (&Workspace::find()?, &Options::parse(args)?);
    let is_everything = options.selection.is_everything();
    let mut report = Report::default();
    let (mut tier_costs, mut checks) = (Vec::new(), Vec::new());
    if options.tiers.is_empty() {
        execute(workspace, options, None, &mut report)?;
    }
    for &tier in &options.tiers {
        execute(workspace, options, Some(tier), &mut report)?;
        checks.push(match tier {
            // CI does not run the quick check.
            Tier::Ci if is_everything => ceilings::check(workspace),
            // The counts need an optimized build of their own.
            Tier::Slow if is_everything => counts::run(false),
            _ => Ok(()),
        });
        tier_costs.push(TierCost::after(&tier_costs, tier, &report.costs)?);
    }

    // CI runs two tiers, and the second must not replace the first one's times.
    let suffix: String = options.tiers.iter().map(|tier| format!("-{}", tier.name())).collect();
    let file = workspace.target.join(format!("test-costs{suffix}.tsv"));
    std::fs::write(&file, report.costs.table()).map_err(|error| format!("{}: {error}", file.display()))?;
    print!("{}", report.costs.summary(if is_everything { 20 } else { 4 }));
    println!("{} has the times of every test", workspace.shorten(&file));
    if is_everything {
        print!("{}", TierCost::table(&tier_costs, cpu_time::of_demo(workspace)));
    }
    if options.tiers == [Tier::Smoke] {
        print!("{}", tiers::LEFT_OUT);
    }
    all([report.finish()].into_iter().chain(checks))
}

/// Runs the tests whose name contains `name`, and prints only their result.
pub(crate) fn run_named(workspace: &Workspace, name: &str) -> Result<(), String> {
    let mut report = Report::default();
    execute(workspace, &Options::parse(&[name])?, None, &mut report)?;
    report.finish()
}

/// Runs the selected tests of one tier, or of any.
fn execute(workspace: &Workspace, options: &Options, tier: Option<Tier>, report: &mut Report) -> Result<(), String> {
    let mut runs = Vec::new();
    for build in options.selection.builds(workspace, tier)? {
        let mode = if std::env::var_os(STORAGE).is_some() {
            Mode::Postgres
        } else if std::env::var_os("GRANARY_SOAK").is_some() {
            Mode::Soak
        } else if build.has_mutations && !runs.is_empty() {
            // It runs in virtual time, so it can use the CPU while the other tests wait.
            Mode::Background
        } else {
            Mode::Default
        };
        runs.push(prepare(workspace, &build, options, tier, mode)?);
    }
    let background = runs.pop_if(|run| run.mode == Mode::Background);
    let has_doctests = tier == Some(Tier::Ci) && options.selection.is_everything();
    if background.is_some() || has_doctests {
        // Built first, or those could hold cargo's lock at their low priority while this build waits for it.
        runs.iter().try_for_each(|run| run.build(workspace))?;
    }
    std::thread::scope(|scope| {
        let background = background.map(|run| scope.spawn(|| run.finish(workspace)));
        let doctests = has_doctests.then(|| scope.spawn(|| run_doctests(workspace)));
        for run in runs {
            report.add_junit(&run.finish(workspace)?);
        }
        if let Some(doctests) = doctests {
            report.add_doctests(doctests.join().expect("a run does not panic"));
        }
        if let Some(background) = background {
            report.add_junit(&background.join().expect("a run does not panic")?);
        }
        Ok(())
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
fn prepare(
    workspace: &Workspace,
    build: &Build,
    options: &Options,
    tier: Option<Tier>,
    mode: Mode,
) -> Result<Run, String> {
    let mut run = Run::new(workspace, build, mode)?;
    // The names select tests but not packages, or cargo would resolve other features and compile again.
    run.nextest.args(&options.selection.names);
    let mut filtersets = Vec::from_iter(tier.map(Tier::filterset));
    filtersets.extend(options.is_virtual.then(|| tiers::VIRTUAL.to_owned()));
    if !filtersets.is_empty() {
        run.nextest.arg(format!("--filterset={}", filtersets.join(" & ")));
    }
    let is_smoke = tier == Some(Tier::Smoke);
    if is_smoke {
        run.nextest.env(stubs::VARIABLE, stubs::write(workspace)?);
    }
    if build.starts_hosts && !options.is_virtual {
        build_binaries(workspace)?;
        run.nextest
            .env("GRANARY_BIN", workspace.granary())
            .env("GRANARY_SABOTAGED_BIN", workspace.granary().with_file_name("sabotaged"))
            .env("GRANARY_GUESTS", workspace.modules())
            .env("GRANARY_GUESTS_COMPILED", machine_code::folder(workspace, !is_smoke)?);
        if options.selection.is_everything() && !is_smoke {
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
