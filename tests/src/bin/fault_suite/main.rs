//! The fault suite: real hosts in a private network namespace, one fault per scenario, and clients whose histories are
//! checked. `cargo xtask soak --faults` builds and runs it.
//!
//! [`faults`] break things and know no workload. [`workloads`] check safety and know no fault. [`probes`] measure
//! availability. [`scenario`] combines them on a fresh cluster.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a panic is how a scenario fails, and the table goes to stdout"
)]

mod clients;
mod database;
mod faults;
mod namespace;
mod outage;
mod probes;
mod report;
mod scenario;
mod status;
mod testbed;
mod workloads;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::builder::PossibleValuesParser;
use clap::{Parser, ValueEnum};
use granary_tests::Host;
use granary_tests::seed::Random;

use crate::database::Storage;
use crate::faults::FAULTS;
use crate::namespace::Namespace;
use crate::scenario::Scenario;

/// Inject faults into clusters of real processes, and check linearizability and availability
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask soak --faults")]
struct Options {
    /// Faults to inject [default: all]
    #[arg(long, value_name = "FAULT", value_delimiter = ',', value_parser = PossibleValuesParser::new(FAULTS.map(|fault| fault.name)))]
    only: Vec<String>,
    /// Keep the state in PostgreSQL with a synchronous standby, and include the faults of the database
    #[arg(long)]
    postgres: bool,
    /// Remove the database's fence, and succeed only if a history is then illegal, as that of `majority` must be
    #[arg(long, requires = "postgres")]
    no_fence: bool,
    /// Cluster sizes
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "3,5", value_parser = clap::value_parser!(u8).range(3..=9))]
    hosts: Vec<u8>,
    /// Whether two busy loops compete with the hosts for the CPU
    #[arg(long, default_value = "both")]
    busy: Busy,
    /// Seed for the choice of hosts and operations; it does not fix their timing [default: from the clock]
    #[arg(long)]
    seed: Option<u64>,
    /// Run the scenarios in random order, and start none after this many seconds
    #[arg(long, value_name = "N")]
    seconds: Option<u64>,
    /// Inject each fault once, with the cluster size and the busy loops chosen by the seed
    #[arg(long)]
    once: bool,
    /// Directory for the logs of failed scenarios
    #[arg(
        long,
        value_name = "DIR",
        env = "GRANARY_FAULT_LOGS",
        default_value = "target/fault-suite"
    )]
    logs: PathBuf,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Busy {
    No,
    Yes,
    Both,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let passed = if namespace::is_child() {
        Namespace::claim().map(|namespace| run(&namespace, &options))
    } else {
        namespace::run_child()
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

/// Runs the selected scenarios, prints the table, and returns whether the result is the expected one.
fn run(namespace: &Namespace, options: &Options) -> bool {
    let from_clock = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let seed = options.seed.unwrap_or_else(from_clock);
    let scenarios = options.scenarios(seed);
    println!("fault suite: {} scenarios, seed {seed}", scenarios.len());
    let began = Instant::now();
    // Compiles the guests once. All other hosts start with a copy of its machine code.
    let mut compiled = Host::start();
    for workload in workloads::all() {
        workload.guests().iter().for_each(|guest| compiled.deploy(guest));
    }
    compiled.deploy(probes::GUEST);
    compiled.stop();
    println!("\n{}", report::HEADER);
    let limit = options.seconds.map_or(Duration::MAX, Duration::from_secs);
    let (mut ran, mut failures, mut is_illegal) = (0, Vec::new(), false);
    for scenario in &scenarios {
        if ran > 0 && began.elapsed() >= limit {
            break;
        }
        let logs = options.logs.join(scenario.name());
        let report = scenario.run(namespace, &compiled, &logs);
        println!("{}", report.row(scenario));
        ran += 1;
        is_illegal |= report.is_illegal();
        if !report.problems.is_empty() {
            failures.push(report.failure(scenario, &logs));
        }
    }
    failures.iter().for_each(|failure| println!("\n{failure}"));
    let (failed, left, seconds) = (failures.len(), scenarios.len() - ran, began.elapsed().as_secs());
    let passed = ran - failed;
    println!("\n{passed} scenarios passed, {failed} failed and {left} were not started, in {seconds} s");
    if options.no_fence {
        is_illegal
    } else {
        ran > 0 && failures.is_empty()
    }
}

impl Options {
    fn scenarios(&self, seed: u64) -> Vec<Scenario> {
        let busy: &[bool] = match self.busy {
            Busy::No => &[false],
            Busy::Yes => &[true],
            Busy::Both => &[false, true],
        };
        let is_selected = |name: &str| self.only.is_empty() || self.only.iter().any(|only| only == name);
        let storage = match (self.postgres, self.no_fence) {
            (false, _) => Storage::Embedded,
            (true, false) => Storage::Postgres,
            (true, true) => Storage::Unfenced,
        };
        let mut scenarios = Vec::new();
        for &busy in busy {
            for &hosts in &self.hosts {
                let faults = FAULTS.iter().filter(|fault| {
                    is_selected(fault.name) && fault.needs_postgres.is_none_or(|it| it == self.postgres)
                });
                scenarios.extend(faults.map(|&fault| Scenario {
                    fault,
                    hosts: hosts.into(),
                    busy,
                    seed,
                    storage,
                }));
            }
        }
        if self.seconds.is_some() || self.once {
            let mut random = Random::new(seed);
            scenarios.sort_by_cached_key(|_| random.bits());
        }
        if self.once {
            let mut seen = BTreeSet::new();
            scenarios.retain(|scenario| seen.insert(scenario.fault.name));
        }
        scenarios
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(args: &str) -> Result<Vec<String>, String> {
        let args = ["fault_suite"].into_iter().chain(args.split_whitespace());
        let options = Options::try_parse_from(args).map_err(|error| error.to_string())?;
        Ok(options.scenarios(1).iter().map(Scenario::name).collect())
    }

    #[test]
    fn flags_select_scenarios() {
        let (embedded, postgres) = (selected("").unwrap(), selected("--postgres").unwrap());
        for fault in FAULTS {
            let count = |names: &[String]| {
                let of_fault = |name: &&String| name.starts_with(&format!("{}-3-", fault.name));
                names.iter().filter(of_fault).count()
            };
            let expected = [false, true].map(|storage| 2 * usize::from(fault.needs_postgres != Some(!storage)));
            assert_eq!([count(&embedded), count(&postgres)], expected, "{}", fault.name);
        }
        assert_eq!(embedded.len(), 2 * selected("--hosts 5").unwrap().len());
        assert_eq!(
            selected("--only kill,bridge --hosts 5 --busy yes").unwrap(),
            ["bridge-5-busy-1", "kill-5-busy-1"]
        );
        let once = selected("--once").unwrap();
        assert_eq!(4 * once.len(), embedded.len());
        assert!(
            ["-3-", "-5-", "-busy"]
                .iter()
                .all(|part| once.iter().any(|name| name.contains(part)))
        );
        assert!(selected("--only flood").unwrap_err().contains("low-disk"));
        assert!(selected("--hosts 2").unwrap_err().contains("3..=9"));
    }
}
