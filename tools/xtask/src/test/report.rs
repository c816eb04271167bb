//! Adds up the results of nextest runs and doctests.
//!
//! A test that lacks an external tool prints `skipped: NAME wants TOOL` and succeeds. nextest has no notion of skipping
//! at run time, so such tests are found in its JUnit report.

use crate::work::Failed;

#[derive(Debug, Default)]
pub(super) struct Report {
    passed: usize,
    failed: usize,
    skipped: Vec<String>,
}

impl Report {
    pub(super) fn add_junit(&mut self, xml: &str) {
        // Test output is escaped, so every `<` starts a tag.
        for case in xml.split("<testcase ").skip(1) {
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
}
