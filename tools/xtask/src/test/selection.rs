//! Turns a test filter into the smallest cargo builds that contain every matching test.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::workspace::{Package, Workspace};

/// Built separately, because it enables the `mutations` features of `grain` and `protocol`, which no host may get.
const SIMULATOR: &str = "granary-sim";
/// Has no tests, and enables additional features of shared dependencies.
const BINDINGS: &str = "bindings";
/// The packages whose tests start hosts.
const WITH_HOSTS: [&str; 3] = ["granary-tests", "granary-scenarios", "granary-stored-states"];
/// The packages that are built together.
pub(crate) const TOGETHER: [&str; 5] = ["--workspace", "--exclude", SIMULATOR, "--exclude", BINDINGS];
/// Cargo resolves features over the selected packages, so testing one crate alone would recompile its dependencies with
/// fewer features. Selecting this package as well prevents that. It has no library, so `--lib` builds nothing of it.
pub(crate) const ANCHOR: &str = "--package=granary";

/// The tests to run. An empty list matches everything.
#[derive(Debug, Default)]
pub(crate) struct Selection {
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
    pub(super) is_simulator: bool,
}

impl Selection {
    pub(super) fn is_everything(&self) -> bool {
        self.packages.is_empty() && self.binaries.is_empty() && self.names.is_empty()
    }

    pub(super) fn builds(&self, workspace: &Workspace) -> Result<Vec<Build>, String> {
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
        let selected = all.iter().filter(|package| self.includes(package));
        let (simulator, others): (Vec<&Package>, Vec<&Package>) =
            selected.partition(|package| package.name == SIMULATOR);
        // The simulator is CPU-bound and needs a fully optimized core.
        let builds = [self.build(&others, ANCHOR), self.build(&simulator, "--release")];
        Ok(builds.into_iter().flatten().collect())
    }

    fn build(&self, packages: &[&Package], extra: &str) -> Option<Build> {
        let mut args = BTreeSet::from([extra.to_owned()]);
        for package in packages {
            args.insert(format!("--package={}", package.name));
            args.extend(self.targets(package).cloned());
        }
        (!packages.is_empty()).then(|| Build {
            args: args.into_iter().collect(),
            starts_hosts: packages.iter().any(|package| WITH_HOSTS.contains(&&*package.name)),
            is_simulator: packages.iter().any(|package| package.name == SIMULATOR),
        })
    }

    fn includes(&self, package: &Package) -> bool {
        package.name != BINDINGS
            && (self.packages.is_empty() || self.packages.iter().any(|name| is_named(package, name)))
            && self.targets(package).next().is_some()
            && (self.names.is_empty() || self.names.iter().any(|name| may_contain(package, name)))
    }

    fn targets<'a>(&self, package: &'a Package) -> impl Iterator<Item = &'a String> {
        package.test_targets.iter().filter(|flag| {
            self.binaries.is_empty()
                || self
                    .binaries
                    .iter()
                    .any(|name| flag.strip_prefix("--test=") == Some(name))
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
    use crate::test::parse;
    use crate::workspace::Workspace;

    fn builds(args: &[&str]) -> Result<Vec<(String, bool)>, String> {
        let builds = parse(args)?.selection.builds(&Workspace::find()?)?;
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
    fn the_simulator_is_built_separately() {
        let builds = builds(&[]).unwrap();
        assert!(!builds[0].0.contains("granary-sim") && builds[1].0.contains("granary-sim"));
    }

    #[test]
    fn unknown_packages_and_binaries_are_errors() {
        assert!(builds(&["-p", "storag"]).unwrap_err().contains("`storag`"));
        assert!(builds(&["--test", "clustr"]).unwrap_err().contains("`clustr`"));
    }
}
