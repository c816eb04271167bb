//! A deploy or a rollback of one or more types: checks their interfaces, their pending work and a sample of their grains,
//! and then switches all of them or none.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use granary_api::apps::AppChange;
use granary_api::modules::{BreakingChange, DryRunReport};
use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainType, Revision};
use granary_runtime::modules::{DEPLOY_TRIES, Deployment, Switch, breaking_change, changed_concurrently};
use granary_schema::compat::{self, Difference};
use granary_schema::description::{RULES_CHANGE, rules_change};
use memchr::memmem;

use super::pending::Narrowings;
use super::{DeployService, Deployed, apps};
use crate::apps::needs::lacking;
use crate::upgrade::{DryRun, DryRunOptions};

/// The grains of each type that a real change tries first: enough to notice a renamed field, and quick.
const SAMPLE: usize = 20;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(60);

/// What a deploy or a rollback checks, and what it accepts.
#[derive(Clone, Debug, Default)]
pub struct ChangeOptions {
    pub is_dry_run: bool,
    /// Tries no grains and counts no pending work.
    pub is_interface_only: bool,
    /// How many grains of each type to try. By default a few, and all in a dry run.
    pub sample: Option<usize>,
    /// The time for the grains of each type, and for counting pending work.
    pub timeout: Option<Duration>,
    /// The accepted breaking changes, each a type and one of its methods, topics or settings.
    pub allowed: BTreeSet<(GrainType, String)>,
    /// Accepts all breaking changes but one of the rules, and the dead letters that follow from them.
    pub allows_breaking: bool,
    /// Accepts pending work that no longer fits, or that could not be counted.
    pub allows_dead_letters: bool,
    /// Accepts grains that would stay on their revision.
    pub allows_stuck: bool,
    /// Accepts that an application lacks grants, values, origins or secrets.
    pub allows_missing: bool,
}

/// The outcome of a deploy or a rollback.
#[derive(Debug)]
pub struct Change {
    pub types: Vec<TypeChange>,
    pub apps: Vec<AppChange>,
    /// Why the change was refused, or would be.
    pub objection: Option<CallFailure>,
    pub is_applied: bool,
}

#[derive(Debug)]
pub struct TypeChange {
    pub from: Option<Revision>,
    pub to: Deployed,
    pub is_changed: bool,
    pub check: DryRunReport,
}

impl DeployService {
    /// Makes these modules the current revisions of their types.
    #[boxed]
    pub async fn deploy_all(
        self: &Arc<Self>,
        modules: &[(GrainType, Bytes)],
        options: &ChangeOptions,
    ) -> Result<Change, CallFailure> {
        for _ in 0..DEPLOY_TRIES {
            let mut switches = Vec::new();
            for (kind, module) in modules {
                let app = apps::uploaded(kind, module).map_err(|failure| naming(kind, modules.len(), failure))?;
                if !options.is_dry_run {
                    self.finish_deletion(kind).await?;
                    if app.is_some() {
                        self.begin_app(kind).await?;
                    }
                }
                let planned = self.modules.plan_deploy(kind, module.clone()).await;
                switches.push(planned.map_err(|failure| naming(kind, modules.len(), failure))?);
            }
            if let Some(change) = self.change(switches, options).await? {
                return Ok(change);
            }
        }
        Err(changed_concurrently())
    }

    /// Returns each type to its previous revision. A type's revision, if given, must be the current one, so that a
    /// repeated request does not go back further.
    #[boxed]
    pub async fn roll_back_all(
        self: &Arc<Self>,
        types: &[(GrainType, Option<Revision>)],
        options: &ChangeOptions,
    ) -> Result<Change, CallFailure> {
        let mut switches = Vec::new();
        for (kind, expected) in types {
            let switch = self.modules.plan_rollback(kind).await?;
            let current = switch.from.as_ref().map(|from| from.revision);
            if let Some(expected) = expected.filter(|expected| Some(*expected) != current) {
                let detail = format!(
                    "revision {} of `{kind}` is not the current one: see `granary deploys`",
                    expected.0
                );
                return Err(CallFailure::before(Code::NoRevision, detail));
            }
            switches.push(switch);
        }
        self.change(switches, options).await?.ok_or_else(changed_concurrently)
    }

    /// Checks and applies a plan. `None` if a type has changed meanwhile.
    async fn change(
        self: &Arc<Self>,
        mut switches: Vec<Switch>,
        options: &ChangeOptions,
    ) -> Result<Option<Change>, CallFailure> {
        if let Some(switch) = switches.iter().find(|switch| switch.to.uses_blobs()) {
            self.blobs.prepare(&switch.to.kind, options.is_dry_run).await?;
        }
        let mut checks: Vec<DryRunReport> = Vec::new();
        for switch in &mut switches {
            // A dry run of the current module shows whether the remaining grains could move to it.
            let has_grains = switch.to.kind.app().is_none() && !options.is_interface_only;
            checks.push(match (switch.is_change() || options.is_dry_run) && has_grains {
                true => {
                    self.try_grains(switch, (options.for_grains(switch), options.for_counting()))
                        .await?
                }
                false => DryRun::default().into_body(&switch.to.kind),
            });
        }
        // After the compilations, so that little work is created between the count and the switch.
        for (check, found) in checks.iter_mut().zip(self.check_interfaces(&switches, options).await?) {
            (check.breaking, check.pending) = (found.breaking, found.pending);
            check.pending_skipped = found.pending_skipped;
        }
        for (switch, check) in switches.iter().zip(&mut checks) {
            check.breaking.extend(reverted_migration(switch, check, options));
            check.breaking.splice(..0, changed_rules(switch, options));
        }
        let apps = self.app_changes(&switches).await?;
        // A rollback must not wait for an administrator.
        let is_strict = !options.allows_missing && switches.iter().any(|switch| switch.module.is_some());
        let lacks = || {
            apps.iter()
                .filter(|_| is_strict)
                .find_map(|app| lacking(&app.name, &app.missing))
        };
        let objection = options.objection(&switches, &checks).or_else(lacks);
        let is_applied = objection.is_none() && !options.is_dry_run;
        let made = match is_applied {
            true => self.modules.apply(switches.clone()).await?,
            false => Some(switches.iter().map(|switch| switch.to.clone()).collect()),
        };
        let Some(made) = made else { return Ok(None) };
        let types = switches
            .iter()
            .zip(made)
            .zip(checks)
            .map(|((switch, to), check)| TypeChange {
                from: switch.from.as_ref().map(|from| from.revision),
                to: to.into(),
                is_changed: switch.is_change(),
                check,
            });
        Ok(Some(Change {
            types: types.collect(),
            apps,
            objection,
            is_applied,
        }))
    }

    /// Finds what each type's callers and pending work would lose.
    async fn check_interfaces(
        self: &Arc<Self>,
        switches: &[Switch],
        options: &ChangeOptions,
    ) -> Result<Vec<DryRunReport>, CallFailure> {
        let mut narrowings = Narrowings::new();
        for Switch { from, to, .. } in switches {
            let Some(from) = from else { continue };
            let mut narrowed = compat::narrowings(&from.contract, &to.contract);
            if narrowed.is_empty() || options.is_interface_only {
                continue;
            }
            let methods = from
                .contract
                .description
                .methods
                .iter()
                .chain(&to.contract.description.methods);
            for name in methods.flat_map(|method| method.names()) {
                narrowed.entry(name.clone()).or_default();
            }
            narrowings.insert(to.kind.clone(), narrowed);
        }
        let timeout = options.for_counting();
        let mut misfits = self.count_misfits(narrowings.clone(), timeout).await;
        let mut checks = Vec::new();
        for switch in switches {
            let kind = &switch.to.kind;
            let skipped = misfits.skipped.iter().filter(|_| narrowings.contains_key(kind));
            checks.push(DryRunReport {
                r#type: kind.as_str().into(),
                breaking: self.breaking_changes(switch, switches, options).await?,
                pending_skipped: skipped.cloned().collect(),
                pending: misfits.work.remove(kind).unwrap_or_default().into_values().collect(),
                ..DryRunReport::default()
            });
        }
        self.check_pins(switches, &mut checks, options, timeout).await?;
        self.check_mounts(switches, &mut checks, |kind, name| options.allows(kind, name))
            .await?;
        Ok(checks)
    }

    /// Refuses to take a method away from a waiting task that may call it, even in a type that rolls back too.
    async fn check_pins(
        self: &Arc<Self>,
        switches: &[Switch],
        checks: &mut [DryRunReport],
        options: &ChangeOptions,
        timeout: Duration,
    ) -> Result<(), CallFailure> {
        let mut open = Vec::new();
        for (Switch { from, .. }, check) in switches.iter().zip(checks) {
            let Some(from) = from else { continue };
            let is_open = |change: &&mut BreakingChange| options.is_open(from, change);
            let changes = Vec::from_iter(check.breaking.iter_mut().filter(is_open));
            open.extend((!changes.is_empty()).then_some((from, changes, &mut check.pending_skipped)));
        }
        let with_tasks = self
            .modules
            .all()
            .into_iter()
            .filter(|it| !open.is_empty() && it.contract.tasks.is_some());
        let pins = self
            .find_pins(with_tasks.map(|it| it.kind.clone()).collect(), timeout)
            .await;
        for ((kind, revision), (count, key)) in &pins.runs {
            let pinned = self
                .modules
                .numbered(&*self.modules.revisions(kind)?, Revision(*revision))
                .await?;
            let code = self.modules.any_bytes(pinned.module).await?;
            for (from, changes, _) in open.iter_mut().filter(|(from, ..)| mentions(&code, from.kind.as_str())) {
                // Older code cannot know what a deploy has added.
                let may_know = |change: &BreakingChange| !change.allowed || pinned.at_ms >= from.at_ms;
                for change in changes
                    .iter_mut()
                    .filter(|change| may_know(change) && mentions(&code, &change.name))
                {
                    change.allowed = false;
                    change.detail += &format!(
                        ", and waiting tasks on revision {revision} of `{kind}` may use it: {count}, such as in {kind}/{key}"
                    );
                }
            }
        }
        open.iter_mut()
            .for_each(|(.., skipped)| skipped.extend(pins.skipped.iter().cloned()));
        Ok(())
    }

    async fn breaking_changes(
        &self,
        switch: &Switch,
        all: &[Switch],
        options: &ChangeOptions,
    ) -> Result<Vec<BreakingChange>, CallFailure> {
        let Some(from) = &switch.from else {
            return Ok(Vec::new());
        };
        let is_allowed = |name: &str| options.allows(&from.kind, name);
        let differences = compat::named_differences(&from.contract, &switch.to.contract);
        let is_rollback = switch.module.is_none();
        let mut changes: Vec<_> = (differences.into_iter())
            .map(|Difference { name, detail }| BreakingChange {
                // A rollback may take back what its deploy has added, unless another type relies on it.
                allowed: is_rollback || is_allowed(&name),
                name,
                detail,
            })
            .collect();
        let mounts = self.apps.configs.mounts();
        let is_lost = |handler: &str| switch.to.contract.handler(handler).is_none();
        for mount in mounts.iter().filter(|it| it.kind == from.kind && is_lost(&it.handler)) {
            if let Some(change) = changes.iter_mut().find(|change| change.name == mount.handler) {
                change.detail += &format!(", and is mounted at `{}`", mount.pattern);
                change.allowed = is_allowed(&change.name);
            }
        }
        let is_open = |change: &BreakingChange| options.is_open(from, change);
        if !is_rollback || !changes.iter().any(is_open) {
            return Ok(changes);
        }
        let modules = &self.modules;
        let stays = |other: &Arc<Deployment>| all.iter().all(|switch| switch.to.kind != other.kind);
        for other in modules
            .all()
            .into_iter()
            .filter(|other| other.at_ms >= from.at_ms)
            .filter(|other| stays(other) && other.kind.app().is_none())
        {
            let code = modules.any_bytes(other.module).await?;
            for change in changes.iter_mut().filter(|change| change.allowed && is_open(change)) {
                if mentions(&code, &change.name) && mentions(&code, from.kind.as_str()) {
                    change.allowed = false;
                    change.detail += &format!(", and revision {} of `{}` may use it", other.revision.0, other.kind);
                }
            }
        }
        Ok(changes)
    }
}

impl ChangeOptions {
    fn allows(&self, kind: &GrainType, name: &str) -> bool {
        self.allows_breaking || self.allowed.contains(&(kind.clone(), name.to_owned()))
    }

    /// Whether a change is to a method, and the operator has not accepted it.
    fn is_open(&self, from: &Deployment, change: &BreakingChange) -> bool {
        !self.allows(&from.kind, &change.name) && from.contract.method(&change.name).is_some()
    }

    fn for_grains(&self, switch: &Switch) -> DryRunOptions {
        // A sample would miss the few grains that have been written since a migration.
        let needs_all = reverted_versions(switch).is_some() && !self.allows(&switch.to.kind, "version");
        let (sample, timeout) = match self.is_dry_run || needs_all {
            true => (None, self.for_counting()),
            false => (Some(SAMPLE), SAMPLE_TIMEOUT),
        };
        DryRunOptions {
            sample: self.sample.or(sample),
            timeout: self.timeout.unwrap_or(timeout),
        }
    }

    /// The time for a check that reads all stored grains or rows.
    fn for_counting(&self) -> Duration {
        let default = if self.is_dry_run {
            DRY_RUN_TIMEOUT
        } else {
            COUNT_TIMEOUT
        };
        self.timeout.unwrap_or(default)
    }

    fn objection(&self, switches: &[Switch], checks: &[DryRunReport]) -> Option<CallFailure> {
        let pending = || pending_objection(checks).or_else(|| uncounted_objection(checks));
        interface_objection(switches, checks)
            .or_else(|| pending().filter(|_| !self.allows_breaking && !self.allows_dead_letters))
            .or_else(|| stuck_objection(checks).filter(|_| !self.allows_stuck))
    }
}

/// The state's version before and after a rollback that lowers it.
fn reverted_versions(switch: &Switch) -> Option<(u32, u32)> {
    let from = switch.from.as_ref().filter(|_| switch.module.is_none())?;
    let [newer, older] = [from, &switch.to].map(|it| it.contract.description.version);
    (older < newer).then_some((newer, older))
}

/// A switch from or to a module with earlier rules. A deploy has to allow it by name, because a script that allows all
/// breaking changes would not notice that a method's errors now undo it. A rollback only reports it.
fn changed_rules(switch: &Switch, options: &ChangeOptions) -> Option<BreakingChange> {
    let (kind, is_rollback) = (&switch.to.kind, switch.module.is_none());
    let from = switch.from.as_ref().map(|from| &from.contract.description);
    let detail = rules_change(from, &switch.to.contract.description, is_rollback)?;
    (switch.is_change() && kind.app().is_none()).then(|| BreakingChange {
        name: RULES_CHANGE.to_owned(),
        detail,
        allowed: is_rollback || options.allowed.contains(&(kind.clone(), RULES_CHANGE.to_owned())),
    })
}

/// A migration may have changed what values mean, and the older code loads them all the same.
fn reverted_migration(switch: &Switch, check: &DryRunReport, options: &ChangeOptions) -> Option<BreakingChange> {
    let (newer, older) = reverted_versions(switch)?;
    let doubt = match (check.checked > check.failed, check.complete) {
        (true, _) => "",
        (false, false) => ", and not all grains could be checked",
        (false, true) => return None,
    };
    Some(BreakingChange {
        name: "version".to_owned(),
        detail: format!(
            "the state version goes back from {newer} to {older}{doubt}: grains that were written since keep their migrated \
             values unless revision {} converts them, and a later deploy migrates them again",
            switch.to.revision.0
        ),
        allowed: options.allows(&switch.to.kind, "version"),
    })
}

/// Whether a module may refer to a type or a method. Modules do not declare their calls, but contain these names.
fn mentions(module: &[u8], name: &str) -> bool {
    // Compilers join strings without a separator. A script's are apart, beside many identifiers of its engine.
    let is_script = memmem::find(module, b"quickjs.wasm").is_some();
    let is_letter = |at: Option<usize>| at.and_then(|at| module.get(at)).is_some_and(u8::is_ascii_alphabetic);
    memmem::find_iter(module, name)
        .any(|at| !is_script || !(is_letter(at.checked_sub(1)) || is_letter(Some(at + name.len()))))
}

fn interface_objection(switches: &[Switch], checks: &[DryRunReport]) -> Option<CallFailure> {
    switches.iter().zip(checks).find_map(|(switch, check)| {
        let refused = check.breaking.iter().filter(|change| !change.allowed);
        let refused = compat::sentences(refused.map(|change| change.detail.clone()).collect());
        let first = refused.first()?;
        Some(match &switch.from {
            Some(from) => breaking_change(from, &refused),
            // A new type breaks nothing, but it may have earlier rules, or a mount may not fit it.
            None => CallFailure::before(Code::BreakingChange, first.clone()),
        })
    })
}

fn pending_objection(checks: &[DryRunReport]) -> Option<CallFailure> {
    let (check, work) = checks.iter().find_map(|check| Some((check, check.pending.first()?)))?;
    let count = work.messages + work.schedules + work.callbacks;
    let detail = format!(
        "pending work would become dead letters: {count} for `{}` of `{}`",
        work.method, check.r#type
    );
    Some(CallFailure {
        error: serde_json::to_vec(&[&detail]).ok(),
        ..CallFailure::before(Code::BreakingChange, detail)
    })
}

fn uncounted_objection(checks: &[DryRunReport]) -> Option<CallFailure> {
    let why = checks.iter().find_map(|check| check.pending_skipped.first())?;
    let detail = format!("cannot tell whether pending work would become dead letters: {why}");
    Some(CallFailure::before(Code::BreakingChange, detail))
}

fn stuck_objection(checks: &[DryRunReport]) -> Option<CallFailure> {
    let DryRunReport {
        r#type: kind,
        failed,
        checked,
        ..
    } = checks.iter().find(|check| check.failed > 0)?;
    let detail = format!("{failed} of the {checked} grains of `{kind}` that were tried would stay on their revision");
    Some(CallFailure::before(Code::UpgradeFailed, detail))
}

/// Says which of several modules a failure is about.
fn naming(kind: &GrainType, modules: usize, mut failure: CallFailure) -> CallFailure {
    if modules > 1 {
        failure.detail = format!("`{kind}`: {}", failure.detail);
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_mentions_only_whole_words() {
        let script = b"quickjs.wasm\0startOfIncomplete\0js_completed\0stock/take\0";
        assert!(mentions(script, "stock") && mentions(script, "take") && !mentions(script, "complete"));
        assert!(mentions(b"stocktakecomplete", "take"));
    }
}
