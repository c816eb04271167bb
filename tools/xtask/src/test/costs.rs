//! The CPU time and elapsed time of each test, and the CPU time of each tier.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::tiers::Tier;
use crate::cpu_time;

#[derive(Debug, Default)]
pub(super) struct Costs(Vec<Cost>);

#[derive(Debug)]
pub(super) struct Cost {
    pub(super) binary: String,
    pub(super) name: String,
    /// `None` for a test that was killed at its timeout.
    pub(super) cpu_s: Option<f64>,
    pub(super) elapsed_s: f64,
}

/// The CPU seconds of one tier.
#[derive(Debug)]
pub(super) struct TierCost {
    tier: Tier,
    tests_s: f64,
    /// Includes the builds and the doctests.
    all_s: f64,
}

impl TierCost {
    /// The cost of the tier that has just ended: all that this process has spent, less the `earlier` tiers.
    pub(super) fn after(earlier: &[TierCost], tier: Tier, costs: &Costs) -> Result<TierCost, String> {
        let tests_s: f64 = costs.0.iter().filter_map(|test| test.cpu_s).sum();
        Ok(TierCost {
            tier,
            tests_s: tests_s - earlier.iter().map(|it| it.tests_s).sum::<f64>(),
            all_s: cpu_time::of_children()? - earlier.iter().map(|it| it.all_s).sum::<f64>(),
        })
    }

    /// One line for each tier, with its ratio to the demo's first run.
    pub(super) fn table(tiers: &[TierCost], demo_s: Option<f64>) -> String {
        let mut text = String::new();
        for TierCost { tier, tests_s, all_s } in tiers {
            let (name, builds_s) = (tier.name(), all_s - tests_s);
            let ratio = match demo_s {
                Some(demo_s) => format!("{:.2}x the {demo_s:.0} of the demo's first run", all_s / demo_s),
                None => "no first run of the demo is recorded".to_owned(),
            };
            let _ = writeln!(
                text,
                "the {name} tier took {all_s:.0} CPU seconds ({builds_s:.0} to build, {tests_s:.0} to run); {ratio}"
            );
        }
        text
    }
}

impl Costs {
    pub(super) fn add(&mut self, cost: Cost) {
        self.0.push(cost);
    }

    /// Every test, as tab-separated values.
    pub(super) fn table(&self) -> String {
        let mut text = "cpu_s\telapsed_s\tbinary\ttest\n".to_owned();
        for test in &self.0 {
            let cpu = test.cpu_s.map(|seconds| format!("{seconds:.2}")).unwrap_or_default();
            let _ = writeln!(text, "{cpu}\t{:.2}\t{}\t{}", test.elapsed_s, test.binary, test.name);
        }
        text
    }

    /// The `count` most expensive tests and binaries. Tests run concurrently, so the sums of elapsed times exceed that of
    /// the run.
    pub(super) fn summary(&self, count: usize) -> String {
        let times = |test: &Cost| [test.cpu_s.unwrap_or_default(), test.elapsed_s];
        let mut binaries: BTreeMap<String, [f64; 2]> = BTreeMap::new();
        for test in &self.0 {
            for name in ["all", &test.binary] {
                let (sum, [cpu, elapsed]) = (binaries.entry(name.to_owned()).or_default(), times(test));
                *sum = [sum[0] + cpu, sum[1] + elapsed];
            }
        }
        let tests = self.0.iter();
        let tests: Vec<_> = tests
            .map(|test| (format!("{} {}", test.binary, test.name), times(test)))
            .collect();
        [
            top("binaries, by CPU time", binaries.into_iter().collect(), 0, count / 2),
            top("tests, by CPU time", tests.clone(), 0, count),
            top("tests, by elapsed time", tests, 1, count / 2),
        ]
        .concat()
    }
}

/// The first `count` rows by one of their two times.
fn top(title: &str, mut rows: Vec<(String, [f64; 2])>, column: usize, count: usize) -> String {
    rows.sort_by(|a, b| b.1[column].total_cmp(&a.1[column]));
    let mut text = format!("{:>8} {:>9}  {title}\n", "CPU s", "elapsed s");
    for (name, [cpu, elapsed]) in rows.iter().take(count) {
        let _ = writeln!(text, "{cpu:8.1} {elapsed:9.1}  {name}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tier_is_compared_with_the_demo() {
        let tiers = [TierCost {
            tier: Tier::Smoke,
            tests_s: 100.0,
            all_s: 600.0,
        }];
        assert_eq!(
            TierCost::table(&tiers, Some(800.0)),
            "the smoke tier took 600 CPU seconds (500 to build, 100 to run); 0.75x the 800 of the demo's first run\n"
        );
        assert!(TierCost::table(&tiers, None).contains("no first run of the demo"));
    }
}
