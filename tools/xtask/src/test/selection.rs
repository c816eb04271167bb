//! Turns a test filter into the smallest cargo builds that contain every matching test.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::tiers::Tier;
use crate::workspace::{Package, Workspace};

/// Its mutation searches need a build of their own, with features of `grain` and `protocol` that no host may get.
const SIMULATOR: &str = "granary-sim";
/// The searches are also CPU-bound, and need a fully optimized core.
pub(crate) const WITH_MUTATIONS: [&str; 2] = ["--release", "--features=granary-sim/mutations"];
/// Has no tests, and enables additional features of shared dependencies.
const BINDINGS: &str = "bindings";
/// The test binaries that start hosts, with their packages.
pub(super) const HOST_BINARIES: [(&str, &str); 4] = [
    ("granary-scenarios", "--test=scenarios"),
    ("granary-tests", "--test=end_to_end"),
    ("granary-tests", "--test=faults"),
    ("granary-tests", "--test=cluster"),
];
/// The packages that are built together.
pub(crate) const TOGETHER: [&str; 3] = ["--workspace", "--exclude", BINDINGS];
/// Cargo resolves features over the selected packages, so testing one crate alone would recompile its dependencies with
/// fewer features. Selecting this package as well prevents that. It has no library, so `--lib` builds nothing of it.
pub(crate) const ANCHOR: &str = "--package=granary";

/// The tests to run. An empty list matches everything.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// Package names; the prefix `granary-` is optional.
    pub(super) packages: Vec<String>,
    /// Names of integration test binaries.
    pub(super) binaries: Vec<String>,
    /// Substrings of test names.
    pub(super) names: Vec<String>,
}

/// One nextest run.
#[derive(Debug)]
pub(super) struct Build {
    pub(super) args: Vec<String>,
    /// Whether its tests need the host binary and the guests.
    pub(super) starts_hosts: bool,
    pub(super) has_mutations: bool,
}

impl Selection {
    pub(super) fn is_everything(&self) -> bool {
        self.packages.is_empty() && self.binaries.is_empty() && self.names.is_empty()
    }

    /// The builds for the selected tests of one tier, or of any.
    pub(super) fn builds(&self, workspace: &Workspace, tier: Option<Tier>) -> Result<Vec<Build>, String> {
        let all = &workspace.packages;
        if let Some(name) = self
            .packages
            .iter()
            .find(|name| !all.iter().any(|package| is_named(package, name)))
        {
            return Err(format!("the workspace has no package `{name}` or `granary-{name}`"));
        }
        if let Some(name) = self.binaries.iter().find(|name| {
            !all.iter()
                .any(|package| package.test_targets.contains(&format!("--test={name}")))
        }) {
            return Err(format!("the workspace has no test binary `{name}`"));
        }
        let needs_mutations = tier.is_none_or(|tier| tier == Tier::Slow);
        let selected = all.iter().filter(|package| self.includes(package, tier));
        let (simulator, others): (Vec<&Package>, Vec<&Package>) =
            selected.partition(|package| package.name == SIMULATOR && needs_mutations);
        let builds = [self.build(&others, tier, false), self.build(&simulator, tier, true)];
        Ok(builds.into_iter().flatten().collect())
    }

    fn build(&self, packages: &[&Package], tier: Option<Tier>, has_mutations: bool) -> Option<Build> {
        let flags: &[&str] = if has_mutations { &WITH_MUTATIONS } else { &[ANCHOR] };
        let mut args: BTreeSet<String> = flags.iter().map(|&flag| flag.to_owned()).collect();
        for package in packages {
            args.insert(format!("--package={}", package.name));
            args.extend(self.targets(package, tier).cloned());
        }
        (!packages.is_empty()).then(|| Build {
            starts_hosts: HOST_BINARIES.iter().any(|(_, binary)| args.contains(*binary)),
            args: args.into_iter().collect(),
            has_mutations,
        })
    }

    fn includes(&self, package: &Package, tier: Option<Tier>) -> bool {
        package.name != BINDINGS
            && (self.packages.is_empty() || self.packages.iter().any(|name| is_named(package, name)))
            && self.targets(package, tier).next().is_some()
            && (self.names.is_empty() || self.names.iter().any(|name| may_contain(package, name)))
    }

    fn targets<'a>(&self, package: &'a Package, tier: Option<Tier>) -> impl Iterator<Item = &'a String> {
        package.test_targets.iter().filter(move |flag| {
            let is_named = |name: &String| flag.strip_prefix("--test=") == Some(name);
            (self.binaries.is_empty() || self.binaries.iter().any(is_named))
                && tier.is_none_or(|tier| tier.builds(&package.name, flag))
        })
    }
}

fn is_named(package: &Package, name: &str) -> bool {
    package.name == name || package.name.strip_prefix("granary-") == Some(name)
}

/// A test's name consists of identifiers from its package's sources, so a package that lacks one need not be built.
fn may_contain(package: &Package, name: &str) -> bool {
    name.split(':').all(|part| mentions(&package.folder, part))
}

/// Whether a Rust file below `directory`, outside nested packages, contains `text`.
fn mentions(directory: &Path, text: &str) -> bool {
    fs::read_dir(directory).into_iter().flatten().flatten().any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return !path.join("Cargo.toml").exists() && mentions(&path, text);
        }
        path.extension().is_some_and(|extension| extension == "rs")
            && fs::read_to_string(&path).is_ok_and(|source| source.contains(text))
    })
}

#[cfg(test)]
mod tests {
    use crate::test::options::Options;
    use crate::workspace::Workspace;

    fn builds(args: &[&str]) -> Result<Vec<(String, bool)>, String> {
        let options = Options::parse(args)?;
        let builds = (options.selection).builds(&Workspace::find()?, options.tiers.first().copied())?;
        Ok(builds
            .iter()
            .map(|build| (build.args.join(" "), build.starts_hosts))
            .collect())
    }

    #[test]
    fn a_filter_builds_only_its_package() {
        for (args, expected, starts_hosts) in [
            (
                &["-p", "storage"][..],
                "--lib --package=granary --package=granary-storage",
                false,
            ),
            (
                &["--test", "cluster"],
                "--package=granary --package=granary-tests --test=cluster",
                true,
            ),
            (
                &["--test", "scenarios"],
                "--package=granary --package=granary-scenarios --test=scenarios",
                true,
            ),
            (
                &["tests::a_filter_builds_only"],
                "--bin=xtask --package=granary --package=xtask",
                false,
            ),
        ] {
            assert_eq!(builds(args).unwrap(), [(expected.to_owned(), starts_hosts)]);
        }
    }

    #[test]
    fn only_the_slow_tier_builds_mutations_and_never_with_the_host() {
        let [(ci, _)] = &builds(&["--ci"]).unwrap()[..] else {
            panic!("the CI tier is one build");
        };
        assert!(ci.contains("granary-sim") && !ci.contains("mutations"));
        let slow = builds(&["--slow"]).unwrap();
        assert!(!slow[0].0.contains("granary-sim") && slow[1].0.contains("granary-sim/mutations"));
    }

    #[test]
    fn the_smoke_tier_builds_no_other_tests() {
        let (args, starts_hosts) = &builds(&[]).unwrap()[0];
        assert!(*starts_hosts && args.contains("granary-grain") && args.contains("--test=cluster"));
        assert!(!args.contains("granary-runtime") && !args.contains("--test=faults") && !args.contains("--bin"));
    }

    #[test]
    fn unknown_packages_and_binaries_are_errors() {
        assert!(builds(&["-p", "storag"]).unwrap_err().contains("`storag`"));
        assert!(builds(&["--test", "clustr"]).unwrap_err().contains("`clustr`"));
    }
}
