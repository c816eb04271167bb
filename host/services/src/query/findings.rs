//! What a query's paths have found in the values, and the warnings that follow from it. A misspelled path would
//! otherwise look like a true zero.

use granary_api::queries::Warning;
use serde::{Deserialize, Serialize};

use super::path::Path;
use super::reduction::{Fold, Reduction};

/// What one path has found.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Finding {
    missing: u64,
    null: u64,
    /// Parts of the kind that the option needs.
    usable: u64,
    unusable: u64,
}

impl Finding {
    pub(super) fn count(&mut self, part: Option<&str>, is_usable: bool) {
        *match part.map(str::trim) {
            None => &mut self.missing,
            Some("null") => &mut self.null,
            Some(_) if is_usable => &mut self.usable,
            Some(_) => &mut self.unusable,
        } += 1;
    }

    fn merge(&mut self, other: Finding) {
        self.missing += other.missing;
        self.null += other.null;
        self.usable += other.usable;
        self.unusable += other.unusable;
    }

    fn not_found(&self, option: &'static str, path: &Path) -> Option<Warning> {
        (self.missing > 0 && self.null + self.usable + self.unusable == 0).then(|| {
            let detail = format!("`{path}` was not found in any of {} values", self.missing);
            warning("path_not_found", option, path, detail)
        })
    }
}

/// What all paths of a query have found.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Findings {
    pub(super) path: Finding,
    pub(super) group: Finding,
    pub(super) conditions: Vec<Finding>,
}

impl Findings {
    pub(super) fn new(reduction: &Reduction) -> Findings {
        Findings {
            conditions: vec![Finding::default(); reduction.conditions.len()],
            ..Findings::default()
        }
    }

    pub(super) fn merge(&mut self, other: &Findings) {
        self.path.merge(other.path);
        self.group.merge(other.group);
        for (known, more) in self.conditions.iter_mut().zip(&other.conditions) {
            known.merge(*more);
        }
    }

    pub(super) fn warnings(&self, reduction: &Reduction) -> Vec<Warning> {
        let mut warnings = Vec::new();
        for (condition, found) in reduction.conditions.iter().zip(&self.conditions) {
            warnings.extend(found.not_found("where", condition.path()));
            if found.unusable > 0 && found.usable == 0 {
                let detail = format!(
                    "`{condition}` compares values of different types in all {} cases; a string of digits needs quotes",
                    found.unusable
                );
                warnings.push(warning("not_comparable", "where", condition.path(), detail));
            }
        }
        let (path, Finding { usable, unusable, .. }) = (&reduction.path, self.path);
        warnings.extend(self.path.not_found("path", path));
        warnings.extend(
            reduction
                .group
                .iter()
                .filter_map(|path| self.group.not_found("group", path)),
        );
        if matches!(reduction.fold, Fold::List | Fold::Count | Fold::Method(_)) {
            return warnings;
        }
        let skipped = format!("{unusable} values were skipped, being neither numbers nor decimals by their schema");
        warnings.extend(match (usable, unusable) {
            (0, 0) => Some(warning("no_numbers", "path", path, "no value was a number".to_owned())),
            (0, _) => Some(warning(
                "no_numbers",
                "path",
                path,
                format!("no value was a number: {skipped}"),
            )),
            (_, 0) => None,
            _ => Some(warning("not_numbers", "path", path, skipped)),
        });
        warnings
    }
}

fn warning(code: &str, option: &str, path: &Path, detail: String) -> Warning {
    Warning {
        code: code.to_owned(),
        option: option.to_owned(),
        path: path.to_string(),
        detail,
    }
}
