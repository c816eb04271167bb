//! What a query makes of its grains' values. Each host folds the values that it reads, and the host that was asked
//! merges what they send: no order and no division among hosts changes the result.
//!
//! Everything that a result holds is bounded, but a list. A list goes on to its reader batch by batch.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::str::FromStr;

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainKey;
use serde::{Deserialize, Serialize};

use super::condition::Condition;
use super::histogram;
use super::meaning::Meaning;
use super::number::Number;
use super::path::Path;
use super::shape::Shape;

/// Grains that `top` gives unless it's told otherwise.
const TOP_DEFAULT: usize = 10;
/// Grains that `top` gives at most.
const TOP_MOST: usize = 1_000;
/// Groups of a result at most.
const GROUPS_MOST: usize = 10_000;
/// The longest name of a group, in bytes of JSON.
const GROUP_BYTES: usize = 1_024;

/// How values become a result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Reduction {
    /// What is done with the values.
    pub fold: Fold,
    /// The part of each value that is looked at.
    pub path: Path,
    /// The part of each value by which results are kept apart.
    pub group: Option<Path>,
    /// Only values that meet all of these count.
    pub conditions: Vec<Condition>,
}

/// What is done with values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fold {
    /// All of them, each with its grain's key.
    #[default]
    List,
    /// How many there are.
    Count,
    /// The sum of those that are numbers.
    Sum,
    /// The least number.
    Min,
    /// The greatest number.
    Max,
    /// The mean of those that are numbers.
    Avg,
    /// The grains with the greatest numbers, so many.
    Top(usize),
    /// How many numbers there are of each size.
    Histogram,
    /// What this method of the type makes of them, some at a time.
    Method(String),
}

impl FromStr for Fold {
    type Err = String;

    fn from_str(text: &str) -> Result<Fold, String> {
        Ok(match text {
            "list" => Fold::List,
            "count" => Fold::Count,
            "sum" => Fold::Sum,
            "min" => Fold::Min,
            "max" => Fold::Max,
            "avg" => Fold::Avg,
            "histogram" => Fold::Histogram,
            "top" => Fold::Top(TOP_DEFAULT),
            _ => {
                if let Some(method) = text.strip_suffix("()").filter(|method| !method.is_empty()) {
                    return Ok(Fold::Method(method.to_owned()));
                }
                let most = text.strip_prefix("top(").and_then(|rest| rest.strip_suffix(')'));
                let most = most.and_then(|most| most.parse().ok());
                let most = most.filter(|most| (1..=TOP_MOST).contains(most)).ok_or_else(|| {
                    format!(
                        "invalid reduction `{text}`: expected list, count, sum, min, max, avg, top, \
                         top(1) to top({TOP_MOST}), histogram, or a method of the type such as `best()`"
                    )
                })?;
                Fold::Top(most)
            }
        })
    }
}

impl Reduction {
    /// Checks that the parts go together.
    pub fn check(&self) -> Result<(), CallFailure> {
        let groups = matches!(self.fold, Fold::Count | Fold::Sum | Fold::Min | Fold::Max | Fold::Avg);
        if self.group.is_some() && !groups {
            let detail = "grouping requires count, sum, min, max or avg";
            return Err(CallFailure::before(Code::BadArguments, detail));
        }
        Ok(())
    }
}

/// A line of a result.
#[derive(Clone, Debug, PartialEq)]
pub enum Row {
    /// A grain with its value, as JSON.
    Grain(GrainKey, String),
    /// A group's name and value, as JSON, and how many grains' values made it.
    Group(Option<String>, String, u64),
    /// So many numbers between two bounds, as JSON. The bound that is nearer to 0 is among them.
    Bucket(String, String, u64),
}

/// Values of some grains, folded.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Partial {
    /// Keys and values, as JSON.
    List(Vec<(String, String)>),
    /// By the group's name, as JSON; without groups the name is empty.
    Groups(BTreeMap<String, Summary>),
    /// The greatest numbers, the greatest first, with their keys.
    Top(Vec<(Number, String)>),
    /// By the number of the bucket.
    Histogram(BTreeMap<i32, u64>),
    /// More than a result may hold.
    TooMuch(String),
    /// Values as JSON that a method will make one of, and how many grains' values made them.
    Values(Vec<String>, u64),
}

/// What is known of a group's values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Summary {
    count: u64,
    /// Sum, least and greatest; `None` when only the count was asked for.
    numbers: Option<(Number, Number, Number)>,
}

impl Partial {
    pub(super) fn new(fold: &Fold) -> Partial {
        match fold {
            Fold::List => Partial::List(Vec::new()),
            Fold::Top(_) => Partial::Top(Vec::new()),
            Fold::Histogram => Partial::Histogram(BTreeMap::new()),
            Fold::Method(_) => Partial::Values(Vec::new(), 0),
            Fold::Count | Fold::Sum | Fold::Min | Fold::Max | Fold::Avg => Partial::Groups(BTreeMap::new()),
        }
    }

    /// A group of one value.
    pub(super) fn group(name: String, number: Option<Number>) -> Partial {
        if name.len() > GROUP_BYTES {
            return Partial::TooMuch(format!("a group name is longer than {GROUP_BYTES} bytes"));
        }
        let numbers = number.map(|number| (number.clone(), number.clone(), number));
        Partial::Groups(BTreeMap::from([(name, Summary { count: 1, numbers })]))
    }

    /// Adds what other grains' values have made. A host that sends another kind than was asked for adds nothing.
    pub(super) fn merge(&mut self, fold: &Fold, other: Partial) {
        match (&mut *self, other) {
            (Partial::TooMuch(_), _) => {}
            (_, too_much @ Partial::TooMuch(_)) => *self = too_much,
            (Partial::List(all), Partial::List(more)) => all.extend(more),
            (Partial::Groups(all), Partial::Groups(more)) => {
                for (name, summary) in more {
                    match all.get_mut(&name) {
                        Some(known) => known.merge(&summary),
                        None => drop(all.insert(name, summary)),
                    }
                }
                if all.len() > GROUPS_MOST {
                    *self = Partial::TooMuch(format!("there are more than {GROUPS_MOST} groups"));
                }
            }
            (Partial::Top(all), Partial::Top(more)) => {
                for entry in more {
                    // Among equal numbers the first key wins, whatever came first.
                    let at = all.partition_point(|known| (Reverse(&known.0), &known.1) < (Reverse(&entry.0), &entry.1));
                    all.insert(at, entry);
                }
                if let Fold::Top(most) = fold {
                    all.truncate(*most);
                }
            }
            (Partial::Histogram(all), Partial::Histogram(more)) => {
                for (bucket, count) in more {
                    *all.entry(bucket).or_default() += count;
                }
            }
            (Partial::Values(all, count), Partial::Values(more, of)) => {
                all.extend(more);
                *count += of;
            }
            _ => {}
        }
    }

    /// Bytes of the values that are held one by one.
    pub(super) fn list_bytes(&self) -> usize {
        match self {
            Partial::List(values) => values.iter().map(|(key, value)| key.len() + value.len()).sum(),
            Partial::Values(values, _) => values.iter().map(String::len).sum(),
            _ => 0,
        }
    }

    /// Takes the list's values out; nothing of other results, which are whole only at the end.
    pub(super) fn take_list(&mut self) -> Vec<Row> {
        let Partial::List(values) = self else { return Vec::new() };
        let values = std::mem::take(values).into_iter();
        // No host has a grain without a key.
        let row = |(key, value): (String, String)| Some(Row::Grain(GrainKey::new(&key).ok()?, value));
        values.filter_map(row).collect()
    }

    /// Fails when the result has become too large.
    pub(super) fn check(&self) -> Result<(), CallFailure> {
        match self {
            Partial::TooMuch(what) => {
                let detail = format!("the result is too large: {what}");
                Err(CallFailure::before(Code::Quota, detail))
            }
            _ => Ok(()),
        }
    }

    /// Returns the result's lines. A result without groups has one line, also when no grain gave a value.
    pub(super) fn finish(self, reduction: &Reduction, is_decimal: bool, group: &Shape<'_>) -> Vec<Row> {
        match self {
            // A list's values have left already.
            Partial::List(_) | Partial::TooMuch(_) => Vec::new(),
            Partial::Groups(groups) if reduction.group.is_none() => {
                let (value, count) = match groups.get("") {
                    Some(summary) => (summary.value(&reduction.fold), summary.count),
                    None if reduction.fold == Fold::Sum && is_decimal => ("\"0\"".to_owned(), 0),
                    None if matches!(reduction.fold, Fold::Count | Fold::Sum) => ("0".to_owned(), 0),
                    None => ("null".to_owned(), 0),
                };
                vec![Row::Group(None, value, count)]
            }
            Partial::Groups(groups) => {
                let row = |(name, summary): (String, Summary)| {
                    let value = summary.value(&reduction.fold);
                    Row::Group(Some(name), value, summary.count)
                };
                let mut groups = Vec::from_iter(groups);
                groups.sort_by_cached_key(|(name, _)| Meaning::read(name, group));
                groups.into_iter().map(row).collect()
            }
            Partial::Values(mut values, count) => {
                let value = values.pop().unwrap_or_else(|| "null".to_owned());
                vec![Row::Group(None, value, count)]
            }
            Partial::Top(top) => {
                let row =
                    |(number, key): (Number, String)| Some(Row::Grain(GrainKey::new(&key).ok()?, number.to_string()));
                top.into_iter().filter_map(row).collect()
            }
            Partial::Histogram(histogram) => {
                let row = |(bucket, count)| {
                    let (from, to) = histogram::bounds(bucket);
                    Row::Bucket(from, to, count)
                };
                histogram.into_iter().map(row).collect()
            }
        }
    }
}

impl Summary {
    fn merge(&mut self, other: &Summary) {
        self.count += other.count;
        if let (Some((sum, least, greatest)), Some(other)) = (&mut self.numbers, &other.numbers) {
            *sum = sum.plus(&other.0);
            *least = (&*least).min(&other.1).clone();
            *greatest = (&*greatest).max(&other.2).clone();
        }
    }

    /// The value in JSON.
    fn value(&self, fold: &Fold) -> String {
        match (fold, &self.numbers) {
            (Fold::Sum, Some((sum, ..))) => sum.to_string(),
            (Fold::Min, Some((_, least, _))) => least.to_string(),
            (Fold::Max, Some((.., greatest))) => greatest.to_string(),
            (Fold::Avg, Some((sum, ..))) => sum.mean(self.count).to_string(),
            _ => self.count.to_string(),
        }
    }
}

/// Adds the enums in a [`Reduction`] and its [`Partial`] results to a wire schema.
#[cfg(test)]
pub(crate) fn with_enums(schema: granary_wire_schema::WireSchema) -> granary_wire_schema::WireSchema {
    super::condition::with_enums(schema.with::<Number>())
        .with::<Fold>()
        .with::<Partial>()
}
