//! `cargo xtask soak [--minutes N]`: the long proofs and the measurements, which are no part of the ordinary tests.
//!
//! Parts share the time: the fault suite, chaos over five hosts, counters deleted while hosts are killed, the
//! simulator's seeds in slices, every fuzz target. The rest is for tests whose sizes and assertions on time and memory
//! need a machine that is left alone.
//!
//! Seeds are drawn, and each finding comes with the command that repeats it. A part that finds something doesn't stop
//! the others.
//!
//! With `--shipped` it runs instead the tests of durability, hostility and clusters against the binary that users get.
//! With `--upgrade` it runs only the rolling upgrade from the previous release, with `--faults` only the fault
//! suite, and with `--postgres` only the tests and faults on PostgreSQL.

mod fault_suite;
mod previous_release;

use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::work::in_words;
use crate::work::run_quietly;
use crate::workspace::Workspace;
use crate::{browser, fuzz, host, simulate, test};

const DEFAULT_MINUTES: u64 = 30;
/// Shares of the time, in percent; the measured tests get the rest.
const FAULTS_PERCENT: u32 = 20;
const CHAOS_PERCENT: u32 = 10;
const LIFETIMES_PERCENT: u32 = 5;
const SEEDS_PERCENT: u32 = 15;
const WHOLE_PERCENT: u32 = 5;
const FUZZ_PERCENT: u32 = 20;
/// Seeds of one slice: some ten seconds of two cores, and so the unit in which the time is kept.
const SLICE: u64 = 250;
/// Seeds of one slice of clusters of whole machines, of which each takes far longer.
const WHOLE_SLICE: u64 = 4;
/// Tests that are larger here, or that measure; the ones that say most first.
const MEASURED: [&str; 16] = [
    "--test faults upgrades::thousands_of_grains",
    "--test faults crash::nothing_acknowledged_is_lost",
    "-p storage tests::growth",
    "--test faults hostile_callers::flood",
    "--test faults hostile_callers::pressure::sixty_four",
    "--test faults memory::guests_with_more",
    "--test faults memory::thousands_of_small",
    "--test faults histories::",
    "--test end_to_end time_travel::random_commits",
    "--test end_to_end messages::one_turn_reaches_many",
    "--test cluster circles",
    "--test cluster deaths::hosts_are_killed",
    "--test cluster stopping::each_host_stops",
    "--test faults hostile_guests::",
    "--test end_to_end own_crate::each_template",
    "--test end_to_end own_crate::rejected_arguments",
];

/// Tests whose outcome may depend on how the binary was optimised.
const SHIPPED: [&str; 4] = ["--test", "faults", "--test", "cluster"];

/// The rolling upgrade of three hosts under keyed load, and the variable that names the binary that they start on.
const UPGRADE: &str = "--test cluster compatibility::rolling_upgrade";
const PREVIOUS_BIN: &str = "GRANARY_PREVIOUS_BIN";

/// Tests of the archive. The first runs on SeaweedFS here, and the second lasts five minutes.
const LOST_DISKS: &str = "--test cluster backups::the_bank_survives";
const BUCKET_OUTAGE: &str = "--test cluster backups::an_outage";

/// Runs all parts, and fails when any found something.
pub(crate) fn run(args: &[&str]) -> Result<(), String> {
    if let ["--faults", rest @ ..] = args {
        let workspace = Workspace::find()?;
        fault_suite::build(&workspace)?;
        return fault_suite::run(&workspace, rest);
    }
    if args == ["--postgres"] {
        let (workspace, mut soak) = (Workspace::find()?, Soak::default());
        fault_suite::build(&workspace)?;
        soak.postgres(&workspace);
        return soak.finish();
    }
    if args == ["--shipped"] {
        return shipped(&Workspace::find()?);
    }
    if args == ["--upgrade"] {
        let workspace = Workspace::find()?;
        let previous = previous_release::build(&workspace)?;
        return run_tests(&workspace, UPGRADE, &[(PREVIOUS_BIN, &previous)]);
    }
    let time = Duration::from_secs(60 * minutes(args)?);
    let workspace = Workspace::find()?;
    // The time is for the parts, not for builds: a changed tree's fuzzer takes minutes.
    fuzz::build(&workspace)?;
    test::build_binaries(&workspace)?;
    fault_suite::build(&workspace)?;
    let previous = previous_release::build(&workspace)?;
    let mut soak = Soak::default();
    // Before the clock starts, because its size is fixed.
    soak.postgres(&workspace);
    let began = Instant::now();
    soak.test(&workspace, UPGRADE, &[(PREVIOUS_BIN, &previous)]);
    soak.covered.push(format!("rolling upgrade from {previous}"));
    soak.test(&workspace, LOST_DISKS, &[("GRANARY_SEAWEEDFS", "1")]);
    soak.test(&workspace, BUCKET_OUTAGE, &[]);
    soak.covered
        .push("a restore from SeaweedFS, and a bucket outage of five minutes".to_owned());
    soak.browser();
    soak.typescript(&workspace);
    soak.faults(&workspace, time * FAULTS_PERCENT / 100);
    soak.chaos(&workspace, time * CHAOS_PERCENT / 100);
    soak.lifetimes(&workspace, time * LIFETIMES_PERCENT / 100);
    soak.seeds("seeds of replication", &[], SLICE, time * SEEDS_PERCENT / 100);
    soak.seeds(
        "seeds of whole clusters",
        &["--whole"],
        WHOLE_SLICE,
        time * WHOLE_PERCENT / 100,
    );
    soak.fuzz(&fuzz::targets(&workspace)?, time * FUZZ_PERCENT / 100);
    soak.measured(&workspace, time.saturating_sub(began.elapsed()));
    println!("\nsoak: {}", in_words(began.elapsed()));
    soak.finish()
}

fn shipped(workspace: &Workspace) -> Result<(), String> {
    host::build_shipped(workspace)?;
    let mut options = test::parse(&SHIPPED)?;
    options
        .variables
        .push(("GRANARY_BIN", workspace.shipped().display().to_string()));
    test::run_with(workspace, &options)
}

/// Runs tests one at a time, at their soak sizes. `args` are those of `cargo xtask test`.
fn run_tests(workspace: &Workspace, args: &str, variables: &[(&'static str, &str)]) -> Result<(), String> {
    let mut options = test::parse(&args.split(' ').collect::<Vec<&str>>())?;
    options.jobs = Some(1);
    let variables = [("GRANARY_SOAK", "1")].iter().chain(variables);
    options.variables = variables.map(|(name, value)| (*name, (*value).to_owned())).collect();
    test::run_with(workspace, &options)
}

fn minutes(args: &[&str]) -> Result<u64, String> {
    match args {
        [] => Some(DEFAULT_MINUTES),
        ["--minutes", minutes] => minutes.parse().ok().filter(|minutes| *minutes > 0),
        _ => None,
    }
    .ok_or_else(|| {
        "usage: cargo xtask soak [--minutes N | --shipped | --upgrade | --postgres | --faults [--help]]".to_owned()
    })
}

#[derive(Default)]
struct Soak {
    found: Vec<String>,
    covered: Vec<String>,
}

impl Soak {
    fn finish(self) -> Result<(), String> {
        self.covered.iter().for_each(|line| println!("  {line}"));
        if self.found.is_empty() {
            println!("  nothing was found");
            return Ok(());
        }
        Err(format!("found:\n{}", self.found.join("\n")))
    }

    fn postgres(&mut self, workspace: &Workspace) {
        let tests = ["--test", "end_to_end", "--test", "cluster"];
        for storage in ["postgres", "pgbouncer"] {
            let ran = test::parse(&tests).and_then(|mut options| {
                options.variables.push((test::STORAGE, storage.to_owned()));
                test::run_with(workspace, &options)
            });
            if ran.is_err() {
                self.found.push(format!(
                    "  {}={storage} cargo xtask test {}",
                    test::STORAGE,
                    tests.join(" ")
                ));
            }
        }
        let faults = ["--postgres", "--hosts", "3", "--busy", "no"];
        if let Err(error) = fault_suite::run(workspace, &faults) {
            self.found
                .push(format!("  cargo xtask soak --faults {}: {error}", faults.join(" ")));
        }
        println!("\nThe next scenario has no fence, and must fail.");
        let unfenced = [&faults[..], &["--no-fence", "--only", "majority"]].concat();
        if let Err(error) = fault_suite::run(workspace, &unfenced) {
            self.found
                .push(format!("  no illegal history without PostgreSQL's fence: {error}"));
        }
        self.covered
            .push("the tests and the fault suite on PostgreSQL".to_owned());
    }

    fn browser(&mut self) {
        if let Err(error) = browser::run(&[]) {
            self.found.push(format!("  cargo xtask browser: {error}"));
        }
        self.covered.push("the examples in Chromium on three hosts".to_owned());
    }

    fn typescript(&mut self, workspace: &Workspace) {
        let mut suite = Command::new(workspace.root.join("tests/languages/run"));
        suite.arg("typescript").env("GRANARY", workspace.granary());
        if let Err(error) = run_quietly(
            "TypeScript templates",
            suite.env("GRANARY_MODULES", workspace.modules()),
        ) {
            self.found.push(format!("  tests/languages/run typescript: {error}"));
        }
        self.covered.push("the TypeScript templates".to_owned());
    }

    fn faults(&mut self, workspace: &Workspace, time: Duration) {
        let (seed, seconds) = (drawn().to_string(), time.as_secs().to_string());
        let args = ["--seed", &seed, "--seconds", &seconds];
        if let Err(error) = fault_suite::run(workspace, &args) {
            self.found
                .push(format!("  cargo xtask soak --faults {}: {error}", args.join(" ")));
        }
        self.covered
            .push(format!("the fault suite for {seconds} s; its table is above"));
    }

    fn chaos(&mut self, workspace: &Workspace, time: Duration) {
        let seconds = time.as_secs().max(15).to_string();
        self.test(
            workspace,
            "--test cluster chaos::",
            &[("GRANARY_CHAOS_SECONDS", &seconds)],
        );
        self.covered.push(format!("chaos over five hosts for {seconds} s"));
    }

    fn lifetimes(&mut self, workspace: &Workspace, time: Duration) {
        let seconds = time.as_secs().max(15).to_string();
        let variables = [("GRANARY_LIFETIMES_SECONDS", seconds.as_str())];
        self.test(workspace, "--test cluster lifetimes::", &variables);
        self.covered
            .push(format!("deletions and kills with clients by HTTP for {seconds} s"));
    }

    /// Runs slices from a drawn seed on, until the time is over.
    fn seeds(&mut self, what: &str, args: &[&str], slice: u64, time: Duration) {
        let (first, began) = (drawn(), Instant::now());
        let mut next = first;
        while began.elapsed() < time {
            let (seed, count) = (next.to_string(), slice.to_string());
            let order = [args, &["--seed", &seed, "--seeds", &count]].concat();
            if simulate::run(&order).is_err() {
                self.found.push(format!("  cargo xtask simulate {}", order.join(" ")));
            }
            next += slice;
        }
        self.covered
            .push(format!("{} {what}, {first} and following", next - first));
    }

    fn fuzz(&mut self, targets: &[String], time: Duration) {
        let seconds = (time.as_secs() / targets.len().max(1) as u64).max(1).to_string();
        for target in targets {
            let order = [target.as_str(), "--seconds", &seconds];
            if let Err(error) = fuzz::run(&order) {
                self.found
                    .push(format!("  cargo xtask fuzz {}: {error}", order.join(" ")));
            }
        }
        self.covered
            .push(format!("fuzz targets {} for {seconds} s each", targets.join(", ")));
    }

    /// Runs one test after the other, since they measure. None begins when the time is over.
    fn measured(&mut self, workspace: &Workspace, time: Duration) {
        let began = Instant::now();
        for name in MEASURED {
            if began.elapsed() >= time {
                self.covered.push(format!("not for want of time: tests {name}"));
                continue;
            }
            self.test(workspace, name, &[]);
            self.covered.push(format!("tests {name}"));
        }
    }

    fn test(&mut self, workspace: &Workspace, name: &str, variables: &[(&'static str, &str)]) {
        if run_tests(workspace, name, variables).is_err() {
            let variables: Vec<String> = variables
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            self.found.push(format!(
                "  GRANARY_SOAK=1 {} cargo xtask test --jobs 1 {name} (GRANARY_SEED is in its output above)",
                variables.join(" ")
            ));
        }
    }
}

/// Draws a seed from the clock: each soak sees other seeds. Seeds below a million are the ordinary tests'.
fn drawn() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    1_000_000 + now.as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minutes_are_a_number_above_none() {
        assert_eq!(
            (minutes(&[]), minutes(&["--minutes", "7"])),
            (Ok(DEFAULT_MINUTES), Ok(7))
        );
        for wrong in [&["--minutes"][..], &["--minutes", "0"], &["7"]] {
            assert!(minutes(wrong).unwrap_err().contains("usage"), "{wrong:?}");
        }
    }

    #[test]
    fn shares_leave_time_for_what_is_measured() {
        let shares = FAULTS_PERCENT + CHAOS_PERCENT + LIFETIMES_PERCENT + SEEDS_PERCENT + WHOLE_PERCENT + FUZZ_PERCENT;
        assert!(shares <= 75, "{shares}");
    }
}
