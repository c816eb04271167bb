//! Decides which columns a table needs, and their names.
//!
//! A column is never dropped or given another type: views depend on it, and grains that have not been upgraded still
//! have values for it. A property whose type has changed gets a further column.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::column_type::ColumnType;

/// The columns that every synced table has.
pub(super) const OWN_COLUMNS: [&str; 3] = ["key", "_extra", "_scan"];
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];
/// PostgreSQL cuts off longer names, after which two may be the same.
pub(super) const NAME_LIMIT: usize = 63;

/// The properties of the current revision, by their [storable](super::values::storable) names.
pub(super) type Properties = Vec<(String, ColumnType)>;

/// An element of `columns` in the state table. A property's first column is its main one, which has its name.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct Column {
    pub(super) property: String,
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) kind: ColumnType,
}

/// The columns that are missing. `existing` has the names of all columns, including those that users have added.
pub(super) fn additions(columns: &[Column], existing: &[String], properties: &Properties) -> Vec<Column> {
    let mut taken = existing.to_vec();
    let mut added = Vec::new();
    for (property, kind) in properties {
        let mut own = columns.iter().filter(|column| column.property == *property);
        if own.clone().any(|column| column.kind == *kind) {
            continue;
        }
        let name = match own.next() {
            Some(main) => free_name(&main.name, &format!("_{}", kind.suffix()), &taken, properties),
            None if is_free(property, &taken) => property.clone(),
            None => free_name(property, "", &taken, properties),
        };
        taken.push(name.clone());
        added.push(Column {
            property: property.clone(),
            name,
            kind: *kind,
        });
    }
    added
}

/// The positions of a main column whose type is no longer its property's, and of the column that has that type.
pub(super) fn next_swap(columns: &[Column], properties: &Properties) -> Option<(usize, usize)> {
    properties.iter().find_map(|(property, kind)| {
        let main = columns.iter().position(|column| column.property == *property)?;
        let current = columns
            .iter()
            .position(|it| it.property == *property && it.kind == *kind)?;
        (main != current).then_some((main, current))
    })
}

/// The columns of an earlier type, each with the main column that has taken its name, and those of removed properties.
pub(super) fn retired<'a>(columns: &'a [Column], properties: &Properties) -> BTreeMap<&'a str, Option<&'a str>> {
    let successor = |column: &Column| {
        let Some((_, kind)) = properties.iter().find(|(property, _)| *property == column.property) else {
            return Some(None);
        };
        // Until the swap, the main column still has the earlier type.
        let main = columns.iter().find(|it| it.property == column.property)?;
        (main.kind == *kind && column.kind != *kind).then_some(Some(main.name.as_str()))
    };
    let retired = columns.iter().filter_map(|it| Some((it.name.as_str(), successor(it)?)));
    retired.collect()
}

/// `stem` and `suffix`, shortened and numbered as needed. It avoids the names of properties, which may be added next.
pub(super) fn free_name(stem: &str, suffix: &str, taken: &[String], properties: &Properties) -> String {
    let numbered = |number: u64| {
        let suffix = if number == 1 {
            suffix.to_owned()
        } else {
            format!("{suffix}_{number}")
        };
        format!(
            "{}{suffix}",
            &stem[..stem.floor_char_boundary(NAME_LIMIT - suffix.len())]
        )
    };
    let is_unused = |name: &String| is_free(name, taken) && properties.iter().all(|(property, _)| property != name);
    (1..u64::MAX)
        .map(numbered)
        .find(is_unused)
        .expect("a table has few columns")
}

fn is_free(name: &str, taken: &[String]) -> bool {
    let is_reserved = OWN_COLUMNS.contains(&name) || SYSTEM_COLUMNS.contains(&name);
    (1..=NAME_LIMIT).contains(&name.len()) && !is_reserved && !taken.iter().any(|it| it == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::column_type::Scalar;

    fn names(columns: &[Column]) -> Vec<String> {
        columns.iter().map(|column| column.name.clone()).collect()
    }

    #[test]
    fn every_property_gets_a_name_of_its_own() {
        let (long, longer) = ("ü".repeat(32), "ü".repeat(33));
        let properties = ["key", "key_2", "xmin", "", "mine", "a\"b", &long, &longer];
        let properties = Vec::from(properties.map(|name| (name.to_owned(), Scalar::Text.into())));
        let (cut, numbered) = ("ü".repeat(31), "ü".repeat(30) + "_2");
        assert_eq!(
            names(&additions(&[], &["mine".to_owned()], &properties)),
            ["key_3", "key_2", "xmin_2", "_2", "mine_2", "a\"b", &cut, &numbered]
        );
    }

    #[test]
    fn a_changed_type_adds_a_column_once() {
        let [before, after] = [Scalar::Bigint, Scalar::Text].map(|kind| vec![("n".to_owned(), kind.into())]);
        let mut columns = additions(&[], &[], &before);
        columns.extend(additions(&columns, &names(&columns), &after));
        assert_eq!(names(&columns), ["n", "n_text"]);
        assert_eq!(
            (next_swap(&columns, &before), next_swap(&columns, &after)),
            (None, Some((0, 1)))
        );
        assert_eq!(additions(&columns, &names(&columns), &before), []);
    }
}
