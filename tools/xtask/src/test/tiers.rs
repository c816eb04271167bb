//! Which command runs a test. Each test belongs to exactly one tier, by its name and its package.

use std::fmt::Write;

/// The packages whose tests are in the smoke tier unless they are slow: the engine, the protocols, storage and the Rust SDK.
const SMOKE_PACKAGES: [&str; 8] = [
    "granary-core",
    "granary-grain",
    "granary-local",
    "granary-protocol",
    "granary-rows",
    "granary-schema",
    "granary-sdk",
    "granary-storage",
];
/// The integration test binaries with tests in the smoke tier, besides those of [`SMOKE_PACKAGES`].
const SMOKE_BINARIES: [&str; 3] = ["scenarios", "end_to_end", "cluster"];

/// The scenarios in virtual time, as a nextest filterset.
pub(super) const VIRTUAL: &str = "(package(=granary-scenarios) & test(::local::))";
const NAMED_SMOKE: &str = "test(/(^|::)smoke_/)";
const NAMED_SLOW: &str = "test(/(^|::)slow_/)";

/// What a run of the smoke tier says at its end.
pub(super) const LEFT_OUT: &str = "\
left out:
  cargo xtask test --ci     the other crates' unit tests, doctests, the simulator, more tests on hosts and clusters, the data of
                            all releases, PostgreSQL, S3, TypeScript, the clients and a browser. `.ci/run` installs their tools
  cargo xtask test --slow   the slow tests on hosts and clusters, the manual's programs and the mutation searches
";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    /// The README's command, which needs only Rust and a C compiler.
    Smoke,
    /// What `.ci/run` adds.
    Ci,
    Slow,
}

impl Tier {
    pub(super) const ALL: [Tier; 3] = [Tier::Smoke, Tier::Ci, Tier::Slow];

    /// Also its flag, without the dashes.
    pub(super) fn name(self) -> &'static str {
        match self {
            Tier::Smoke => "smoke",
            Tier::Ci => "ci",
            Tier::Slow => "slow",
        }
    }

    /// Its tests, as a nextest filterset.
    pub(super) fn filterset(self) -> String {
        // The prefix counts only where the smoke tier builds it, or that test would be in no tier.
        let binaries = SMOKE_BINARIES.map(|name| format!("binary(={name})")).join(" | ");
        let mut smoke = format!("({NAMED_SMOKE} & ({binaries})) | {VIRTUAL}");
        for package in SMOKE_PACKAGES {
            let _ = write!(smoke, " | package(={package})");
        }
        match self {
            Tier::Smoke => format!("(({smoke}) - {NAMED_SLOW})"),
            Tier::Ci => format!("(not ({smoke} | {NAMED_SLOW}))"),
            Tier::Slow => NAMED_SLOW.to_owned(),
        }
    }

    /// Whether the tier builds a test target, which is given as cargo's flag for it.
    pub(super) fn builds(self, package: &str, target: &str) -> bool {
        let is_smoke_binary = target
            .strip_prefix("--test=")
            .is_some_and(|name| SMOKE_BINARIES.contains(&name));
        self != Tier::Smoke || SMOKE_PACKAGES.contains(&package) || is_smoke_binary
    }
}
