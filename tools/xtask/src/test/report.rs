//! Adds up the results of nextest runs and doctests.
//!
//! A test that lacks an external tool prints `skipped: NAME wants TOOL` and succeeds. nextest has no notion of skipping
//! at run time, so such tests are found in its JUnit report.

use std::collections::BTreeMap;

use crate::work::Failed;

/// How many tests and binaries [`Report::times`] lists.
const SLOWEST_TESTS: usize = 25;
const SLOWEST_BINARIES: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Report {
    passed: usize,
    failed: usize,
    skipped: Vec<String>,
    timed: Vec<Timed>,
}

#[derive(Debug)]
struct Timed {
    binary: String,
    name: String,
    seconds: f64,
}

impl Report {
    pub(super) fn add_junit(&mut self, xml: &str) {
        // Test output is escaped, so every `<` starts a tag.
        for case in xml.split("<testcase ").skip(1) {
            self.timed.extend(Timed::read(case));
            if case.contains("<failure") || case.contains("<error") {
                self.failed += 1;
            } else if let Some(line) = case.split(['\n', '<', '>']).find(|line| line.starts_with("skipped: ")) {
                self.skipped.push(line.replace("&gt;", ">").replace("&apos;", "'"));
            } else {
                self.passed += 1;
            }
        }
    }

    pub(super) fn add_doctests(&mut self, result: Result<String, Failed>) {
        match result {
            Ok(output) => {
                self.passed += output.lines().filter(|line| line.ends_with(" ... ok")).count();
                let ignored = output.lines().filter_map(|line| line.strip_suffix(" ... ignored"));
                self.skipped.extend(ignored.map(|test| format!("skipped: {test}")));
            }
            Err(failed) => {
                println!("{}\n{}", failed.output, failed.said);
                self.failed += 1;
            }
        }
    }

    /// Lists where the wall time went. Tests run concurrently, so the sums exceed the time of the run.
    pub(super) fn times(&self) -> String {
        let mut binaries: BTreeMap<String, f64> = BTreeMap::new();
        for test in &self.timed {
            *binaries.entry(test.binary.clone()).or_default() += test.seconds;
        }
        let tests = self.timed.iter();
        let tests = tests.map(|test| (format!("{} {}", test.binary, test.name), test.seconds));
        format!(
            "slowest test binaries, summed over their tests:\n{}slowest tests:\n{}",
            slowest(binaries.into_iter().collect(), SLOWEST_BINARIES),
            slowest(tests.collect(), SLOWEST_TESTS)
        )
    }

    /// Prints the summary. Fails if a test failed or none ran.
    pub(super) fn finish(&self) -> Result<(), String> {
        self.skipped.iter().for_each(|line| println!("{line}"));
        println!(
            "{} passed, {} failed, {} skipped",
            self.passed,
            self.failed,
            self.skipped.len()
        );
        match (self.failed, self.passed + self.skipped.len()) {
            (0, 0) => Err("no test matches the filter".to_owned()),
            (0, _) => Ok(()),
            _ => Err("tests failed; rerun one with `cargo xtask test NAME`".to_owned()),
        }
    }
}

impl Timed {
    /// Reads the attributes that follow `<testcase `.
    fn read(case: &str) -> Option<Timed> {
        let (tag, _) = case.split_once('>')?;
        let tag = format!(" {tag}");
        let attribute = |name: &str| Some(tag.split_once(&format!(" {name}=\""))?.1.split_once('"')?.0);
        Some(Timed {
            binary: attribute("classname")?.to_owned(),
            name: attribute("name")?.to_owned(),
            seconds: attribute("time")?.parse().ok()?,
        })
    }
}

fn slowest(mut times: Vec<(String, f64)>, count: usize) -> String {
    times.sort_by(|a, b| b.1.total_cmp(&a.1));
    let lines = times.iter().take(count);
    lines
        .map(|(name, seconds)| format!("{seconds:8.1} s  {name}\n"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_and_failures_are_not_counted_as_passed() {
        let mut report = Report::default();
        assert!(report.finish().is_err());
        report.add_junit(
            r#"<testcase name="a"><system-out>&lt;failure</system-out></testcase>
            <testcase name="b"><system-err>skipped: b wants Linux &gt;= 6.7</system-err></testcase>
            <testcase name="c"><failure type="test timeout"/></testcase>"#,
        );
        report.add_doctests(Ok("test a.rs - (line 1) ... ok\n\ntest result: ok. 1 passed".to_owned()));
        assert_eq!((report.passed, report.failed), (2, 1));
        assert_eq!(report.skipped, ["skipped: b wants Linux >= 6.7"]);
    }

    #[test]
    fn times_are_listed_slowest_first() {
        let mut report = Report::default();
        report.add_junit(
            r#"<testcase name="a" classname="x" timestamp="2026-01-01T00:00:00Z" time="1.5"></testcase>
            <testcase name="b" classname="y" time="2.0"/><testcase name="c" classname="x" time="1.0"/>"#,
        );
        let times = report.times();
        let lines: Vec<&str> = times.lines().map(str::trim).collect();
        assert_eq!(lines[1..3], ["2.5 s  x", "2.0 s  y"]);
        assert_eq!(lines[4..], ["2.0 s  y b", "1.5 s  x a", "1.0 s  x c"]);
    }
}
