//! `granary deploy --dry-run`, and the sample that every other deploy checks first.

use std::time::Duration;

use clap::Args;
use granary_api::modules::{DroppedField, DryRunReport};
use ureq::http::Method;

use crate::address::segment;
use crate::client::{Answer, COMPILE_TIME_LIMIT, Client};
use crate::output::{Format, note};
use crate::progress::Progress;
use crate::{Failure, Target, escape, units};

/// What a plain deploy checks: enough to notice a renamed field, and quick.
const DEPLOY_SAMPLE: &str = "sample=20&timeout_ms=2000";
/// Failures that are shown; the host reports more.
const FAILURES_SHOWN: usize = 10;

/// The flags of `granary deploy` for a dry run.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct DryRun {
    /// Deploy nothing: upgrade copies of the grains, and report failures and data that would be dropped
    #[arg(long = "dry-run", conflicts_with = "now")]
    pub(crate) is_requested: bool,
    /// Limit the dry run to about this many grains [default: all]
    #[arg(long, value_name = "COUNT", requires = "is_requested")]
    sample: Option<u32>,
    /// Stop the dry run after this long [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = units::duration, requires = "is_requested")]
    timeout: Option<Duration>,
}

impl DryRun {
    /// Prints the report. Fails if a grain would stay behind or lose undeclared data, or requested grains were not tried.
    pub(crate) fn run(
        self,
        target: &Target,
        (kind, module): (&str, Vec<u8>),
        allow_breaking: bool,
        format: Format,
    ) -> Result<(), Failure> {
        let timeout = self.timeout.unwrap_or(Duration::from_secs(60));
        let sample = self.sample.map(|count| format!("&sample={count}")).unwrap_or_default();
        let query = format!("timeout_ms={}{sample}", timeout.as_millis());
        let client = Client::new(target)
            .waiting_longer(timeout)
            .waiting_longer(COMPILE_TIME_LIMIT);
        let answer = request(&client, kind, module, allow_breaking, &query)?;
        if !answer.status.is_success() {
            return Err(answer.refusal());
        }
        let report: DryRunReport = answer.read()?;
        format.print(&answer.text, || lines(&report, kind).join("\n"));
        if has_problems(&report) {
            let what = "the deploy would leave grains behind or drop undeclared data; nothing was deployed";
            return Err(Failure::Refused(what.to_owned()));
        }
        if !report.skipped.is_empty() {
            let what = "some grains were not checked; retry, raise --timeout or pass --sample";
            return Err(Failure::Refused(what.to_owned()));
        }
        Ok(())
    }
}

/// Tries a module on a few grains and warns of problems. Fails only if the host cannot compile the module.
pub(crate) fn warn(client: &Client, kind: &str, module: &[u8], allow_breaking: bool) -> Result<(), Failure> {
    let path = format!("/v1/modules/{}", segment(kind));
    if !client.answer(Method::GET, &path, Vec::new())?.status.is_success() {
        return Ok(());
    }
    let answer = match request(client, kind, module.to_vec(), allow_breaking, DEPLOY_SAMPLE) {
        Ok(answer) if answer.code() == "bad_module" => return Err(answer.refusal()),
        Ok(answer) => answer,
        // The deploy itself will report a host that is unreachable.
        Err(_) => return Ok(()),
    };
    // An older host has no dry run, and the deploy repeats any other refusal.
    if let Ok(report) = answer.read::<DryRunReport>()
        && has_problems(&report)
    {
        note!("granary: warning: {}", lines(&report, kind).join("\n"));
        note!(
            "  deploying anyway; `granary rollback {kind}` restores grains that have had no write since their upgrade"
        );
    }
    Ok(())
}

fn request(client: &Client, kind: &str, module: Vec<u8>, allow_breaking: bool, query: &str) -> Result<Answer, Failure> {
    let _progress = Progress::new(format!("compiling {kind} and upgrading copies of its grains"));
    let path = format!(
        "/v1/modules/{}/dry-run?allow_breaking={allow_breaking}&{query}",
        segment(kind)
    );
    client.answer(Method::POST, &path, module)
}

fn has_problems(report: &DryRunReport) -> bool {
    report.failed > 0 || report.drops.iter().flatten().any(|dropped| !dropped.declared)
}

fn lines(report: &DryRunReport, kind: &str) -> Vec<String> {
    let DryRunReport { checked, failed, .. } = report;
    let mut lines = vec![format!("{kind}: checked {checked}, {failed} would fail to upgrade")];
    if *checked == 0 {
        lines[0] += " (no grain has a state on another module)";
    }
    let shown = report.failures.iter().take(FAILURES_SHOWN);
    let more = failed.saturating_sub(shown.len() as u64);
    for failure in shown {
        let (key, reason) = (escape::key(&failure.key), escape::indented(&failure.reason));
        let (revision, code) = (failure.revision, &failure.code);
        lines.push(format!(
            "  {kind}/{key} would stay on revision {revision}: {code}: {reason}"
        ));
    }
    lines.extend((more > 0).then(|| format!("  and {more} more")));
    for DroppedField {
        field,
        declared,
        grains,
        example,
    } in report.drops.iter().flatten()
    {
        let declared = if *declared { " (declared)" } else { "" };
        lines.push(format!(
            "  the data in `{}` would be dropped{declared} from {grains} of {checked}, such as {kind}/{}",
            escape::line(field),
            escape::key(example)
        ));
    }
    if report.drops.is_none() {
        lines.push("  dropped fields are unknown: the module's SDK does not report them".to_owned());
    }
    lines.extend(
        report
            .skipped
            .iter()
            .map(|why| format!("  not all grains were checked: {why}")),
    );
    lines
}
