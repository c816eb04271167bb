//! The parts of a soak: what each runs, and the outside tools that it needs.

use std::time::{Duration, Instant};

use super::runner::Session;
use super::tools::{self, Tool};
use super::{Options, previous_release, survey};
use crate::work::run_quietly;
use crate::workspace::Workspace;
use crate::{fuzz, host, test};

/// The languages of `tests/languages/run`.
const LANGUAGES: [&str; 5] = ["typescript", "c", "zig", "go", "assemblyscript"];
/// The only part that a complete soak leaves out: it repeats two suites with another build of the same code.
const SHIPPED: &str = "shipped";

/// Shares of `--minutes`, in percent.
const CHAOS_PERCENT: u32 = 15;
const LIFETIMES_PERCENT: u32 = 10;
const REPLICATION_PERCENT: u32 = 15;
const WHOLE_PERCENT: u32 = 10;
const GRAINS_PERCENT: u32 = 15;
const FUZZ_PERCENT: u32 =
    100 - CHAOS_PERCENT - LIFETIMES_PERCENT - REPLICATION_PERCENT - WHOLE_PERCENT - GRAINS_PERCENT;

/// Seeds per run of the simulator. The time is checked between runs, and whole hosts take far longer to simulate.
const REPLICATION_BATCH: u64 = 250;
const WHOLE_BATCH: u64 = 4;
const GRAINS_BATCH: u64 = 14;

/// Returns an error if it cannot go on. The session records the commands that fail.
type Work = Box<dyn Fn(&mut Session<'_>) -> Result<(), String>>;

/// One row of the soak's table.
pub(super) struct Part {
    pub(super) name: String,
    pub(super) summary: String,
    pub(super) tools: Vec<Tool>,
    /// The command that runs this part again with the same choices.
    pub(super) repeat: String,
    pub(super) work: Work,
}

/// All parts, the quick ones first.
pub(super) fn all(workspace: &Workspace, options: &Options) -> Result<Vec<Part>, String> {
    let mut parts = user_paths();
    parts.push(upgrade());
    parts.extend(suites(options));
    parts.extend(faults(options.seed));
    parts.extend(searches(workspace, options)?);
    let summary = "all packages, installed and used outside the checkout";
    parts.push(Part::xtask("package", summary, tools::PACKAGE, "package --test"));
    let summary = "the cross-built host under emulation, alone and in a mixed cluster";
    parts.push(Part {
        tools: tools::AARCH64.to_vec(),
        ..Part::script("aarch64", summary, "tests/aarch64/run".to_owned())
    });
    let summary = "the `faults` and `cluster` tests against the `dist` binary";
    parts.push(Part::xtask(SHIPPED, summary, tools::TESTS, "test-shipped"));
    Ok(parts)
}

/// Splits the parts into those that `only` selects, and the rest of a complete soak.
pub(super) fn select(parts: Vec<Part>, only: &[String]) -> Result<(Vec<Part>, Vec<Part>), String> {
    if let Some(unknown) = only.iter().find(|name| !parts.iter().any(|part| part.is_named(name))) {
        return Err(format!("the soak has no part `{unknown}`; `--list` prints them"));
    }
    let is_named = |part: &Part| only.iter().any(|name| part.is_named(name));
    let eligible = parts.into_iter().filter(|part| part.name != SHIPPED || is_named(part));
    Ok(eligible.partition(|part| only.is_empty() || is_named(part)))
}

/// What a user does with the SDKs, the manual and the web pages.
fn user_paths() -> Vec<Part> {
    let mut parts = Vec::new();
    for language in LANGUAGES {
        let (name, script) = (format!("sdk-{language}"), format!("tests/languages/run {language}"));
        parts.push(Part::script(&name, "the SDK's templates on a live host", script));
    }
    let summary = "npm packages in tasks, across kills";
    parts.push(Part::script("libraries", summary, "tests/libraries/run".to_owned()));
    let summary = "HTTP handlers with real webhook senders, an OpenID provider and an MCP client";
    parts.push(Part::script("clients", summary, "tests/clients/run".to_owned()));
    let summary = "the y-websocket example in Chromium, across kills and a deploy";
    let mut yjs = Part::script("yjs", summary, "tests/yjs/run".to_owned());
    yjs.tools = tools::BROWSER.to_vec();
    parts.push(yjs);
    let summary = "the Autobahn WebSocket test suite against an echo grain";
    let mut autobahn = Part::script("autobahn", summary, "tests/autobahn/run".to_owned());
    autobahn.tools.extend(tools::AUTOBAHN);
    parts.push(autobahn);
    for language in ["rust", "ts"] {
        let (name, script) = (format!("tutorial-{language}"), format!("tests/tutorial/run {language}"));
        parts.push(Part::script(&name, "the tutorial's commands and their output", script));
    }
    for (name, summary, tools, args) in [
        (
            "openapi",
            "generated clients and schemathesis",
            tools::OPENAPI,
            "openapi",
        ),
        (
            "openapi-planted",
            "a defect planted in the document is found",
            tools::OPENAPI,
            "openapi --planted",
        ),
        ("dashboard", "the dashboard in Chromium", tools::BROWSER, "dashboard"),
        ("browser", "the examples in Chromium", tools::BROWSER, "browser"),
    ] {
        parts.push(Part::xtask(name, summary, tools, args));
    }
    parts
}

fn upgrade() -> Part {
    let summary = "three hosts of 0.5.0, stopped under load and started with the new binary; mixes are refused";
    Part::new("upgrade", summary, tools::UPGRADE, |session| {
        let binary = previous_release::build(session.workspace, previous_release::RELEASE)?;
        let variables = [survey::soak_size(), ("GRANARY_PREVIOUS_BIN", binary)];
        session.xtask(&variables, "test --jobs 1 --test cluster full_stop_upgrade");
        Ok(())
    })
}

/// The test suites, at soak size and on other servers.
fn suites(options: &Options) -> Vec<Part> {
    let seconds = |percent| options.share(percent).as_secs().max(15).to_string();
    let durations = [
        ("GRANARY_CHAOS_SECONDS", seconds(CHAOS_PERCENT)),
        ("GRANARY_LIFETIMES_SECONDS", seconds(LIFETIMES_PERCENT)),
    ];
    let filter = options.test_filter.clone();
    let summary = "all tests with fresh seeds, then each one that has a soak size or a measurement, alone";
    let mut tests = Part::new("tests", summary, tools::TESTS, move |session| {
        survey::run(session, &filter, &durations)
    });
    tests.repeat = format!(
        "cargo xtask soak --minutes {} --tests {}",
        options.minutes, options.test_filter
    );

    let summary = "a cluster restored from SeaweedFS";
    let mut parts = vec![tests];
    parts.push(Part::new("seaweedfs", summary, tools::SEAWEEDFS, |session| {
        let variables = [("GRANARY_SEAWEEDFS", "1".to_owned())];
        session.xtask(&variables, "test --test cluster backups::the_bank_survives");
        Ok(())
    }));
    for (name, storage) in [("postgres-direct", "postgres"), ("postgres-pgbouncer", "pgbouncer")] {
        let summary = format!(
            "the `end_to_end`, `cluster` and `scenarios` tests with {}={storage}",
            test::STORAGE
        );
        parts.push(Part::new(name, &summary, tools::TESTS, move |session| {
            test::build_engine(session.workspace)?;
            let variables = [
                (test::STORAGE, storage.to_owned()),
                ("GRANARY_SCENARIOS", "host".to_owned()),
            ];
            session.xtask(&variables, "test --test end_to_end --test cluster --test scenarios");
            Ok(())
        }));
    }
    parts
}

fn faults(seed: u64) -> Vec<Part> {
    let on_postgres = "--postgres --hosts 3 --busy no";
    let unfenced = format!("{on_postgres} --no-fence --only majority");
    let part = |(name, summary, flags): (&str, &str, &str)| {
        let args = format!("soak --faults {flags} --seed {seed}");
        Part::xtask(name, summary, tools::FAULTS, &args).repeated_with(&format!("--seed {seed}"))
    };
    let parts = [
        ("postgres-faults", "every fault on three hosts", on_postgres),
        (
            "postgres-unfenced",
            "without the fence, a history is illegal",
            &unfenced,
        ),
        ("faults", "every fault, on three or five hosts, busy or not", "--once"),
    ];
    parts.map(part).into()
}

/// Random searches, which end when their share of the time is over.
fn searches(workspace: &Workspace, options: &Options) -> Result<Vec<Part>, String> {
    let (seed, minutes) = (options.seed, options.minutes);
    let mut parts = Vec::new();
    for (name, flags, batch, percent) in [
        ("simulate-replication", "", REPLICATION_BATCH, REPLICATION_PERCENT),
        ("simulate-whole", " --whole", WHOLE_BATCH, WHOLE_PERCENT),
        ("simulate-grains", " --grains", GRAINS_BATCH, GRAINS_PERCENT),
    ] {
        let time = options.share(percent);
        let summary = format!("fresh simulator seeds for {} s", time.as_secs());
        let part = Part::new(name, &summary, &[], move |session| {
            simulate(session, flags, seed, batch, time)
        });
        parts.push(part.repeated_with(&format!("--minutes {minutes} --seed {seed}")));
    }
    let targets = fuzz::targets(workspace)?;
    let seconds = (options.share(FUZZ_PERCENT).as_secs() / targets.len().max(1) as u64).max(1);
    let summary = format!("{} fuzz targets for {seconds} s each", targets.len());
    let fuzz = Part::new("fuzz", &summary, tools::FUZZ, move |session| {
        fuzz::build(session.workspace)?;
        for target in &targets {
            session.xtask(&[], &format!("fuzz {target} --seconds {seconds}"));
        }
        Ok(())
    });
    parts.push(fuzz.repeated_with(&format!("--minutes {minutes}")));
    Ok(parts)
}

fn simulate(session: &mut Session<'_>, flags: &str, first: u64, batch: u64, time: Duration) -> Result<(), String> {
    // Built before the clock starts, or a slow build would leave no time for seeds.
    let mut build = session.workspace.cargo(&["build", "--locked", "--package=granary-sim"]);
    run_quietly("simulator", build.args(test::WITH_MUTATIONS))?;
    let (began, mut next) = (Instant::now(), first);
    while began.elapsed() < time {
        session.xtask(&[], &format!("simulate{flags} --seed {next} --seeds {batch}"));
        next += batch;
    }
    session.note(format!("{} seeds from {first} on", next - first));
    Ok(())
}

impl Part {
    pub(super) fn new(
        name: &str,
        summary: &str,
        tools: &[Tool],
        work: impl Fn(&mut Session<'_>) -> Result<(), String> + 'static,
    ) -> Part {
        Part {
            name: name.to_owned(),
            summary: summary.to_owned(),
            tools: tools.to_vec(),
            repeat: format!("cargo xtask soak --only {name}"),
            work: Box::new(work),
        }
    }

    /// A part that is one xtask command.
    fn xtask(name: &str, summary: &str, tools: &[Tool], args: &str) -> Part {
        let args = args.to_owned();
        Part::new(name, summary, tools, move |session| {
            session.xtask(&[], &args);
            Ok(())
        })
    }

    /// A part that is one script, which tests the host that `GRANARY` names.
    fn script(name: &str, summary: &str, script: String) -> Part {
        Part::new(name, summary, tools::SCRIPTS, move |session| {
            let workspace = session.workspace;
            host::build(workspace)?;
            let paths = [
                ("GRANARY", workspace.granary()),
                ("GRANARY_MODULES", workspace.modules()),
            ];
            session.script(&paths.map(|(name, path)| (name, path.display().to_string())), &script);
            Ok(())
        })
    }

    fn repeated_with(mut self, flags: &str) -> Part {
        self.repeat = format!("{} {flags}", self.repeat);
        self
    }

    /// Whether this is the part `name`, or one of the group `name-*`.
    fn is_named(&self, name: &str) -> bool {
        let rest = self.name.strip_prefix(name);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(args: &[&str]) -> Result<Vec<String>, String> {
        let options = Options::parse(args)?;
        let (selected, _) = select(all(&Workspace::find()?, &options)?, &options.only)?;
        Ok(selected.into_iter().map(|part| part.name).collect())
    }

    #[test]
    fn a_name_selects_a_part_or_a_group() {
        assert_eq!(selected(&["--only", "fuzz,sdk-c"]).unwrap(), ["sdk-c", "fuzz"]);
        assert_eq!(selected(&["--upgrade"]).unwrap(), ["upgrade"]);
        assert_eq!(selected(&["--shipped"]).unwrap(), [SHIPPED]);
        assert!(selected(&["--only", "sd"]).unwrap_err().contains("`sd`"));
    }

    #[test]
    fn a_short_soak_has_the_same_parts() {
        assert_eq!(selected(&["--minutes", "1"]), selected(&["--minutes", "600"]));
    }

    #[test]
    fn every_sdk_with_templates_has_a_part() {
        let sdks = std::fs::read_dir(Workspace::find().unwrap().root.join("guest-sdk")).unwrap();
        let sdks = sdks
            .map(Result::unwrap)
            .filter(|sdk| sdk.path().join("templates").exists());
        let mut expected: Vec<_> = sdks.map(|sdk| format!("sdk-{}", sdk.file_name().display())).collect();
        let mut parts = selected(&["--only", "sdk"]).unwrap();
        expected.sort();
        parts.sort();
        assert_eq!(parts, expected);
    }
}
