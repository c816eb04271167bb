//! The options and the report of a dry run, which also pass between hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use granary_api::modules::{self as body, DryRunReport, UpgradeFailure};
use granary_core::api::CallFailure;
use granary_core::id::{GrainType, Revision};
use granary_runtime::activation::{Trial, TriedValues};
use granary_runtime::modules::Deployment;
use serde::{Deserialize, Serialize};

/// The most failures, and the most dropped fields, in a report.
const LISTED: usize = 100;
/// The longest reason or field name in bytes: a guest wrote it.
const TEXT_LIMIT: usize = 500;

/// What a dry run tries.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct DryRunOptions {
    /// How many grains to try, rounded up to a multiple of the hosts; `None` for all.
    pub sample: Option<usize>,
    /// When to stop starting on further grains, counted from when the module is compiled.
    pub timeout: Duration,
}

/// What a deploy would do to the grains that were tried.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DryRun {
    /// Grains that were tried.
    pub checked: u64,
    /// Grains of `checked` that would stay on their revision.
    pub failed: u64,
    /// The first of them.
    pub failures: Vec<UpgradeFailure>,
    /// The fields whose data would be dropped, by path.
    pub drops: BTreeMap<String, DroppedField>,
    /// Whether the module does not report dropped fields.
    pub drops_unknown: bool,
    /// Whether there were more grains than the sample.
    pub sampled: bool,
    /// Other reasons why grains were not tried.
    pub skipped: BTreeSet<String>,
    /// How many grains tasks would hold back, and the key of one.
    pub held: Option<(u64, String)>,
    /// For the comparison with those of other hosts.
    pub values: TriedValues,
    /// For each kept field that the module's types do not declare: how many grains have it, and the key of one.
    pub unknown: BTreeMap<String, (u64, String)>,
    /// The properties of the row that the module computes differently.
    pub changed: BTreeSet<String>,
    /// Found by the comparison of `values`.
    #[serde(skip)]
    pub duplicates: Vec<body::SharedValue>,
}

/// A field whose data an upgrade would drop.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DroppedField {
    /// Whether the module declares that it drops the field.
    pub declared: bool,
    /// How many grains have data in it.
    pub grains: u64,
    /// The key of one of them.
    pub example: String,
}

impl DryRun {
    /// The report as the API shows it, without the findings on the interface.
    pub(crate) fn into_body(self, kind: &GrainType) -> DryRunReport {
        let drops = self.drops.into_iter().map(|(field, dropped)| body::DroppedField {
            field,
            declared: dropped.declared,
            grains: dropped.grains,
            example: dropped.example,
        });
        let unknown = self.unknown.into_iter();
        let unknown = unknown.map(|(field, (grains, example))| body::UnknownField { field, grains, example });
        DryRunReport {
            r#type: kind.as_str().into(),
            checked: self.checked,
            complete: !self.sampled && self.skipped.is_empty(),
            skipped: self.skipped.into_iter().collect(),
            failed: self.failed,
            failures: self.failures,
            duplicates: self.duplicates,
            changed_properties: self.changed.into_iter().collect(),
            unknown_fields: unknown.collect(),
            held_back: self.held.map(|(grains, example)| body::HeldBack { grains, example }),
            drops: (!self.drops_unknown).then(|| drops.collect()),
            ..DryRunReport::default()
        }
    }

    pub(super) fn record(&mut self, key: &str, trial: Trial) {
        let mut one = DryRun {
            checked: 1,
            changed: std::mem::take(&mut self.values.changed),
            ..DryRun::default()
        };
        match trial {
            Trial::Unneeded => return,
            Trial::Held(trial) => {
                self.held.get_or_insert_with(|| (0, key.to_owned())).0 += 1;
                return self.record(key, *trial);
            }
            Trial::Upgraded(drops, unknown) => {
                let unknown = unknown.iter().take(LISTED);
                one.unknown = unknown.map(|field| (bounded(field), (1, key.to_owned()))).collect();
                one.drops_unknown = drops.is_none();
                let (declared, undeclared) = drops.unwrap_or_default();
                for (fields, declared) in [(declared, true), (undeclared, false)] {
                    let dropped = DroppedField {
                        declared,
                        grains: 1,
                        example: key.to_owned(),
                    };
                    let fields = fields.iter().take(LISTED);
                    one.drops.extend(fields.map(|field| (bounded(field), dropped.clone())));
                }
            }
            Trial::Failed(revision, failure) => one.fail(key, revision, &failure),
        }
        self.add(one);
    }

    /// Adds the collisions between grains, once all hosts' reports are in.
    pub(super) fn conclude(&mut self, target: &Deployment) {
        let values = std::mem::take(&mut self.values);
        if !values.is_complete() {
            self.skip("there are too many new unique values to compare them all");
        }
        for (spec, index) in target.contract.indexes() {
            self.duplicates
                .extend(values.duplicate(index.id).map(|(one, other)| body::SharedValue {
                    index: spec.name.clone(),
                    keys: [one.min(other), one.max(other)].map(|key| key.as_str().to_owned()),
                }));
        }
        for (key, revision, failure) in values.refusals(target) {
            self.fail(key.as_str(), revision, &failure);
            self.failures.truncate(LISTED);
        }
    }

    /// Adds a grain whose stored row shows that its upgrade would fail.
    pub(crate) fn fail_untried(&mut self, key: &str, revision: Revision, failure: &CallFailure) {
        if self.failures.iter().all(|known| known.key != key) {
            self.fail(key, revision, failure);
            self.failures.truncate(LISTED);
            self.checked = self.checked.saturating_add(1);
        }
    }

    fn fail(&mut self, key: &str, revision: Revision, failure: &CallFailure) {
        self.failed = self.failed.saturating_add(1);
        self.failures.push(UpgradeFailure {
            key: key.to_owned(),
            revision: revision.0,
            code: failure.code.as_str().to_owned(),
            reason: bounded(&failure.detail),
        });
    }

    pub(super) fn add(&mut self, other: DryRun) {
        self.values.merge(other.values);
        self.checked = self.checked.saturating_add(other.checked);
        self.failed = self.failed.saturating_add(other.failed);
        self.failures.extend(other.failures);
        self.failures.truncate(LISTED);
        self.drops_unknown |= other.drops_unknown;
        for (field, dropped) in other.drops {
            if let Some(known) = self.drops.get_mut(&field) {
                known.grains = known.grains.saturating_add(dropped.grains);
            } else if self.drops.len() < LISTED {
                self.drops.insert(field, dropped);
            }
        }
        for (field, (count, example)) in other.unknown {
            let unknown = &mut self.unknown;
            if unknown.len() < LISTED || unknown.contains_key(&field) {
                let (grains, _) = unknown.entry(field).or_insert((0, example));
                *grains = grains.saturating_add(count);
            }
        }
        self.changed.extend(other.changed);
        self.sampled |= other.sampled;
        if let Some((count, example)) = other.held {
            let held = self.held.get_or_insert((0, example));
            held.0 = held.0.saturating_add(count);
        }
        other.skipped.iter().for_each(|why| self.skip(why));
    }

    pub(crate) fn skip(&mut self, why: &str) {
        if self.skipped.len() < LISTED {
            self.skipped.insert(bounded(why));
        }
    }
}

fn bounded(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_LIMIT)].to_owned()
}
