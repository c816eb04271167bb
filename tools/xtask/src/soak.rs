//! `cargo xtask soak`: everything that is too slow, or needs too many outside tools, to run for every change.
//!
//! A soak consists of [`parts`]. Each runs in full however long it takes, and a failure does not stop the others. The
//! soak succeeds only if every selected part passed and skipped nothing.

mod fault_suite;
mod outcome;
mod parts;
mod previous_release;
mod runner;
mod survey;
mod tools;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use self::outcome::Outcome;
use self::runner::Runner;
use crate::test;
use crate::workspace::Workspace;

const USAGE: &str = "\
usage: cargo xtask soak [--only PART,...] [--minutes N] [--seed S] [--list]
       cargo xtask soak [--minutes N] --tests [ARGS OF `cargo xtask test`]
       cargo xtask soak --faults [--help]

  --only PART,...  run these parts; `sdk` also selects `sdk-c`, `sdk-go` and so on
  --minutes N      the time that random searches share (default 15); all other work has a fixed size
  --seed S         the first seed of the simulator and the fault suite (default: from the clock)
  --list           print the selected parts and run nothing
  --upgrade, --postgres, --shipped  short for `--only upgrade` and so on";

const DEFAULT_MINUTES: u32 = 15;

/// The command line's choices.
#[derive(Debug, PartialEq, Eq)]
struct Options {
    /// Names of parts or of groups of parts. Empty for a complete soak.
    only: Vec<String>,
    minutes: u32,
    seed: u64,
    is_list: bool,
    /// Restricts the part `tests`.
    test_filter: String,
}

/// Runs the selected parts, and prints their table.
pub(crate) fn run(args: &[&str]) -> Result<(), String> {
    let workspace = Workspace::find()?;
    if let ["--faults", rest @ ..] = args {
        fault_suite::build(&workspace)?;
        return fault_suite::run(&workspace, rest);
    }
    if args == ["--help"] {
        println!("{USAGE}");
        return Ok(());
    }
    let options = Options::parse(args)?;
    let (selected, left_out) = parts::select(parts::all(&workspace, &options)?, &options.only)?;
    if options.is_list {
        for part in &selected {
            println!("{:22}{}", part.name, part.summary);
        }
        return Ok(());
    }
    let began = Instant::now();
    let path = tools::provide(&workspace, selected.iter().flat_map(|part| part.tools.iter().copied()))?;
    let runner = Runner::new(&workspace, path)?;
    let outcomes: Vec<Outcome> = selected.iter().map(|part| runner.run(part)).collect();
    let left_out: Vec<&str> = left_out.iter().map(|part| part.name.as_str()).collect();
    print!("{}", outcome::report(&outcomes, &left_out, began.elapsed()));
    outcome::verdict(&outcomes)
}

/// `cargo xtask test-shipped`: the tests whose outcome may depend on how the binary was optimized.
pub(crate) fn test_shipped() -> Result<(), String> {
    test::run(&["--shipped", "--test", "faults", "--test", "cluster"])
}

impl Options {
    fn parse(args: &[&str]) -> Result<Options, String> {
        let mut options = Options {
            only: Vec::new(),
            minutes: DEFAULT_MINUTES,
            seed: seed_from_clock(),
            is_list: false,
            test_filter: String::new(),
        };
        let mut args = args.iter().copied();
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value\n{USAGE}"));
            match arg {
                "--only" => options.only.extend(value()?.split(',').map(str::to_owned)),
                "--upgrade" | "--postgres" | "--shipped" => options.only.push(arg[2..].to_owned()),
                "--list" => options.is_list = true,
                "--minutes" => {
                    let minutes = value()?.parse().ok().filter(|minutes| *minutes > 0);
                    options.minutes = minutes.ok_or("--minutes needs a number above 0")?;
                }
                "--seed" => options.seed = value()?.parse().map_err(|_| "--seed needs a whole number")?,
                "--tests" => {
                    options.only.push("tests".to_owned());
                    options.test_filter = args.by_ref().collect::<Vec<_>>().join(" ");
                }
                _ => return Err(format!("unknown argument `{arg}`\n{USAGE}")),
            }
        }
        Ok(options)
    }

    /// A share of `--minutes`.
    fn share(&self, percent: u32) -> Duration {
        Duration::from_secs(60) * self.minutes * percent / 100
    }
}

/// Each soak sees other seeds. Those below a million are the ordinary tests'.
fn seed_from_clock() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    1_000_000 + now.as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_select_parts_and_sizes() {
        let options = Options::parse(&["--minutes", "10", "--only", "fuzz,sdk", "--upgrade", "--seed", "7"]).unwrap();
        assert_eq!(options.only, ["fuzz", "sdk", "upgrade"]);
        assert_eq!((options.share(25).as_secs(), options.seed), (150, 7));
        let options = Options::parse(&["--tests", "--test", "cluster", "circles"]).unwrap();
        assert_eq!(options.only, ["tests"]);
        assert_eq!(options.test_filter, "--test cluster circles");
    }

    #[test]
    fn wrong_arguments_are_named() {
        for wrong in [&["--minutes"][..], &["--minutes", "0"], &["--seed", "x"], &["7"]] {
            assert!(Options::parse(wrong).unwrap_err().contains(wrong[0]), "{wrong:?}");
        }
    }
}
