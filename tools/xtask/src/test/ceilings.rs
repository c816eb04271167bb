//! Limits on the number of tests that start hosts, which cost a hundred times what a test in virtual time does.

use super::selection::{ANCHOR, HOST_BINARIES};
use super::tiers::{Tier, VIRTUAL};
use crate::plugin;
use crate::work::{all, run_for_output};
use crate::workspace::Workspace;

/// A new feature raises these only by the tests of its wiring. Lower them when tests go.
const CEILINGS: [(Tier, usize); 3] = [(Tier::Smoke, 39), (Tier::Ci, 273), (Tier::Slow, 327)];

/// Fails if a tier has more such tests than its ceiling. Macros generate some, so it builds their binaries to count them.
pub(crate) fn check(workspace: &Workspace) -> Result<(), String> {
    all(CEILINGS.map(|(tier, ceiling)| compare(tier, count(workspace, tier)?, ceiling)))
}

fn count(workspace: &Workspace, tier: Tier) -> Result<usize, String> {
    let mut nextest = plugin::NEXTEST.command(workspace)?;
    nextest.args(["list", "--locked", "--message-format=oneline", ANCHOR]);
    for (package, binary) in HOST_BINARIES {
        nextest.args(["--package", package, binary]);
    }
    nextest.arg(format!("--filterset={} - {VIRTUAL}", tier.filterset()));
    let what = format!("list the {} tests that start hosts", tier.name());
    let listed = run_for_output(&what, &mut nextest).map_err(|failed| failed.said)?;
    Ok(listed.lines().count())
}

fn compare(tier: Tier, count: usize, ceiling: usize) -> Result<(), String> {
    let name = tier.name();
    if count > ceiling {
        return Err(format!(
            "{count} tests of the {name} tier start hosts, and its ceiling is {ceiling}. Test a rule in a unit test or a \
             virtual scenario. Raise the ceiling in {} only for the wiring of a new feature",
            file!()
        ));
    }
    println!("    {count} of at most {ceiling}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_test_above_the_ceiling_fails() {
        assert_eq!(compare(Tier::Ci, 30, 30), Ok(()));
        let error = compare(Tier::Ci, 31, 30).unwrap_err();
        assert!(
            error.contains("31 tests of the ci tier") && error.contains("ceilings.rs"),
            "{error}"
        );
    }
}
