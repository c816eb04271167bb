//! Takes the parts that a query wants out of each grain's value, and adds them to a partial result.

use std::collections::BTreeMap;

use granary_core::id::GrainKey;
use serde_json::Value;

use super::condition::Filter;
use super::findings::Findings;
use super::histogram;
use super::meaning::canonical;
use super::number::Number;
use super::reduction::{Fold, Partial, Reduction, Row};
use super::shape::Shape;

/// A reduction, prepared for the results of one method.
pub(super) struct Folder<'a> {
    reduction: &'a Reduction,
    filters: Vec<Filter<'a>>,
    is_decimal: bool,
    group: Shape<'a>,
}

impl<'a> Folder<'a> {
    pub(super) fn new(reduction: &'a Reduction, schema: &'a Value) -> Folder<'a> {
        let whole = Shape::new(schema);
        Folder {
            reduction,
            filters: reduction.conditions.iter().map(|each| each.filter(&whole)).collect(),
            is_decimal: reduction.path.shape(&whole).is_decimal(),
            group: reduction
                .group
                .as_ref()
                .map_or(whole.clone(), |path| path.shape(&whole)),
        }
    }

    /// Adds a grain's value.
    pub(super) fn add(&self, partial: &mut Partial, findings: &mut Findings, key: &GrainKey, json: &str) {
        let mut is_wanted = true;
        // Every condition sees every value, so that each one's mistakes are found.
        for (filter, finding) in self.filters.iter().zip(&mut findings.conditions) {
            is_wanted &= filter.holds(json, |part, is_comparable| finding.count(part, is_comparable));
        }
        if !is_wanted {
            return;
        }
        let Reduction { fold, path, group, .. } = self.reduction;
        let (part, name) = (path.find(json), group.as_ref().map(|path| path.find(json)));
        let number = part.and_then(|part| Number::read(part, self.is_decimal));
        findings.path.count(part, number.is_some());
        findings.group.count(name.flatten(), true);
        let name = || name.map_or_else(String::new, |name| canonical(name.unwrap_or("null"), &self.group));
        let key = || key.as_str().to_owned();
        let one = match (fold, part, number) {
            (Fold::List, part, _) => Partial::List(vec![(key(), part.unwrap_or("null").to_owned())]),
            (Fold::Count, Some(part), _) if path.is_whole() || part != "null" => Partial::group(name(), None),
            (Fold::Method(_), Some(part), _) => Partial::Values(vec![part.to_owned()], 1),
            (_, _, None) => return,
            (Fold::Top(_), _, Some(number)) => Partial::Top(vec![(number, key())]),
            (Fold::Histogram, _, Some(number)) => {
                let buckets = number.exact().map(|exact| (histogram::bucket(&exact), 1));
                Partial::Histogram(BTreeMap::from_iter(buckets))
            }
            (_, _, number) => Partial::group(name(), number),
        };
        partial.merge(fold, one);
    }

    /// Returns the lines of the result.
    pub(super) fn finish(&self, partial: Partial) -> Vec<Row> {
        partial.finish(self.reduction, self.is_decimal, &self.group)
    }
}
