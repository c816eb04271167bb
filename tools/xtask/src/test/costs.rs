//! The CPU time and elapsed time of each test.

use std::collections::BTreeMap;
use std::fmt::Write;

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
