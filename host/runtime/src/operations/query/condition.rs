//! A condition on a grain's value: `/level>=3`, `/team=red`, `/team!=null`.

use std::cmp::Ordering;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::number::Number;
use super::path::Path;

/// Compares a part of a value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Condition {
    path: Path,
    relation: Relation,
    operand: Operand,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Relation {
    Less,
    AtMost,
    Equal,
    Other,
    AtLeast,
    More,
}

/// Relations as they are written. What begins like another comes first.
const RELATIONS: [(&str, Relation); 6] = [
    ("<=", Relation::AtMost),
    ("<", Relation::Less),
    ("!=", Relation::Other),
    (">=", Relation::AtLeast),
    (">", Relation::More),
    ("=", Relation::Equal),
];

/// A value to compare with. Numbers have an order, texts have one, and nothing else has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Operand {
    Number(Number),
    Text(String),
    /// Anything else, as JSON.
    Json(String),
}

impl Operand {
    fn read(json: &str) -> Operand {
        match (Number::read(json), serde_json::from_str(json)) {
            (Some(number), _) => Operand::Number(number),
            (None, Ok(text)) => Operand::Text(text),
            (None, Err(_)) => Operand::Json(json.to_owned()),
        }
    }

    fn compare(&self, other: &Operand) -> Option<Ordering> {
        match (self, other) {
            (Operand::Number(one), Operand::Number(other)) => Some(one.cmp(other)),
            (Operand::Text(one), Operand::Text(other)) => Some(one.cmp(other)),
            (Operand::Json(one), Operand::Json(other)) if one == other => Some(Ordering::Equal),
            _ => None,
        }
    }
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Condition, String> {
        let wrong = || format!("invalid condition `{text}`: expected a comparison such as `/level>=3` or `/team=red`");
        let at = text.find(['<', '>', '=', '!']).ok_or_else(wrong)?;
        let (path, rest) = text.split_at(at);
        let relation = RELATIONS.iter().find(|(sign, _)| rest.starts_with(sign));
        let (sign, relation) = relation.ok_or_else(wrong)?;
        let operand = &rest[sign.len()..];
        let operand = match serde_json::from_str::<serde::de::IgnoredAny>(operand) {
            Ok(_) => Operand::read(operand),
            // As on the command line: what is no JSON is a text.
            Err(_) => Operand::Text(operand.to_owned()),
        };
        Ok(Condition {
            path: path.parse()?,
            relation: *relation,
            operand,
        })
    }
}

impl Condition {
    /// Whether a JSON value meets the condition. A part that isn't there is `null`.
    pub(super) fn holds(&self, json: &str) -> bool {
        let found = Operand::read(self.path.find(json).unwrap_or("null"));
        let order = found.compare(&self.operand);
        match self.relation {
            Relation::Less => order == Some(Ordering::Less),
            Relation::AtMost => order.is_some_and(Ordering::is_le),
            Relation::Equal => order == Some(Ordering::Equal),
            Relation::Other => order != Some(Ordering::Equal),
            Relation::AtLeast => order.is_some_and(Ordering::is_ge),
            Relation::More => order == Some(Ordering::Greater),
        }
    }
}

/// Adds the form between hosts of what a [`Condition`] contains.
#[cfg(test)]
pub(super) fn with_form(form: granary_wire_schema::WireSchema) -> granary_wire_schema::WireSchema {
    form.with::<Relation>().with::<Operand>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_compare_numbers_texts_and_the_rest() {
        let json = r#"{"level": 3, "team": "red", "on": true, "none": null}"#;
        for (text, holds) in [
            ("/level>=3", true),
            ("/level>3", false),
            ("/level<=3.0", true),
            ("/level<10", true),
            ("/level!=3", false),
            ("/level=\"3\"", false),
            ("/team=red", true),
            ("/team=\"red\"", true),
            ("/team<s", true),
            ("/team>1", false),
            ("/team!=blue", true),
            ("/on=true", true),
            ("/on=false", false),
            ("/none=null", true),
            ("/what!=null", false),
            ("/what>0", false),
        ] {
            assert_eq!(text.parse::<Condition>().unwrap().holds(json), holds, "{text}");
        }
        assert!(">=5".parse::<Condition>().unwrap().holds("7"));
        for wrong in ["", "/level", "level>=3", "/level!3"] {
            assert!(wrong.parse::<Condition>().is_err(), "{wrong}");
        }
    }
}
