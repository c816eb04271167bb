//! The results of a scenario, and their rows in the suite's table.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use granary_tests::linearizable::Verdict;

use crate::outage::LIMIT;
use crate::probes::Probe;
use crate::scenario::Scenario;
use crate::workloads::{Counts, Findings};

pub(crate) const HEADER: &str =
    "fault           hosts  busy    done  refused  unknown  history    tampered   outage  recovery  result";
/// The logs have the rest.
const PROBLEMS_SHOWN: usize = 8;

/// What a scenario measured. A value is missing if the scenario failed before that point.
#[derive(Debug, Default)]
pub(crate) struct Report {
    counts: Counts,
    verdict: Option<Verdict>,
    rejects_tampering: Option<bool>,
    outage: Option<Duration>,
    /// The time from healing until every host reports all members and replicas.
    pub(crate) recovery: Option<Duration>,
    /// The reasons why the scenario failed.
    pub(crate) problems: Vec<String>,
}

impl Report {
    pub(crate) fn add_findings(&mut self, findings: Findings) {
        self.counts.done += findings.counts.done;
        self.counts.refused += findings.counts.refused;
        self.counts.unknown += findings.counts.unknown;
        self.verdict = self.verdict.max(Some(findings.verdict));
        *self.rejects_tampering.get_or_insert(true) &= findings.rejects_tampering;
        if findings.verdict != Verdict::Legal {
            self.problems.push(format!("the verdict is {:?}", findings.verdict));
        }
        if !findings.rejects_tampering {
            let problem = "a tampered history was not rejected, or too few calls succeeded to make one";
            self.problems.push(problem.to_owned());
        }
        self.problems.extend(findings.problems);
    }

    pub(crate) fn is_illegal(&self) -> bool {
        self.verdict == Some(Verdict::Illegal)
    }

    /// Records the longest outage of each probe.
    pub(crate) fn add_outages(&mut self, mut outages: Vec<(&Probe, Range<Duration>)>) {
        let length = |outage: &Range<Duration>| outage.end - outage.start;
        outages.sort_by_key(|(_, outage)| length(outage));
        let Some((probe, worst)) = outages.last() else { return };
        self.outage = Some(length(worst));
        let count = outages.iter().filter(|(_, outage)| length(outage) > LIMIT).count();
        if count > 0 {
            self.problems.push(format!(
                "{count} of {} probes were not served within {LIMIT:?}; the worst is {} from {:.1?} to {:.1?}",
                outages.len(),
                probe.describe(),
                worst.start,
                worst.end
            ));
        }
    }

    pub(crate) fn row(&self, scenario: &Scenario) -> String {
        let seconds = |time: Option<Duration>| time.map_or("-".into(), |time| format!("{:.1} s", time.as_secs_f64()));
        let history = match self.verdict {
            Some(Verdict::Legal) => "legal",
            Some(Verdict::Undecided) => "UNDECIDED",
            Some(Verdict::Illegal) => "ILLEGAL",
            None => "-",
        };
        let tampered = match self.rejects_tampering {
            Some(true) => "rejected",
            Some(false) => "MISSED",
            None => "-",
        };
        let Counts { done, refused, unknown } = self.counts;
        format!(
            "{:<14}  {:>5}  {:<4}  {done:>6}  {refused:>7}  {unknown:>7}  {history:<9}  {tampered:<8}  {:>7}  {:>8}  {}",
            scenario.fault.name,
            scenario.hosts,
            busy(scenario),
            seconds(self.outage),
            seconds(self.recovery),
            if self.problems.is_empty() { "ok" } else { "FAILED" }
        )
    }

    /// The problems, with the command that runs the scenario again.
    pub(crate) fn failure(&self, scenario: &Scenario, logs: &Path) -> String {
        let mut lines = vec![format!(
            "FAILED: cargo xtask soak --faults --only {} --hosts {} --busy {} --seed {}{}",
            scenario.fault.name,
            scenario.hosts,
            busy(scenario),
            scenario.seed,
            scenario.storage.flag()
        )];
        lines.extend(self.problems.iter().take(PROBLEMS_SHOWN).cloned());
        if self.problems.len() > PROBLEMS_SHOWN {
            lines.push(format!("and {} more", self.problems.len() - PROBLEMS_SHOWN));
        }
        lines.push(format!("logs: {}", logs.display()));
        lines.join("\n  ")
    }
}

fn busy(scenario: &Scenario) -> &'static str {
    if scenario.busy { "yes" } else { "no" }
}
