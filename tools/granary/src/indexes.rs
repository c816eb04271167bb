//! `granary indexes`: the state of a type's indexes, and waiting until they are complete.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use granary_api::rows::{Duplicate, IndexStatus, Indexes as Status, Missing};
use ureq::http::Method;

use crate::address::segment;
use crate::client::{Answer, Client};
use crate::output::{Format, counted};
use crate::progress::Progress;
use crate::row_upgrades::{BLOCKED_TIMEOUT, RowUpgrades, STALL_TIMEOUT, Stage, stuck_and_held_back};
use crate::workers::{retrying, when_ready};
use crate::{Failure, Target, escape, table, units};

const INTERVAL: Duration = Duration::from_millis(250);

/// Show whether a type's indexes are complete, and what they lack
#[derive(Args, Debug)]
pub(crate) struct Indexes {
    /// Grain type
    #[arg(value_name = "TYPE")]
    kind: String,
    /// Wait until all indexes are complete and the upgrades for their rows have ended; fail if duplicates or stuck grains prevent that, or after two minutes without progress
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Indexes {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = Client::new(&self.target);
        let mut answer = when_ready(|| fetch(&client, &self.kind))?;
        let obstacle = match self.wait {
            true => self.wait_until_complete(&client, &mut answer)?,
            false => None,
        };
        let status: Status = answer.read()?;
        self.format.print(&answer.text, || report(&status).join("\n"));
        obstacle.map_or(Ok(()), |obstacle| Err(Failure::Refused(obstacle)))
    }

    /// Leaves the last status in `answer`. Returns why the indexes will not become complete, if so.
    fn wait_until_complete(&self, client: &Client, answer: &mut Answer) -> Result<Option<String>, Failure> {
        let progress = Progress::new(format!("waiting for the indexes of {}", self.kind));
        let (mut last, mut advanced, mut upgrades) = (None, Instant::now(), RowUpgrades::default());
        let mut told = BTreeSet::new();
        loop {
            let status: Status = answer.read()?;
            let summary = match (incomplete(&status), upgrades.stage(client, &status)) {
                (Some(summary), _) => summary,
                (None, Stage::Running) => format!("{} to upgrade", counted(status.outdated, "grain")),
                (None, Stage::Done) => return Ok(None),
                (None, Stage::Failed(why)) => return Ok(Some(why)),
                (None, Stage::HeldBack(warning)) => {
                    progress.note(format_args!("granary: warning: {warning}"));
                    return Ok(None);
                }
            };
            let position = Some(position(&status));
            if position != last {
                (last, advanced) = (position, Instant::now());
            }
            if advanced.elapsed() >= BLOCKED_TIMEOUT
                && let Some(obstacle) = obstacle(client, &status)
            {
                return Ok(Some(obstacle));
            }
            for why in
                unchecked(&status).filter(|why| advanced.elapsed() >= BLOCKED_TIMEOUT && told.insert(why.clone()))
            {
                progress.note(format_args!("granary: {why}"));
            }
            if advanced.elapsed() >= STALL_TIMEOUT {
                let time = units::span(STALL_TIMEOUT);
                return Ok(Some(format!("no progress for {time}: {summary}")));
            }
            progress.say(format!("indexing {}: {summary}", self.kind));
            std::thread::sleep(INTERVAL);
            *answer = retrying(|| fetch(client, &self.kind))?;
        }
    }
}

/// The line for a deploy that leaves indexes incomplete. `None` also for a type without a row.
pub(crate) fn note_after_deploy(client: &Client, kind: &str) -> Option<String> {
    let status: Status = fetch(client, kind).ok()?.read().ok()?;
    // The indexes of a new type are incomplete only for the moment that hosts take to create them.
    let summary = incomplete(&status).filter(|_| status.revision > 1 || status.rows > 0)?;
    let why = unchecked(&status)
        // The part before the colon repeats the summary.
        .find_map(|why| Some(format!("; {}", why.split_once(": ")?.1)))
        .unwrap_or_default();
    Some(format!(
        "indexes are still incomplete: {summary}{why}; follow them with `granary indexes {kind} --wait`"
    ))
}

/// Why an index is incomplete, on one line.
pub(crate) fn reason(missing: &Missing) -> String {
    let detail = escape::line(&missing.detail);
    match missing.keys.is_empty() {
        true => detail,
        false => format!("{detail} (such as {})", keys(&missing.keys)),
    }
}

fn fetch(client: &Client, kind: &str) -> Result<Answer, Failure> {
    client.send(Method::GET, &format!("/v1/indexes/{}", segment(kind)), Vec::new())
}

/// What changes as long as the work advances. Not `progress` of an index that waits for grains, which new rows raise too.
fn position(status: &Status) -> (u64, Vec<(bool, usize, Option<u64>)>) {
    let of_index = |index: &IndexStatus| {
        let built = lacks(index, "building").then(|| index.progress.to_bits());
        (index.complete, index.duplicates.len(), built)
    };
    let count = if status.counting { status.rows } else { status.outdated };
    (count, status.indexes.iter().map(of_index).collect())
}

fn lacks(index: &IndexStatus, reason: &str) -> bool {
    index.missing.iter().any(|missing| missing.reason == reason)
}

/// What the hosts say about the unique indexes that wait for their check. That names a host which holds it up.
fn unchecked(status: &Status) -> impl Iterator<Item = String> {
    let waiting = status.indexes.iter().filter(|index| index.duplicates.is_empty());
    let missing = waiting.flat_map(|index| &index.missing);
    missing.filter(|missing| missing.reason == "duplicates").map(reason)
}

/// What the operator has to remove before the indexes can become complete.
fn obstacle(client: &Client, status: &Status) -> Option<String> {
    let kind = &status.kind;
    let mut open = status.indexes.iter().filter(|index| !index.complete);
    if let Some(index) = open.clone().find(|index| !index.duplicates.is_empty()) {
        return Some(format!(
            "the unique index `{}` has duplicates: change or delete all but one grain of each value",
            escape::line(&index.name)
        ));
    }
    let index = open.find(|index| lacks(index, "grains"))?;
    let (stuck, _) = stuck_and_held_back(client, kind)?;
    (stuck > 0).then(|| {
        format!(
            "the index `{}` lacks {} that failed to upgrade: run `granary inspect {kind}/KEY` for the cause",
            escape::line(&index.name),
            counted(stuck, "grain")
        )
    })
}

/// The incomplete indexes with their progress; `None` if there are none.
fn incomplete(status: &Status) -> Option<String> {
    let open = status.indexes.iter().filter(|index| !index.complete);
    let parts: Vec<String> = open
        .map(|index| format!("{} ({})", escape::line(&index.name), state(index)))
        .collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

fn state(index: &IndexStatus) -> String {
    match index.duplicates.is_empty() {
        true if lacks(index, "duplicates") => "not checked yet".to_owned(),
        // Rounded down, so that an index that lacks rows never shows 100 %.
        true => format!("{:.1} %", (index.progress * 1000.0).floor() / 10.0),
        false => "has duplicates".to_owned(),
    }
}

fn report(status: &Status) -> Vec<String> {
    let mut head = format!(
        "{} revision {}: {}",
        status.kind,
        status.revision,
        counted(status.rows, "row")
    );
    head.extend((status.outdated > 0).then(|| format!(", {} from earlier revisions", status.outdated)));
    let row = |index: &IndexStatus| {
        let kind = if index.unique { "unique" } else { "index" };
        let state = match index.complete {
            true => "complete".to_owned(),
            false => format!("incomplete, {}", state(index)),
        };
        [format!("{kind:<6} {}({})", index.name, index.fields.join(", ")), state]
    };
    let rows = table::left(&Vec::from_iter(status.indexes.iter().map(row)));
    let mut lines = vec![head];
    for (index, row) in status.indexes.iter().zip(rows) {
        lines.push(row);
        lines.extend(index.missing.iter().map(|missing| format!("  {}", reason(missing))));
        lines.extend(index.duplicates.iter().map(duplicate));
        if status.outdated > 0 && !index.duplicates.is_empty() {
            lines.push("  the values of grains that have yet to be upgraded may still change".to_owned());
        }
    }
    lines
}

fn duplicate(duplicate: &Duplicate) -> String {
    let values = Vec::from_iter(duplicate.values.iter().map(|value| escape::line(value.get())));
    format!("  {} is held by {}", values.join(", "), keys(&duplicate.keys))
}

fn keys(keys: &[String]) -> String {
    Vec::from_iter(keys.iter().map(|key| escape::key(key))).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_says_what_each_index_lacks() {
        let text = r#"{"type": "customer", "revision": 3, "rows": 10000, "outdated": 1, "counting": false, "indexes": [
            {"name": "byAge", "fields": ["age"], "unique": false, "complete": false, "progress": 0.9999,
             "missing": [{"reason": "grains", "detail": "1 grain is outdated", "keys": ["c\n9"]}], "duplicates": []},
            {"name": "byEmail", "fields": ["email"], "unique": true, "complete": false, "progress": 1.0,
             "missing": [], "duplicates": [{"values": ["a@example.com"], "keys": ["c-1", "c-7"]}]}]}"#;
        let status: Status = serde_json::from_str(text).unwrap();
        assert_eq!(
            report(&status),
            [
                "customer revision 3: 10000 rows, 1 from earlier revisions",
                "index  byAge(age)      incomplete, 99.9 %",
                r#"  1 grain is outdated (such as "c\n9")"#,
                "unique byEmail(email)  incomplete, has duplicates",
                r#"  "a@example.com" is held by c-1, c-7"#,
                "  the values of grains that have yet to be upgraded may still change",
            ]
        );
        assert_eq!(incomplete(&status).unwrap(), "byAge (99.9 %), byEmail (has duplicates)");
    }
}
