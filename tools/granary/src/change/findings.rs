//! What the checks of a deploy or a rollback have found, in words, with the flags that would accept it.

use std::collections::BTreeSet;

use granary_api::deploys::Deploy;
use granary_api::modules::{DroppedField, DryRunReport, PendingWork};

use super::{Changed, Checks, Plan};
use crate::bulk_upgrade::failure_lines;
use crate::output::counted;
use crate::{Failure, escape};

/// Failures that are shown; the host reports more.
const FAILURES_SHOWN: usize = 10;
const BREAKING_SHOWN: usize = 100;

/// Whether a change that was made has consequences that its author has to hear of.
pub(super) fn is_notable(check: &DryRunReport, plan: &Plan) -> bool {
    let is_rollback = matches!(plan, Plan::Rollback(_));
    check.failed > 0
        || !check.skipped.is_empty()
        || has_misfits(check)
        || check
            .drops
            .iter()
            .flatten()
            .any(|dropped| is_rollback || !dropped.declared)
        || !check.breaking.is_empty()
        || !check.duplicates.is_empty()
        || !check.unknown_fields.is_empty()
        || !check.new_properties.is_empty()
        || !check.changed_properties.is_empty()
}

/// Why the host has refused a change. `lacking` has the lines about what applications need.
pub(super) fn refusal((types, lacking): (&[Changed], Vec<String>), checks: &Checks, plan: &Plan, code: &str) -> String {
    let (what, nothing) = words(plan);
    let mut said = vec![format!("the {what} was refused ({code}):")];
    let found = types.iter().map(|it| &*it.check);
    let found = found.filter(|check| is_notable(check, plan));
    said.extend(found.flat_map(|check| lines(check, plan)));
    said.push(format!("Nothing was {nothing}."));
    // The host does not refuse what `--allow-breaking` covers.
    said.extend(remedies(types, checks, plan, checks.allow_breaking));
    said.extend(lacking);
    said.join("\n")
}

/// Fails if the change would be refused, would lose work or undeclared data, or if requested grains were not tried.
pub(super) fn dry_run_verdict(types: &[Changed], checks: &Checks, plan: &Plan) -> Result<(), Failure> {
    let ((what, nothing), mut said) = (words(plan), remedies(types, checks, plan, false));
    let drops = types.iter().flat_map(|it| it.check.drops.iter().flatten());
    // A rollback is expected to drop what its deploy has added.
    if matches!(plan, Plan::Deploy(_)) && drops.into_iter().any(|dropped| !dropped.declared) {
        said.push("Undeclared data would be dropped: keep it, or declare it with `drops`.".to_owned());
    }
    if !said.is_empty() {
        let first = format!("the {what} would break callers, leave grains behind or lose data; nothing was {nothing}");
        return Err(Failure::Refused(format!("{first}\n{}", said.join("\n"))));
    }
    if types.iter().any(|it| !it.check.skipped.is_empty()) {
        let what = "some grains were not checked; retry, raise --timeout or pass --sample";
        return Err(Failure::Refused(what.to_owned()));
    }
    Ok(())
}

/// The `--allow` names that match no finding, which may be misspelt.
pub(super) fn unused_allowances<'a>(
    types: &[Changed],
    checks: &'a Checks,
) -> impl Iterator<Item = &'a String> + use<'a> {
    let found = types.iter().flat_map(|it| {
        it.check
            .breaking
            .iter()
            .map(|change| format!("{}.{}", it.check.r#type, change.name))
    });
    let found: BTreeSet<String> = found.collect();
    checks.allow.iter().filter(move |name| !found.contains(*name))
}

/// A warning if a deploy adds a type and leaves out one that was deployed with these before, as after renaming a class.
pub(super) fn renamed_type(history: &[Deploy], kinds: &[&str]) -> Option<String> {
    let is_known = |kind: &str| history.iter().flat_map(|it| &it.revisions).any(|it| it.r#type == kind);
    let new = kinds.iter().find(|kind| !is_known(kind))?;
    let ours = history
        .iter()
        .filter(|deploy| deploy.revisions.iter().any(|it| kinds.contains(&&*it.r#type)));
    let old = &ours
        .flat_map(|deploy| &deploy.revisions)
        .find(|it| !kinds.contains(&&*it.r#type) && !it.r#type.contains('@'))?
        .r#type;
    Some(format!(
        "`{new}` is a new type and starts without grains, while `{old}` stays deployed but is not part of this deploy. If \
         the type was renamed, keep its grains by setting its `name` option to \"{old}\""
    ))
}

fn words(plan: &Plan) -> (&'static str, &'static str) {
    match plan {
        Plan::Deploy(_) => ("deploy", "deployed"),
        Plan::Rollback(_) => ("rollback", "rolled back"),
    }
}

fn has_misfits(check: &DryRunReport) -> bool {
    !check.pending.is_empty() || !check.pending_skipped.is_empty()
}

/// A sentence for each kind of finding that the flags do not accept.
fn remedies(types: &[Changed], checks: &Checks, plan: &Plan, accepts_misfits: bool) -> Vec<String> {
    let (all, mut said) = (|| types.iter().map(|it| &*it.check), Vec::new());
    let refused = all().flat_map(|check| {
        let refused = check.breaking.iter().filter(|change| !change.allowed);
        refused.map(|change| escape::line(&format!("{}.{}", check.r#type, change.name)))
    });
    let refused = BTreeSet::from_iter(refused);
    let changes_rules = |it: &&Changed| refused.contains(&format!("{}.edition", it.check.r#type));
    let mut changing = types.iter().filter(changes_rules).peekable();
    let (is_changing, to_earlier) = (
        changing.peek().is_some(),
        changing.any(|it| it.module.rules.is_earlier()),
    );
    let names = Vec::from_iter(refused.iter().map(String::as_str)).join(",");
    // These name the command, because `granary dev` has no `--allow`.
    if to_earlier {
        said.push(format!(
            "Only to restore a module that was deployed before, run `granary deploy` with `--allow {names}`."
        ));
    } else if is_changing {
        said.push(format!(
            "If a method has to keep its changes when it fails, mark it and its callers as non-atomic. Then run \
             `granary deploy` with `--allow {names}`."
        ));
    } else if !names.is_empty() {
        let instead = match plan {
            Plan::Deploy(_) => "If a method was renamed, it can declare its old name with `formerly`.",
            Plan::Rollback(_) => "A type that may use a removed method can be rolled back too, or first.",
        };
        said.push(format!(
            "{instead} To go ahead anyway, pass `--allow {names}`, or `--allow-breaking` for all changes."
        ));
    }
    if !checks.allow_dead_letters && !accepts_misfits {
        if all().any(|check| !check.pending.is_empty()) {
            said.push(
                "Keep the methods until their pending work has run or is cancelled, or pass `--allow-dead-letters`."
                    .to_owned(),
            );
        } else if all().any(has_misfits) {
            said.push("Retry, raise `--timeout`, or pass `--allow-dead-letters` to do without the count.".to_owned());
        }
    }
    if !checks.allow_stuck && all().any(|check| check.failed > 0) {
        said.push("To change the other grains and leave these on their revision, pass `--allow-stuck`.".to_owned());
    }
    said
}

/// One type's findings.
pub(super) fn lines(check: &DryRunReport, plan: &Plan) -> Vec<String> {
    let DryRunReport {
        r#type: kind,
        checked,
        failed,
        ..
    } = check;
    let verb = if matches!(plan, Plan::Deploy(_)) {
        "upgrade"
    } else {
        "roll back"
    };
    let mut lines = vec![format!("{kind}: checked {checked}, {failed} would fail to {verb}")];
    if *checked == 0 {
        lines[0] += " (no grain's state has to be converted)";
    }
    for change in check.breaking.iter().take(BREAKING_SHOWN) {
        let allowed = if change.allowed { " (allowed)" } else { "" };
        lines.push(format!("  {}{allowed}", escape::line(&change.detail)));
    }
    lines.extend(more(check.breaking.len().saturating_sub(BREAKING_SHOWN) as u64));
    lines.extend(check.pending.iter().map(|work| pending_line(kind, work)));
    let uncounted = check.pending_skipped.iter();
    lines.extend(uncounted.map(|why| format!("  not all pending work was counted: {}", escape::line(why))));
    let shown = &check.failures[..check.failures.len().min(FAILURES_SHOWN)];
    lines.extend(failure_lines(kind, "would stay", shown));
    lines.extend(more(failed.saturating_sub(shown.len() as u64)));
    lines.extend(held_line(check).map(|line| format!("  {line}")));
    lines.extend(property_lines(check));
    for DroppedField {
        field,
        declared,
        grains,
        example,
    } in check.drops.iter().flatten()
    {
        let declared = if *declared && matches!(plan, Plan::Deploy(_)) {
            " (declared)"
        } else {
            ""
        };
        lines.push(format!(
            "  the data in `{}` would be dropped{declared} from {grains} of {checked}, such as {kind}/{}",
            escape::line(field),
            escape::key(example)
        ));
    }
    lines.extend(unknown_lines(check));
    for shared in &check.duplicates {
        let [one, other] = shared.keys.each_ref().map(|key| escape::key(key));
        lines.push(format!(
            "  the new unique index `{}` would have duplicates, such as {kind}/{one} and {kind}/{other}",
            escape::line(&shared.index)
        ));
    }
    if check.drops.is_none() {
        lines.push("  dropped fields are unknown: the module's SDK does not report them".to_owned());
    }
    lines.extend(
        check
            .skipped
            .iter()
            .map(|why| format!("  not all grains were checked: {why}")),
    );
    lines
}

/// The data that the new code would not read. That is no failure, because nothing is lost.
fn unknown_lines(check: &DryRunReport) -> impl Iterator<Item = String> {
    check.unknown_fields.iter().map(move |unknown| {
        let remedy = match unknown.field.contains("[]") {
            true => "keep the old name, because a log's entries are never converted",
            false => "convert it in `migrate`, or add it to `drops`",
        };
        format!(
            "  `{}` has data in {} of {}, such as {}/{}, but its type does not declare it. If it was renamed, the new \
             name reads as `undefined`: {remedy}",
            escape::line(&unknown.field),
            unknown.grains,
            check.checked,
            check.r#type,
            escape::key(&unknown.example)
        )
    })
}

/// Which grains tasks hold back. That is no failure: each is upgraded when its tasks have ended.
pub(super) fn held_line(check: &DryRunReport) -> Option<String> {
    let (held, kind) = (check.held_back.as_ref()?, &check.r#type);
    Some(format!(
        "waiting tasks hold back {} of those checked, such as {kind}/{}; see `granary tasks ls {kind} --behind`. \
         Grains whose tasks overlap need `granary tasks drain {kind}`",
        counted(held.grains, "grain"),
        escape::key(&held.example)
    ))
}

/// What follows from properties of the row that are computed differently.
fn property_lines(check: &DryRunReport) -> impl Iterator<Item = String> {
    let names = |all: &[String]| (!all.is_empty()).then(|| escape::line(&all.join("`, `")));
    let new = names(&check.new_properties).map(|names| {
        format!(
            "  the row may compute `{names}` differently, so all rows are rewritten. Until then, indexes on that are \
             incomplete, and unique ones take no new values. To avoid the wait, add a property under a new name, and use it in a second deploy"
        )
    });
    let changed = names(&check.changed_properties).map(|names| {
        format!(
            "  the row computes `{names}` differently, but the stored rows count as current until their grains are upgraded. \
             To be safe, raise the row's `version` in this code and deploy it"
        )
    });
    let undeclared = names(&check.undeclared_properties).map(|names| {
        format!(
            "  only the tried grains have shown that for `{names}`. A deploy tries just a sample, and if that misses them, it \
             rewrites nothing and lookups find the old rows: declare the change by raising the row's `version`"
        )
    });
    new.into_iter().chain(undeclared).chain(changed)
}

fn more(count: u64) -> Option<String> {
    (count > 0).then(|| format!("  and {count} more"))
}

fn pending_line(kind: &str, work: &PendingWork) -> String {
    let counts = [
        (work.messages, "message"),
        (work.schedules, "schedule"),
        (work.callbacks, "callback"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    format!(
        "  pending work for `{}` would no longer fit: {}, such as for {kind}/{}",
        escape::line(&work.method),
        Vec::from_iter(counts.map(|(count, noun)| counted(*count, noun))).join(", "),
        escape::key(&work.example)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::document::parsed;

    #[test]
    fn a_type_that_takes_the_place_of_another_is_pointed_out() {
        let deploy = |kinds: &[&str]| -> Deploy {
            parsed(json!({ "revisions": Vec::from_iter(kinds.iter().map(|kind| json!({ "type": kind }))) }))
        };
        let history = [deploy(&["other"]), deploy(&["cart", "stock"])];
        let warning = renamed_type(&history, &["cart", "inventory"]).unwrap();
        assert!(warning.starts_with("`inventory` is a new type") && warning.contains("`stock` stays"));
        for kinds in [&["cart"][..], &["cart", "stock", "audit"], &["audit"]] {
            assert_eq!(renamed_type(&history, kinds), None, "{kinds:?}");
        }
    }
}
