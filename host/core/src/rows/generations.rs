//! The names under which a row's properties are stored.
//!
//! A deploy that computes a property differently gives it a new **generation**, which becomes part of its stored name. To
//! indexes it is then a new property: older rows lack it, and its indexes have other IDs. Callers never see these names.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::members::Members;

/// The generation of each property that has one.
pub type Generations = BTreeMap<String, u32>;

/// Stands between a property and its generation.
const SEPARATOR: char = '\u{1f}';
/// The same in JSON.
const ESCAPED: &str = r"\u001f";
const DIGITS: usize = 8;

/// The name under which rows store a property.
pub fn stored_name<'a>(generations: &Generations, property: &'a str) -> Cow<'a, str> {
    match generations.get(property) {
        Some(generation) => format!("{property}{SEPARATOR}{generation:0DIGITS$x}").into(),
        None => property.into(),
    }
}

/// The property and the generation of a stored name.
pub fn split(name: &str) -> (&str, Option<u32>) {
    let parts = name.rsplit_once(SEPARATOR).filter(|(_, digits)| digits.len() == DIGITS);
    let parts = parts.and_then(|(property, digits)| Some((property, u32::from_str_radix(digits, 16).ok()?)));
    parts.map_or((name, None), |(property, generation)| (property, Some(generation)))
}

/// A row as it is stored.
pub fn stored_row<'a>(generations: &Generations, json: &'a str) -> Cow<'a, str> {
    match generations.is_empty() {
        true => json.into(),
        false => renamed(json, |name| stored_name(generations, name)),
    }
}

/// A stored row as callers see it.
pub fn public_row(json: &str) -> Cow<'_, str> {
    match json.contains(ESCAPED) {
        true => renamed(json, |name| split(name).0.into()),
        false => json.into(),
    }
}

/// The generations that a stored row was written with.
pub fn generations_of(json: &str) -> Generations {
    let of_member = |(name, _): &(Cow<'_, str>, _)| {
        let (property, generation) = split(name);
        Some((property.to_owned(), generation?))
    };
    let members = Members::of(json).unwrap_or_default();
    members.0.iter().filter_map(of_member).collect()
}

fn renamed<'a>(json: &'a str, rename: impl Fn(&str) -> Cow<'_, str>) -> Cow<'a, str> {
    let Some(Members(members)) = Members::of(json) else {
        return json.into();
    };
    let members = members.iter().map(|(name, value)| {
        let name = serde_json::Value::from(rename(name));
        format!("{name}:{value}")
    });
    format!("{{{}}}", Vec::from_iter(members).join(",")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_top_level_names_carry_a_generation() {
        let row = r#"{"email":"a\u001f0000002a","inner":{"email":1.50},"b\u001fx":null}"#;
        let generations = Generations::from([("email".to_owned(), 42)]);
        let stored = stored_row(&generations, row);
        assert!(stored.starts_with(r#"{"email\u001f0000002a":"#), "{stored}");
        assert_eq!((&*public_row(&stored), generations_of(&stored)), (row, generations));
        assert_eq!(public_row(row), row);
    }
}
