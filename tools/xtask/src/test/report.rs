//! Adds up the results of nextest runs and doctests.
//!
//! A test that lacks an external tool prints `skipped: NAME wants TOOL` and succeeds. nextest has no notion of skipping
//! at run time, so such tests are found in its JUnit report.

use super::costs::{Cost, Costs};
use super::runner::CPU_LINE;
use crate::work::Failed;

#[derive(Debug, Default)]
pub(super) struct Report {
    passed: usize,
    failed: usize,
    skipped: Vec<String>,
    pub(super) costs: Costs,
}

impl Report {
    pub(super) fn add_junit(&mut self, xml: &str) {
        // Test output is escaped, so every `<` starts a tag.
        for case in xml.split("<testcase ").skip(1) {
            let line = |start: &str| {
                case.split(['\n', '<', '>'])
                    .rev()
                    .find_map(|line| line.strip_prefix(start))
            };
            let name = attribute(case, "name").unwrap_or_default().to_owned();
            if case.contains("<failure") || case.contains("<error") {
                self.failed += 1;
            } else if let Some(reason) = line("skipped: ") {
                let reason = reason.replace("&gt;", ">").replace("&apos;", "'");
                self.skipped.push(format!("skipped: {reason}"));
            } else {
                self.passed += 1;
            }
            self.costs.add(Cost {
                binary: attribute(case, "classname").unwrap_or_default().to_owned(),
                name,
                cpu_s: line(CPU_LINE).and_then(|seconds| seconds.parse().ok()),
                elapsed_s: attribute(case, "time")
                    .and_then(|seconds| seconds.parse().ok())
                    .unwrap_or_default(),
            });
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

/// One of the attributes that follow `<testcase `.
fn attribute<'a>(case: &'a str, name: &str) -> Option<&'a str> {
    let mut parts = case.split_once('>')?.0.split('"');
    parts.find(|part| part.trim().strip_suffix('=') == Some(name))?;
    parts.next()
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
    fn costs_are_recorded_and_the_highest_are_listed() {
        let mut report = Report::default();
        report.add_junit(
            r#"<testcase name="a" classname="x" time="1.5"><system-err>CPU seconds: 3.00</system-err></testcase>
            <testcase name="b" classname="y" time="9.0"><failure type="test timeout"/></testcase>
            <testcase name="c" classname="x" time="1.0"><system-err>CPU seconds: 4.00</system-err></testcase>"#,
        );
        let table = report.costs.table();
        assert!(
            table.ends_with("3.00\t1.50\tx\ta\n\t9.00\ty\tb\n4.00\t1.00\tx\tc\n"),
            "{table}"
        );
        let summary = report.costs.summary(2);
        let rows = summary.lines().filter(|line| !line.contains("CPU s"));
        let rows: Vec<String> = rows
            .map(|line| Vec::from_iter(line.split_whitespace()).join(" "))
            .collect();
        assert_eq!(rows, ["7.0 11.5 all", "4.0 1.0 x c", "3.0 1.5 x a", "0.0 9.0 y b"]);
    }
}
