//! The command line of `cargo xtask test`.

use super::STORAGE;
use super::selection::Selection;
use super::tiers::Tier;

const USAGE: &str = "usage: cargo xtask test [--smoke] [--ci] [--slow] [--all] [--virtual] [-p PACKAGE]... [--test BINARY]... \
                     [--jobs N] [--shipped] [NAME]...";

/// Which tests run, and how.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub(super) selection: Selection,
    /// The tiers, which run one after the other. If there is none, the selected tests run whatever their tier.
    pub(super) tiers: Vec<Tier>,
    /// Whether only the scenarios in virtual time run, for which no host or module is built.
    pub(super) is_virtual: bool,
    /// The number of concurrent tests. By default two more than there are CPUs.
    jobs: Option<usize>,
    /// Whether the tests start the `dist` binary instead of the `dev` one.
    pub(super) is_shipped: bool,
}

impl Options {
    pub(super) fn parse(args: &[&str]) -> Result<Options, String> {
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
                "--smoke" => options.tiers.push(Tier::Smoke),
                "--ci" => options.tiers.push(Tier::Ci),
                "--slow" => options.tiers.push(Tier::Slow),
                "--all" => options.tiers.extend(Tier::ALL),
                "--virtual" => {
                    options.is_virtual = true;
                    options.selection.binaries.push("scenarios".to_owned());
                }
                "--shipped" => options.is_shipped = true,
                flag if flag.starts_with('-') => return Err(format!("unknown flag `{flag}`\n{USAGE}")),
                name => options.selection.names.push(name.to_owned()),
            }
        }
        options.tiers.sort();
        options.tiers.dedup();
        if options.tiers.is_empty() && options.selection.is_everything() && std::env::var_os(STORAGE).is_none() {
            options.tiers.push(Tier::Smoke);
        }
        Ok(options)
    }

    pub(super) fn jobs(&self) -> usize {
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
        let options = Options::parse(&["deaths", "--jobs", "3", "--shipped", "log::"]).unwrap();
        assert!(options.is_shipped);
        assert_eq!(options.jobs(), 3);
        assert_eq!(options.selection.names, ["deaths", "log::"]);
    }

    #[test]
    fn the_default_is_the_smoke_tier_and_a_filter_selects_from_all() {
        let tiers = |args: &[&str]| Options::parse(args).unwrap().tiers;
        assert_eq!(tiers(&[]), [Tier::Smoke]);
        assert_eq!(tiers(&["typescript::"]), []);
        assert_eq!(tiers(&["--slow", "typescript::"]), [Tier::Slow]);
        assert_eq!(tiers(&["--ci", "--all"]), Tier::ALL);
    }

    #[test]
    fn virtual_time_selects_the_scenarios() {
        let options = Options::parse(&["--virtual", "rows::"]).unwrap();
        assert!(options.is_virtual);
        assert_eq!(options.selection.binaries, ["scenarios"]);
    }

    #[test]
    fn a_wrong_flag_is_told_what_would_be_right() {
        assert!(Options::parse(&["--nocapture"]).unwrap_err().contains("--jobs N"));
        assert!(Options::parse(&["--jobs", "0"]).unwrap_err().contains("above 0"));
        assert!(Options::parse(&["-p"]).unwrap_err().contains("-p needs a value"));
    }
}
