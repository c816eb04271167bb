//! What a JSON value means, however it is spelled: the basis of comparing and grouping.

use std::cmp::Ordering;
use std::mem::discriminant;

use serde_json::Value;
use serde_json::value::RawValue;
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

use super::decimal::Decimal;
use super::shape::Shape;
use super::text;

/// A value's meaning. The derived order is that of groups in a result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Meaning {
    Null,
    Bool(bool),
    /// A JSON number, or a string that the schema calls a decimal.
    Number(Decimal),
    Timestamp(OffsetDateTime),
    Text(String),
    /// A list or an object, in its [`canonical`] spelling.
    Json(String),
}

impl Meaning {
    pub(super) fn read(json: &str, shape: &Shape<'_>) -> Meaning {
        match json.trim() {
            "null" => Meaning::Null,
            "true" => Meaning::Bool(true),
            "false" => Meaning::Bool(false),
            json if json.starts_with('"') => Meaning::of_text(text::string(json).unwrap_or_default(), shape),
            json if json.starts_with(['[', '{']) => Meaning::Json(canonical(json, shape)),
            json => Decimal::read(json).map_or_else(|| Meaning::Json(json.to_owned()), Meaning::Number),
        }
    }

    pub(super) fn of_text(text: String, shape: &Shape<'_>) -> Meaning {
        if shape.is_decimal()
            && let Some(decimal) = Decimal::read(&text)
        {
            return Meaning::Number(decimal);
        }
        if shape.is_timestamp()
            && let Ok(time) = OffsetDateTime::parse(&text, &Rfc3339)
        {
            return Meaning::Timestamp(time);
        }
        Meaning::Text(text)
    }

    /// Orders two values of the same kind.
    pub(super) fn compare(&self, other: &Meaning) -> Option<Ordering> {
        (discriminant(self) == discriminant(other)).then(|| self.cmp(other))
    }
}

/// Returns the one spelling that all JSON values of the same meaning have. Recurses as deep as the value nests, which
/// is checked for replies and conditions before they come here.
pub(super) fn canonical(json: &str, shape: &Shape<'_>) -> String {
    let json = json.trim();
    let quoted = |text: String| Value::from(text).to_string();
    if json.starts_with('{') {
        let members = text::members(json).into_iter().flatten();
        let member = |(name, value): (String, &RawValue)| {
            let value = canonical(value.get(), &shape.child(&name));
            format!("{}:{value}", quoted(name))
        };
        return format!("{{{}}}", members.map(member).collect::<Vec<_>>().join(","));
    }
    if json.starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
        let item = |(at, item): (usize, &RawValue)| canonical(item.get(), &shape.child(&at.to_string()));
        let mut items: Vec<String> = items.into_iter().enumerate().map(item).collect();
        if shape.is_set() {
            items.sort();
        }
        return format!("[{}]", items.join(","));
    }
    match Meaning::read(json, shape) {
        Meaning::Number(number) if shape.is_decimal() && json.starts_with('"') => {
            quoted(number.normalized().to_string())
        }
        Meaning::Number(number) => number.to_json(),
        Meaning::Text(text) => quoted(text),
        Meaning::Timestamp(time) => {
            let utc = time
                .checked_to_offset(UtcOffset::UTC)
                .and_then(|utc| utc.format(&Rfc3339).ok());
            utc.map_or_else(|| json.to_owned(), quoted)
        }
        Meaning::Null | Meaning::Bool(_) | Meaning::Json(_) => json.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_have_the_same_spelling_only_if_they_mean_the_same() {
        let schema = json!({"properties": {
            "price": {"type": "string", "format": "decimal"},
            "at": {"type": "string", "format": "date-time"},
            "tags": {"type": "array", "uniqueItems": true},
        }});
        let shape = Shape::new(&schema);
        for (one, other, is_same) in [
            (
                r#"{"a":1,"b":{"c":2,"d":3}}"#,
                r#" { "b": {"d":3, "c":2}, "a": 1 }"#,
                true,
            ),
            (r#""ü""#, r#""\u00fc""#, true),
            ("100", "1.0e2", true),
            ("0", "-0.0", true),
            ("1", r#""1""#, false),
            (
                "340282366920938463463374607431768211455",
                "340282366920938463463374607431768211454",
                false,
            ),
            (r#"{"price":"1.50"}"#, r#"{"price":"1.5"}"#, true),
            (r#"{"version":"1.50"}"#, r#"{"version":"1.5"}"#, false),
            (
                r#"{"at":"2030-01-01T01:00:00+01:00"}"#,
                r#"{"at":"2030-01-01T00:00:00.000Z"}"#,
                true,
            ),
            (r#"{"tags":["a","b"]}"#, r#"{"tags":["b","a"]}"#, true),
            (r#"{"stops":["a","b"]}"#, r#"{"stops":["b","a"]}"#, false),
        ] {
            assert_eq!(
                canonical(one, &shape) == canonical(other, &shape),
                is_same,
                "{one} and {other}"
            );
        }
    }
}
