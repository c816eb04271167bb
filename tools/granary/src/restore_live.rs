//! `granary restore --type` and `--grain`: brings archived states back into a running cluster.

use std::collections::BTreeMap;
use std::io::{IsTerminal, stdin};

use clap::Args;
use granary_api::states::{RestorePage, RestoreSummary};
use granary_host::archive::format_time;
use serde_json::json;
use ureq::http::Method;

use crate::address::{Address, segment};
use crate::client::Client;
use crate::history::patiently;
use crate::output::{Format, note, note_part};
use crate::progress::Progress;
use crate::when::{moment, position};
use crate::{Failure, Target, escape};

/// The flags of `granary restore` for a running cluster.
#[derive(Args, Debug)]
#[command(next_help_heading = "Restoring into a running cluster")]
#[command(group = clap::ArgGroup::new("live").args(["kind", "grain"]))]
pub(crate) struct Live {
    /// Restore all grains of this type from the cluster's archive
    #[arg(long = "type", value_name = "TYPE", requires = "at")]
    kind: Option<String>,
    /// Restore this grain from the cluster's archive
    #[arg(long, value_name = "TYPE/KEY")]
    grain: Option<Address>,
    /// Restore the grain to this commit instead of a time: its number, or its position from `granary history`
    #[arg(long, value_name = "COMMIT", value_parser = position, requires = "grain", conflicts_with = "at")]
    commit: Option<String>,
    /// Delete grains that did not exist at that time, instead of keeping them
    #[arg(long, requires = "live")]
    delete_new: bool,
    /// Show what would be restored, but change nothing
    #[arg(long, requires = "live")]
    dry_run: bool,
    /// Restore a type without asking for confirmation
    #[arg(long, requires = "live")]
    yes: bool,
}

impl Live {
    pub(crate) fn run(self, at_ms: Option<u64>, target: &Target, format: Format) -> Result<(), Failure> {
        let (client, when) = (Client::for_states(target), moment(at_ms, self.commit.as_deref()));
        if when.is_empty() {
            return Err(Failure::Usage("--grain needs --at TIME or --commit COMMIT".to_owned()));
        }
        let options = format!("delete_new={}{when}", self.delete_new);
        let path = match (&self.grain, &self.kind) {
            (Some(grain), _) => format!("/v1/restore/{}?{options}", grain.segments()),
            (None, kind) => format!(
                "/v1/restore/{0}?confirm={0}&{options}",
                segment(kind.as_deref().unwrap_or_default())
            ),
        };
        if let Some(kind) = self.kind.as_ref().filter(|_| !self.yes && !self.dry_run) {
            confirm(kind, || restore(&client, &path, true))?;
        }
        let report = restore(&client, &path, self.dry_run)?;
        format.print(json!(report), || summary(&report, self.dry_run));
        match (report.failed, self.dry_run) {
            (0, _) => Ok(()),
            (_, true) => Err(Failure::Refused("some grains cannot be restored".to_owned())),
            (_, false) => Err(Failure::Refused(
                "some grains were not restored: remove the causes above, then run the command again or retry them with --grain".to_owned(),
            )),
        }
    }
}

fn confirm(kind: &str, plan: impl FnOnce() -> Result<RestoreSummary, Failure>) -> Result<(), Failure> {
    let warning = format!("this overwrites the grains of `{kind}`");
    if !stdin().is_terminal() {
        return Err(Failure::Usage(format!(
            "{warning}: pass --dry-run to see how many, or --yes to confirm"
        )));
    }
    note!("{}", summary(&plan()?, true));
    note_part!("granary: {warning}. Enter the type's name to confirm: ");
    let mut entered = String::new();
    match stdin().read_line(&mut entered) {
        Ok(_) if entered.trim() == kind => Ok(()),
        _ => Err(Failure::Refused("not confirmed; nothing was restored".to_owned())),
    }
}

/// Requests page after page, and adds up their counts.
fn restore(client: &Client, path: &str, is_dry: bool) -> Result<RestoreSummary, Failure> {
    let work = if is_dry { "checking" } else { "restoring" };
    let (progress, mut total, mut cursor) = (Progress::new(work), RestoreSummary::default(), String::new());
    let mut taken = BTreeMap::new();
    loop {
        let page = request_page(client, &format!("{path}&dry_run={is_dry}{cursor}"), &mut taken);
        let page = page.inspect_err(|_| {
            if !is_dry && !cursor.is_empty() {
                progress.note(format_args!(
                    "granary: the type is only partly restored: run the command again"
                ));
            }
        })?;
        total.replaced += page.summary.replaced;
        total.recreated += page.summary.recreated;
        total.kept += page.summary.kept;
        total.deleted += page.summary.deleted;
        total.failed += page.summary.failed;
        total.tasks_killed += page.summary.tasks_killed;
        total.point_ms = page.summary.point_ms;
        for failure in &page.failures {
            progress.note(format_args!(
                "granary: key {}: {}",
                json!(failure.key),
                escape::indented(&failure.detail)
            ));
        }
        let done: u64 = counts(&total).iter().map(|(count, _)| count).sum();
        progress.say(format!("{work}: {done} grains"));
        let Some(next) = page.next else { return Ok(total) };
        cursor = format!("&cursor={}", segment(&next));
    }
}

/// Requests one page. In a dry run, it repeats one that takes a unique value which earlier pages have `taken`.
fn request_page(client: &Client, path: &str, taken: &mut BTreeMap<String, String>) -> Result<RestorePage, Failure> {
    let mut conflicts = BTreeMap::new();
    loop {
        let (flag, body) = match conflicts.is_empty() {
            true => ("", String::new()),
            false => ("&taken=true", json!(conflicts).to_string()),
        };
        let answer = patiently(client, &Method::POST, &format!("{path}{flag}"), body.as_bytes())?;
        if !answer.status.is_success() {
            return Err(answer.refusal());
        }
        let (mut page, known) = (answer.read::<RestorePage>()?, conflicts.len());
        for (digest, key) in &page.taken {
            conflicts.extend(taken.get_key_value(digest).filter(|(_, first)| *first != key));
        }
        if conflicts.len() == known {
            taken.extend(std::mem::take(&mut page.taken));
            return Ok(page);
        }
    }
}

/// The counts of a report, and what each means.
fn counts(report: &RestoreSummary) -> [(u64, &'static str); 5] {
    [
        (report.replaced, "overwritten with their earlier state"),
        (report.recreated, "deleted since, and created again"),
        (report.kept, "created since, and kept (--delete-new deletes them)"),
        (report.deleted, "created since, and deleted"),
        (report.failed, "failed"),
    ]
}

fn summary(report: &RestoreSummary, is_dry: bool) -> String {
    let mut lines = if is_dry {
        "dry run; a restore would have these results"
    } else {
        "restored"
    }
    .to_owned();
    if let Some(point_ms) = report.point_ms {
        lines += &format!(" (recovery point {})", format_time(point_ms));
    }
    let killed = (report.tasks_killed, "unfinished tasks of these grains killed");
    for (count, meaning) in counts(report).into_iter().chain([killed]) {
        if count > 0 {
            lines += &format!("\n{count:>9}  {meaning}");
        }
    }
    lines
}
