//! What `granary deploy` and `granary rollback` share: their checks' flags, the request, and its result.

mod apps;
mod findings;

pub(crate) use self::apps::is_app;

use std::time::Duration;

use clap::Args;
use granary_api::deploys::{ChangeReport, DeployList, TypeChange};
use granary_api::modules::{DryRunReport, Module};
use granary_api::problem::Problem;
use granary_host::wasm::debug_remedy;
use ureq::http::Method;

use crate::address::segment;
use crate::client::{Answer, COMPILE_TIME_LIMIT, Client, parse};
use crate::document::Document;
use crate::output::{Format, note, out};
use crate::progress::Progress;
use crate::{Failure, Target, bulk_upgrade, footprint, indexes, units};

type Changed = TypeChange<Document<Module>, Document<DryRunReport>>;

/// What a deploy or a rollback checks first, and which findings it accepts.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Checks {
    /// Change nothing: try copies of all grains, and report failures, dropped data and pending work that would not fit
    #[arg(long, conflicts_with = "now")]
    dry_run: bool,
    /// Try about this many grains of each type [default: 20; all in a dry run]
    #[arg(long, value_name = "COUNT")]
    sample: Option<u32>,
    /// Time limit for each type's grains, and for counting pending work [default: 2s and 10s; 60s in a dry run]
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    timeout: Option<Duration>,
    /// Accept the breaking changes of this method, topic or setting
    #[arg(long, value_name = "TYPE.NAME", value_delimiter = ',')]
    allow: Vec<String>,
    /// Accept all breaking changes except one of the rules, and the dead letters that follow from them
    #[arg(long)]
    allow_breaking: bool,
    /// Accept that pending messages, schedules and callbacks become dead letters
    #[arg(long)]
    allow_dead_letters: bool,
    /// Accept that grains stay on their revision
    #[arg(long)]
    allow_stuck: bool,
    /// Accept that the application lacks grants, origins, values or secrets. A rollback always does
    #[arg(long)]
    allow_missing: bool,
}

/// The types to change.
pub(crate) enum Plan {
    Deploy(Vec<(String, Vec<u8>)>),
    /// Each with the revision that must be current, if that is known.
    Rollback(Vec<(String, Option<u32>)>),
}

/// A deploy or a rollback.
pub(crate) struct Change<'a> {
    pub(crate) plan: Plan,
    pub(crate) checks: &'a Checks,
    /// Whether to upgrade every grain afterwards.
    pub(crate) now: bool,
    pub(crate) format: Format,
    pub(crate) target: &'a Target,
    /// Whether the host is in this process, and so cannot become unreachable.
    pub(crate) is_local: bool,
}

impl Checks {
    /// For `granary dev`, where callers and states have to follow the code.
    pub(crate) fn permissive() -> Checks {
        Checks {
            allow_breaking: true,
            allow_stuck: true,
            allow_missing: true,
            ..Checks::default()
        }
    }

    /// The query parameters, each after an `&`.
    fn query(&self) -> String {
        let flags = [
            ("dry_run", self.dry_run),
            ("allow_breaking", self.allow_breaking),
            ("allow_dead_letters", self.allow_dead_letters),
            ("allow_stuck", self.allow_stuck),
            ("allow_missing", self.allow_missing),
        ];
        let mut query = String::new();
        query.extend(
            flags
                .iter()
                .filter(|(_, is_set)| *is_set)
                .map(|(name, _)| format!("&{name}=true")),
        );
        if !self.allow.is_empty() {
            query += &format!("&allow={}", segment(&self.allow.join(",")));
        }
        query.extend(self.sample.map(|count| format!("&sample={count}")));
        query.extend(
            self.timeout
                .map(|timeout| format!("&timeout_ms={}", timeout.as_millis())),
        );
        query
    }
}

/// The history of deploys.
pub(crate) fn history(client: &Client) -> Result<Document<DeployList>, Failure> {
    client.get("/v1/deploys")
}

impl Change<'_> {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (client, patient) = (Client::new(self.target), self.patient_client());
        if let Plan::Deploy(modules) = &self.plan {
            let kinds = Vec::from_iter(modules.iter().map(|(kind, _)| kind.as_str()).filter(|it| !is_app(it)));
            let warning = findings::renamed_type(&history(&client)?.deploys, &kinds);
            warning
                .into_iter()
                .for_each(|warning| note!("granary: warning: {warning}"));
        }
        let ChangeReport { types, apps, .. } = self.request(&patient)?;
        for name in findings::unused_allowances(&types, self.checks) {
            note!("granary: --allow {name} matches no breaking change");
        }
        if self.checks.dry_run {
            for changed in &types {
                (self.format).print(&changed.check, || {
                    findings::lines(&changed.check, &self.plan).join("\n")
                });
            }
            let lacks = apps::report(&apps, &self);
            return findings::dry_run_verdict(&types, self.checks, &self.plan).and(lacks);
        }
        // Every type is upgraded and reported, even if an earlier one leaves grains behind.
        let results: Vec<_> = types.into_iter().map(|changed| self.finish(&client, changed)).collect();
        for line in crate::tasks::stalled_lines(crate::tasks::stalled(&client)) {
            note!("granary: {line}");
        }
        results.into_iter().chain([apps::report(&apps, &self)]).collect()
    }

    /// The client for requests that compile. Only the host knows whether a compilation takes too long, because its
    /// limit is on CPU time.
    fn patient_client(&self) -> Client {
        let types = match &self.plan {
            Plan::Deploy(modules) => modules.len(),
            Plan::Rollback(types) => types.len(),
        };
        let each = COMPILE_TIME_LIMIT.saturating_add(self.checks.timeout.unwrap_or(Duration::from_secs(60)));
        let mut client = Client::new(self.target).waiting_longer(each.saturating_mul(types as u32 + 1));
        client.time_limit.take_if(|_| self.is_local);
        client
    }

    fn request(&self, client: &Client) -> Result<ChangeReport<Changed>, Failure> {
        let (path, items, body, doing) = match &self.plan {
            Plan::Deploy(modules) => {
                let items = modules
                    .iter()
                    .map(|(kind, bytes)| format!("{}:{}", segment(kind), bytes.len()));
                let body: Vec<u8> = modules.iter().flat_map(|(_, bytes)| bytes).copied().collect();
                let doing = format!("uploading, compiling and checking {}", units::size(body.len() as u64));
                ("/v1/deploys?modules", Vec::from_iter(items), body, doing)
            }
            Plan::Rollback(types) => {
                let from = |from: &Option<u32>| from.map(|from| format!(":{from}")).unwrap_or_default();
                let items = types
                    .iter()
                    .map(|(kind, revision)| format!("{}{}", segment(kind), from(revision)));
                (
                    "/v1/deploys/rollback?types",
                    items.collect(),
                    Vec::new(),
                    "checking the rollback".to_owned(),
                )
            }
        };
        let progress = Progress::new(doing);
        let path = format!("{path}={}{}", items.join(","), self.checks.query());
        let answer = client
            .answer(Method::POST, &path, body)
            .map_err(|failure| match failure {
                Failure::Unreachable(what) if !self.checks.dry_run => Failure::Unreachable(format!(
                    "{what}\n  either all types have changed or none: `granary deploys` shows which"
                )),
                failure => failure,
            })?;
        drop(progress);
        match answer.status.is_success() {
            true => answer.read(),
            false => Err(self.refusal(&answer)),
        }
    }

    /// The failure to report for a change that the host refused.
    fn refusal(&self, answer: &Answer) -> Failure {
        let problem = answer.read::<Problem<'_>>().ok();
        let report = problem.and_then(|problem| parse::<ChangeReport<Changed>>(problem.error?.get()).ok());
        let apps = report.iter().flat_map(|it| &it.apps);
        apps.flat_map(apps::warnings).for_each(|line| note!("{line}"));
        match (report, &self.plan) {
            (Some(report), _) => Failure::Refused(findings::refusal(
                (&report.types, apps::remedies(&report.apps, self)),
                self.checks,
                &self.plan,
                &answer.code(),
            )),
            (None, Plan::Deploy(modules)) => {
                let largest = modules.iter().map(|(_, bytes)| bytes).max_by_key(|bytes| bytes.len());
                with_debug_size(answer.refusal(), largest.and_then(|bytes| debug_remedy(bytes)))
            }
            (None, Plan::Rollback(_)) => answer.refusal(),
        }
    }

    /// Tells which revision is current now and what the checks have found, and upgrades the grains if that is asked for.
    fn finish(&self, client: &Client, changed: Changed) -> Result<(), Failure> {
        let (mut current, kind) = (changed.module, &changed.check.r#type);
        let (was, is_deploy) = match self.plan {
            Plan::Deploy(_) if changed.changed => ("deployed", true),
            Plan::Deploy(_) => ("is already current", true),
            Plan::Rollback(_) => ("is current again", false),
        };
        let has_grains = !is_app(kind);
        let trial = (is_deploy && has_grains).then(|| footprint::measure(client, kind));
        if !self.format.is_json() {
            let hash = &current.blake3;
            out!(
                "{kind} revision {} {was} ({})",
                current.revision,
                hash.get(..12).unwrap_or(hash)
            );
            for line in trial.iter().flat_map(footprint::Trial::lines) {
                out!("{line}");
            }
        }
        if findings::is_notable(&changed.check, &self.plan) {
            note!(
                "granary: warning: {}",
                findings::lines(&changed.check, &self.plan).join("\n")
            );
        } else if let Some(line) = findings::held_line(&changed.check) {
            note!("granary: {line}");
        }
        let upgrade = (self.now && has_grains)
            .then(|| bulk_upgrade::run(client, kind, self.format))
            .transpose()?;
        let verdict = upgrade.as_deref().map_or(Ok(()), bulk_upgrade::verdict);
        if has_grains && let Some(line) = indexes::note_after_deploy(client, kind) {
            note!("granary: {line}");
        }
        if self.format.is_json() {
            if let Some(trial) = trial {
                current.json["footprint"] = trial.footprint.map(|it| it.json).into();
                if let Some(error) = trial.error {
                    current.json["trial_error"] = error.into();
                }
            }
            current.json["upgrade"] = upgrade.map(|upgrade| upgrade.json).into();
            current.json["check"] = changed.check.json.clone();
            out!("{current}");
        }
        verdict
    }
}

/// A host that refuses a module for its size speaks of debug information, but cannot count it.
fn with_debug_size(failure: Failure, debug: Option<String>) -> Failure {
    match (failure, debug) {
        (Failure::Refused(said), Some(debug)) if said.contains("debug information") && !said.contains(&debug) => {
            Failure::Refused(format!("{said}\n  {debug}"))
        }
        (failure, _) => failure,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_module_that_is_too_large_for_its_debug_information_is_told_so() {
        let told = |detail: &str, debug: Option<&str>| {
            with_debug_size(Failure::Refused(detail.to_owned()), debug.map(str::to_owned)).to_string()
        };
        let counted = "9 of the 10 bytes are debug information";
        assert!(
            told("too large: debug information can be stripped", Some(counted)).ends_with(&format!("\n  {counted}"))
        );
        assert!(!told("too large: debug information can be stripped", None).contains("of the 10"));
        assert!(!told("a function is too long", Some(counted)).contains(counted));
        assert_eq!(told(counted, Some(counted)).matches(counted).count(), 1);
    }

    #[test]
    fn an_upload_outwaits_the_hosts_own_limit_on_compiling() {
        let mut change = Change {
            plan: Plan::Deploy(vec![Default::default(); 2]),
            checks: &Checks::default(),
            now: false,
            format: Format::default(),
            target: &Target::of_folder(Path::new("data")),
            is_local: true,
        };
        assert_eq!(change.patient_client().time_limit, None);
        change.is_local = false;
        let hosts_limit = granary_host::wasm::CompilerConfig::default().deadline * 10;
        assert!(change.patient_client().time_limit > Some(hosts_limit * 2));
    }
}
