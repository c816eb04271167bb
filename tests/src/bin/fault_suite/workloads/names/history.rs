//! The record of the members' writes and of the complete lookups, and its check.
//!
//! A lookup is no snapshot: it may see each member at another moment, and miss or repeat one that changes meanwhile.
//! So each member's row is checked alone, and a name counts as duplicated only if no order of the writes avoids that.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};

/// Keys with their rows.
pub(super) type Rows = Vec<(String, Value)>;

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// By the member's key.
    pub(super) writes: BTreeMap<String, Vec<Write>>,
    pub(super) lookups: Vec<Lookup>,
    /// The grains' own states, which are checked like lookups of all rows.
    pub(super) exports: Vec<Lookup>,
}

#[derive(Clone, Debug)]
pub(super) struct Write {
    /// `None` for a deletion.
    pub(super) row: Option<Value>,
    pub(super) began: Duration,
    pub(super) ending: Ending,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Acknowledged(Duration),
    Refused,
    /// The write may take effect at any later time, or never.
    Unknown,
}

/// All pages of one lookup.
#[derive(Clone, Debug)]
pub(super) struct Lookup {
    /// A field, and the value that it must be or contain.
    pub(super) filter: Option<(&'static str, Value)>,
    pub(super) time: Range<Duration>,
    pub(super) rows: Rows,
}

/// A write that is known to have given a member a name.
struct Tenure<'a> {
    key: &'a str,
    write: &'a Write,
    /// The write had taken effect by then.
    taken: Duration,
    /// The member cannot have given up the name before then.
    released: Duration,
}

impl History {
    /// Describes everything that no correct system could have shown.
    pub(super) fn violations(&self) -> Vec<String> {
        let mut violations = self.duplicates();
        for (what, lookups) in [("lookup", &self.lookups), ("export", &self.exports)] {
            for lookup in lookups {
                let (filter, time) = (&lookup.filter, &lookup.time);
                let problem = self.check(lookup).err();
                violations.extend(problem.map(|problem| format!("the {what} of {filter:?} at {time:.3?} {problem}")));
            }
        }
        violations
    }

    /// Whether a lost row, a false refusal and a second holder of a name are each found in a falsified copy.
    pub(super) fn rejects_tampering(&self) -> bool {
        // Chosen without the rules under test: the only write of a member, acknowledged before a lookup that shows it.
        let is_settled = |key: &String, lookup: &Lookup| matches!(self.writes.get(key).map(Vec::as_slice), Some([only]) if only.ended() < lookup.time.start);
        let Some((lookup, key)) = self.lookups.iter().rev().find_map(|lookup| {
            let (key, _) = lookup.rows.iter().find(|(key, _)| is_settled(key, lookup))?;
            Some((lookup, key))
        }) else {
            return false;
        };
        let mut without_row = lookup.clone();
        without_row.rows.retain(|(other, _)| other != key);
        let mut with_refusal = self.clone();
        with_refusal.writes.get_mut(key).unwrap()[0].ending = Ending::Refused;
        let mut with_intruder = self.clone();
        if let Some(export) = self.exports.last() {
            let writes = export.rows.iter().map(|(_, row)| Write {
                row: Some(json!({ "name": row["name"] })),
                began: export.time.end,
                ending: Ending::Acknowledged(export.time.end),
            });
            with_intruder.writes.insert("intruder".to_owned(), writes.collect());
        }
        self.check(&without_row).is_err()
            && with_refusal.check(lookup).is_err()
            && with_intruder.duplicates().len() > self.duplicates().len()
    }

    fn check(&self, lookup: &Lookup) -> Result<(), String> {
        for (key, row) in &lookup.rows {
            let writes = self.writes.get(key).map_or(&[][..], Vec::as_slice);
            let problem = match writes.iter().find(|write| write.row.as_ref() == Some(row)) {
                None => "was never written",
                Some(write) if write.ending == Ending::Refused => "was refused",
                Some(_) if !lookup.selects(row) => "does not match",
                Some(write) if write.began > lookup.time.end => "was written later",
                Some(write) if write.is_replaced(writes, lookup.time.start) => "had been replaced",
                Some(_) => continue,
            };
            return Err(format!("shows {key} as {row}, which {problem}"));
        }
        for (key, writes) in &self.writes {
            let possible = writes.iter().filter(|write| write.ending != Ending::Refused);
            let earlier = Vec::from_iter(possible.filter(|write| write.began <= lookup.time.end));
            if earlier.is_empty() || earlier.iter().any(|write| write.ended() >= lookup.time.start) {
                continue;
            }
            // Writes that overlapped each other leave several rows that may be the last.
            let mut last = earlier.iter().filter(|it| !it.is_replaced(writes, lookup.time.start));
            let is_due = last.all(|write| write.row.as_ref().is_some_and(|row| lookup.selects(row)));
            match lookup.rows.iter().filter(|(shown, _)| shown == key).count() {
                0 if is_due => return Err(format!("lacks {key}, whose write was acknowledged")),
                0 | 1 => {}
                _ => return Err(format!("repeats {key}, which nobody has touched")),
            }
        }
        Ok(())
    }

    /// Pairs of members that had one name, although neither can have released it before the other took it.
    fn duplicates(&self) -> Vec<String> {
        let (tenures, mut duplicates) = (self.tenures(), Vec::new());
        for (at, one) in tenures.iter().enumerate() {
            for other in &tenures[..at] {
                let overlap = one.released > other.taken && other.released > one.taken;
                if overlap && one.key != other.key && one.write.name() == other.write.name() {
                    duplicates.push(format!(
                        "{} and {} both had the name {}, by their writes sent at {:.3?} and {:.3?}",
                        one.key,
                        other.key,
                        one.write.name(),
                        one.write.began,
                        other.write.began
                    ));
                }
            }
        }
        duplicates
    }

    fn tenures(&self) -> Vec<Tenure<'_>> {
        let mut sightings: BTreeMap<&str, Vec<(&Value, Duration)>> = BTreeMap::new();
        for lookup in self.lookups.iter().chain(&self.exports) {
            for (key, row) in &lookup.rows {
                sightings.entry(key).or_default().push((row, lookup.time.end));
            }
        }
        let mut tenures = Vec::new();
        for (key, writes) in &self.writes {
            let possible = || writes.iter().filter(|write| write.ending != Ending::Refused);
            for write in possible().filter(|write| !write.name().is_null()) {
                let seen = sightings.get(key.as_str()).into_iter().flatten();
                let seen = seen.filter(|(row, _)| write.row.as_ref() == Some(row));
                let taken = seen.map(|(_, time)| *time).fold(write.ended(), Duration::min);
                let releases = possible().filter(|other| other.name() != write.name() && other.ended() >= write.began);
                let released = releases.map(|other| other.began).min().unwrap_or(Duration::MAX);
                if taken < Duration::MAX {
                    tenures.push(Tenure {
                        key,
                        write,
                        taken,
                        released,
                    });
                }
            }
        }
        tenures
    }
}

impl Write {
    /// The name that the member has afterwards, or `null`.
    pub(super) fn name(&self) -> &Value {
        self.row.as_ref().map_or(&Value::Null, |row| &row["name"])
    }

    fn ended(&self) -> Duration {
        match self.ending {
            Ending::Acknowledged(time) => time,
            Ending::Refused | Ending::Unknown => Duration::MAX,
        }
    }

    /// Whether one of `writes` certainly came after this one, and was acknowledged before `time`.
    fn is_replaced(&self, writes: &[Write], time: Duration) -> bool {
        let mut later = writes.iter().filter(|other| other.began > self.ended());
        later.any(|other| other.ended() < time)
    }
}

impl Lookup {
    fn selects(&self, row: &Value) -> bool {
        self.filter.as_ref().is_none_or(|(field, value)| {
            row[field] == *value || row[field].as_array().is_some_and(|list| list.contains(value))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACKNOWLEDGED: Option<bool> = Some(true);
    const REFUSED: Option<bool> = Some(false);
    const UNKNOWN: Option<bool> = None;

    /// Write number `n` lasts from `10 * n` to one second later, and an empty name deletes. The lookup of all rows
    /// shows the rows of the writes with the numbers in `shown`.
    fn violations(writes: &[(&str, &str, Option<bool>)], time: Range<u64>, shown: &[usize]) -> String {
        let (mut history, seconds) = (History::default(), Duration::from_secs);
        let row = |number: usize| json!({ "name": writes[number].1, "note": number });
        for (number, (key, name, outcome)) in writes.iter().enumerate() {
            let began = seconds(10 * number as u64);
            let ending = match *outcome {
                ACKNOWLEDGED => Ending::Acknowledged(began + seconds(1)),
                REFUSED => Ending::Refused,
                UNKNOWN => Ending::Unknown,
            };
            let row = (!name.is_empty()).then(|| row(number));
            let of_member = history.writes.entry((*key).to_owned()).or_default();
            of_member.push(Write { row, began, ending });
        }
        history.lookups.push(Lookup {
            filter: None,
            time: seconds(time.start)..seconds(time.end),
            rows: Vec::from_iter(shown.iter().map(|&number| (writes[number].0.to_owned(), row(number)))),
        });
        history.violations().join("\n")
    }

    #[test]
    fn a_lookup_has_the_last_acknowledged_row_unless_a_write_may_overlap_it() {
        let then = |outcome| [("a", "x", ACKNOWLEDGED), ("a", "y", outcome)];
        assert_eq!(violations(&then(ACKNOWLEDGED), 20..21, &[1]), "");
        assert!(violations(&then(ACKNOWLEDGED), 20..21, &[]).contains("lacks a"));
        assert!(violations(&then(ACKNOWLEDGED), 20..21, &[0]).contains("had been replaced"));
        assert!(violations(&then(ACKNOWLEDGED), 20..21, &[1, 1]).contains("repeats a"));
        assert!(violations(&then(ACKNOWLEDGED), 5..6, &[1]).contains("written later"));
        assert!(violations(&then(REFUSED), 5..21, &[]).contains("lacks a"));
        assert!(violations(&then(REFUSED), 20..21, &[1]).contains("was refused"));
        for shown in [&[][..], &[0], &[1], &[0, 1]] {
            assert_eq!(violations(&then(ACKNOWLEDGED), 5..21, shown), "");
            assert_eq!(violations(&then(UNKNOWN), 20..21, shown), "");
        }
        let deleted = [("a", "x", ACKNOWLEDGED), ("a", "", ACKNOWLEDGED)];
        assert_eq!(violations(&deleted, 20..21, &[]), "");
        assert!(violations(&deleted, 20..21, &[0]).contains("had been replaced"));
    }

    #[test]
    fn a_name_has_two_holders_unless_one_may_have_released_it() {
        let between = |name, outcome| [("a", "x", ACKNOWLEDGED), ("a", name, outcome), ("b", "x", ACKNOWLEDGED)];
        // A slow lookup may show both holders.
        assert_eq!(violations(&between("", ACKNOWLEDGED), 5..30, &[0, 2]), "");
        assert_eq!(violations(&between("y", UNKNOWN), 5..30, &[0, 2]), "");
        assert!(violations(&between("y", REFUSED), 5..6, &[0]).contains("both had"));
        assert!(violations(&between("x", ACKNOWLEDGED), 5..6, &[0]).contains("both had"));
        let unknown = [("a", "x", ACKNOWLEDGED), ("b", "x", UNKNOWN)];
        assert_eq!(violations(&unknown, 20..21, &[0]), "");
        assert!(violations(&unknown, 20..21, &[0, 1]).contains("both had"));
        let released_late = [
            ("a", "x", ACKNOWLEDGED),
            ("b", "x", ACKNOWLEDGED),
            ("a", "", ACKNOWLEDGED),
        ];
        assert!(violations(&released_late, 30..31, &[1]).contains("both had"));
    }
}
