//! Upgrades a type's grains to its current revision and shows how far that is.
//!
//! The host upgrades the grains, also when nobody looks. This file starts the upgrade and asks again and again.

use std::time::Duration;

use granary_api::modules::{UpgradeCounts, UpgradeFailure, UpgradeStatus};
use ureq::http::Method;

use crate::Failure;
use crate::address::segment;
use crate::client::Client;
use crate::document::Document;
use crate::escape;
use crate::interrupt::Interrupt;
use crate::output::{Format, out};
use crate::progress::Progress;
use crate::workers::retry_while;

/// The pause between two looks at the upgrade.
const INTERVAL: Duration = Duration::from_millis(100);
/// Failures that are shown; the host keeps some more.
const FAILURES_SHOWN: usize = 10;
/// Characters between a bar's ends.
const BAR_WIDTH: u64 = 30;

/// Upgrades all grains of a type and waits until each is upgraded or has failed. Returns the upgrade's last status.
pub(crate) fn run(client: &Client, kind: &str, format: Format) -> Result<Document<UpgradeStatus>, Failure> {
    let path = format!("/v1/modules/{}/upgrade", segment(kind));
    let interrupt = Interrupt::listen();
    let progress = Progress::new(format!("upgrading grains of {kind}"));
    let mut status: Document<UpgradeStatus> =
        patiently(&interrupt, || client.send(Method::POST, &path, Vec::new())?.read())?;
    while status.counts.running {
        if interrupt.is_heard() {
            return Err(Failure::Interrupted(format!(
                "the upgrade of `{kind}` continues on the host; run `granary status` to see its progress"
            )));
        }
        progress.say(bar(&status));
        std::thread::sleep(INTERVAL);
        status = patiently(&interrupt, || client.get(&path))?;
    }
    drop(progress);
    if !format.is_json() {
        out!("{}", line(&status));
        failures(&status).iter().for_each(|line| out!("{line}"));
    }
    Ok(status)
}

/// Asks again while the hosts can't answer. No request has its effect twice.
fn patiently<T>(interrupt: &Interrupt, ask: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    retry_while(ask, |result| {
        matches!(result, Err(Failure::NotNow(_))) && !interrupt.is_heard()
    })
}

/// Fails, with exit code 1, if a finished bulk upgrade has left grains behind.
pub(crate) fn verdict(status: &UpgradeStatus) -> Result<(), Failure> {
    let (kind, failed, left) = (&status.r#type, status.counts.failed, status.counts.left);
    if failed > 0 {
        let stay = if failed == 1 {
            "grain failed to upgrade and still runs its previous revision"
        } else {
            "grains failed to upgrade and still run their previous revision"
        };
        return Err(Failure::Refused(format!(
            "{failed} {stay}; run `granary inspect {kind}/KEY` for the cause"
        )));
    }
    if left > 0 {
        return Err(Failure::Refused(format!(
            "the upgrade stopped with {left} grains remaining, which will upgrade on their next call; see the host's log"
        )));
    }
    Ok(())
}

/// A bulk upgrade's figures in one line.
fn line(status: &UpgradeStatus) -> String {
    let UpgradeCounts {
        moved,
        failed,
        left,
        held_back,
        ..
    } = status.counts;
    let held = (held_back > 0).then(|| format!(", held back by tasks {held_back}"));
    format!(
        "moved {moved}, failed {failed}, left {left}{}",
        held.unwrap_or_default()
    )
}

/// The failures, a line each, with a last line for those that aren't shown.
fn failures(status: &UpgradeStatus) -> Vec<String> {
    let shown = &status.failures[..status.failures.len().min(FAILURES_SHOWN)];
    let mut lines = Vec::from_iter(failure_lines(&status.r#type, "stays", shown));
    let more = status.counts.failed.saturating_sub(lines.len() as u64);
    if more > 0 {
        lines.push(format!("  and {more} more"));
    }
    lines.extend(status.held.iter().take(FAILURES_SHOWN).map(|held| {
        let (kind, key, reason) = (&status.r#type, escape::key(&held.key), escape::line(&held.reason));
        format!("  {kind}/{key} is held back on revision {}: {reason}", held.revision)
    }));
    lines
}

/// A line for each grain. A reason can be a whole stack trace, and usually all grains have the same, so it is not repeated.
pub(crate) fn failure_lines(kind: &str, verb: &str, failures: &[UpgradeFailure]) -> impl Iterator<Item = String> {
    failures.iter().enumerate().map(move |(at, failure)| {
        let (key, revision, code) = (escape::key(&failure.key), failure.revision, &failure.code);
        let head = format!("  {kind}/{key} {verb} on revision {revision}");
        if failures[..at]
            .last()
            .is_some_and(|last| last.code == *code && last.reason == failure.reason)
        {
            format!("{head} for the same reason")
        } else {
            format!("{head}: {code}: {}", escape::indented(&failure.reason))
        }
    })
}

fn bar(status: &UpgradeStatus) -> String {
    let total = status.counts.total.max(1);
    let done = (status.counts.moved + status.counts.failed + status.counts.held_back).min(total);
    let full = (BAR_WIDTH * done / total) as usize;
    format!("[{:.<30}] {}", "#".repeat(full), line(status))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::document::parsed;

    fn status(moved: u64, failed: u64, left: u64) -> UpgradeStatus {
        let failures: Vec<Value> = (0..failed.min(100))
            .map(|n| json!({ "key": format!("k{n}"), "revision": 1, "code": "trap", "reason": "it trapped" }))
            .collect();
        parsed(json!({
            "type": "counter", "revision": 2, "total": moved + failed + left, "moved": moved, "failed": failed,
            "left": left, "running": left > 0, "failures": failures,
        }))
    }

    #[test]
    fn a_bar_shows_what_is_done_and_what_is_left() {
        assert_eq!(
            bar(&status(50, 25, 25)),
            "[######################........] moved 50, failed 25, left 25"
        );
        assert!(bar(&status(0, 0, 0)).starts_with("[....."));
        assert!(bar(&status(3, 0, 0)).starts_with(&format!("[{}]", "#".repeat(30))));
    }

    #[test]
    fn the_first_failures_are_listed_and_the_others_counted() {
        assert_eq!(failures(&status(5, 0, 0)), [""; 0]);
        let mut three = status(5, 3, 0);
        three.failures[2].reason = "bang".to_owned();
        let expected = [
            "  counter/k0 stays on revision 1: trap: it trapped",
            "  counter/k1 stays on revision 1 for the same reason",
            "  counter/k2 stays on revision 1: trap: bang",
        ];
        assert_eq!(failures(&three), expected);
        let lines = failures(&status(5, 112, 0));
        assert_eq!((lines.len(), lines[10].as_str()), (11, "  and 102 more"));
    }

    #[test]
    fn any_failure_is_exit_code_1() {
        assert!(verdict(&status(5, 0, 0)).is_ok());
        for (failed, left) in [(1, 0), (2, 0), (0, 3)] {
            assert_eq!(
                verdict(&status(5, failed, left)).map_err(|failure| failure.code()),
                Err(1)
            );
        }
    }
}
