//! The results of a soak's parts: its final table and its exit status.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use crate::work::in_words;

/// The result of one part.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) name: String,
    pub(super) repeat: String,
    pub(super) log: PathBuf,
    pub(super) duration: Duration,
    /// The commands that failed, and the error that ended the part early, if any.
    pub(super) failures: Vec<String>,
    pub(super) skips: BTreeSet<String>,
    pub(super) notes: Vec<String>,
}

/// The details of each part, followed by a Markdown table. `left_out` names the parts that were not selected.
pub(super) fn report(outcomes: &[Outcome], left_out: &[&str], duration: Duration) -> String {
    let mut lines = vec![String::new(), "=== result".to_owned()];
    for outcome in outcomes {
        let name = &outcome.name;
        let details = outcome.notes.iter().chain(&outcome.skips);
        lines.extend(details.map(|line| format!("{name}: {line}")));
        lines.extend(outcome.failures.iter().map(|line| format!("{name}: failed: {line}")));
        if !outcome.has_passed() {
            lines.push(format!("{name}: the output is in {}", outcome.log.display()));
        }
    }
    if !left_out.is_empty() {
        lines.push(format!(
            "This is not a complete soak. Not selected: {}",
            left_out.join(", ")
        ));
    }
    lines.extend([format!("Total time: {}", in_words(duration)), String::new()]);

    let mut rows = vec![["part", "result", "duration", "repeat with"].map(str::to_owned)];
    rows.extend(outcomes.iter().map(Outcome::row));
    let widths = [0, 1, 2, 3].map(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    rows.insert(1, widths.map(|width| "-".repeat(width)));
    for row in rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("| {cell:width$} "));
        lines.push(cells.collect::<String>() + "|");
    }
    lines.join("\n") + "\n"
}

/// Fails unless every part passed in full.
pub(super) fn verdict(outcomes: &[Outcome]) -> Result<(), String> {
    let others = outcomes.iter().filter(|outcome| !outcome.has_passed());
    let names: Vec<&str> = others.map(|outcome| outcome.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(format!("these parts failed or skipped something: {}", names.join(", ")))
}

impl Outcome {
    fn has_passed(&self) -> bool {
        self.failures.is_empty() && self.skips.is_empty()
    }

    fn row(&self) -> [String; 4] {
        let result = match (self.failures.len(), self.skips.len()) {
            (0, 0) => "passed".to_owned(),
            (0, skips) => format!("SKIPPED {skips}"),
            _ => "FAILED".to_owned(),
        };
        [self.name.clone(), result, in_words(self.duration), self.repeat.clone()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_ends_with_a_row_for_each_part() {
        let outcome = |name: &str| Outcome {
            name: name.to_owned(),
            repeat: format!("run {name}"),
            duration: Duration::from_secs(61),
            ..Outcome::default()
        };
        let mut outcomes = ["a", "b", "c"].map(outcome);
        outcomes[1].skips.insert("skipped: x wants y".to_owned());
        outcomes[2].failures.push("false".to_owned());
        let report = report(&outcomes, &["d"], Duration::ZERO);
        let table = "\
| part | result    | duration   | repeat with |
| ---- | --------- | ---------- | ----------- |
| a    | passed    | 1 min 01 s | run a       |
| b    | SKIPPED 1 | 1 min 01 s | run b       |
| c    | FAILED    | 1 min 01 s | run c       |
";
        assert!(report.ends_with(table), "{report}");
        for detail in ["b: skipped: x wants y", "c: failed: false", "not a complete soak"] {
            assert!(report.contains(detail), "{report}");
        }
    }
}
