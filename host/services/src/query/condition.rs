//! A condition on a grain's value: `/level>=3`, `/team=red`, `/team!=null`.
//!
//! ```text
//! condition = [pointer] operator operand        spaces may surround the operator
//! operator  = "=" | "==" | "!=" | "<>" | "<" | "<=" | ">" | ">="
//! operand   = JSON value | text without quotes
//! ```
//!
//! Text without quotes is refused if it looks like the syntax of another query language, which would otherwise match
//! nothing without a word.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::meaning::{Meaning, canonical};
use super::path::Path;
use super::shape::Shape;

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

/// Relations as they are written.
const RELATIONS: [(&str, Relation); 8] = [
    ("=", Relation::Equal),
    ("==", Relation::Equal),
    ("!=", Relation::Other),
    ("<>", Relation::Other),
    ("<", Relation::Less),
    ("<=", Relation::AtMost),
    (">", Relation::More),
    (">=", Relation::AtLeast),
];
/// The characters of operators.
const SIGNS: [char; 4] = ['<', '>', '=', '!'];

/// A value to compare with.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Operand {
    Text(String),
    /// Anything else, as JSON.
    Json(String),
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Condition, String> {
        parse(text).map_err(|why| {
            format!(
                "invalid condition `{text}`: {why}. Expected a path, one of = != < <= > >= and a value, such as \
                 `/level>=3`, `/team=red` or `/name=\"a, b or c\"`"
            )
        })
    }
}

fn parse(text: &str) -> Result<Condition, String> {
    let (path, rest) = text.split_at(text.find(SIGNS).ok_or("there is no operator")?);
    let (sign, operand) = rest.split_at(rest.find(|next| !SIGNS.contains(&next)).unwrap_or(rest.len()));
    let (path, operand) = (path.trim(), operand.trim());
    if path.ends_with(['~', '^', '*']) || operand.starts_with('~') {
        return Err("patterns are not supported".to_owned());
    }
    let relation = RELATIONS.iter().find(|(known, _)| *known == sign);
    let &(_, relation) = relation.ok_or_else(|| format!("`{sign}` is not an operator"))?;
    let operand = match serde_json::from_str(operand) {
        Ok(Value::String(text)) => Operand::Text(text),
        Ok(Value::Number(_)) => Operand::Json(operand.to_owned()),
        Ok(_) if matches!(relation, Relation::Equal | Relation::Other) => Operand::Json(operand.to_owned()),
        Ok(_) => return Err("only numbers and strings have an order".to_owned()),
        Err(_) => Operand::Text(unquoted(operand)?.to_owned()),
    };
    Ok(Condition {
        path: path.parse()?,
        relation,
        operand,
    })
}

/// Checks text that is written without quotes.
fn unquoted(text: &str) -> Result<&str, &'static str> {
    if text.is_empty() {
        return Err("the value is missing; the empty string is \"\"");
    }
    if text.starts_with(['"', '\'', '[', '{', '(']) {
        return Err("the value is not valid JSON, whose strings have double quotes");
    }
    if text.contains('*') {
        return Err("patterns are not supported; quote text that contains `*`");
    }
    // Base64 ends in `=`, a place is written `Berlin, DE`, and a country `Trinidad and Tobago`.
    let lower = text.trim_end_matches('=').to_ascii_lowercase();
    let is_list = lower.split(',').skip(1).any(|rest| !rest.starts_with(' '));
    let has_more = ["=", "<", ">", "|", "&&", " or ", " and /"]
        .iter()
        .any(|more| lower.contains(more));
    if is_list || has_more || text.starts_with(SIGNS) {
        return Err("a condition has one comparison with one value; repeat `where` to require several");
    }
    Ok(text)
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = RELATIONS.iter().find(|(_, relation)| *relation == self.relation);
        write!(f, "{}{}", self.path, sign.map_or("", |(sign, _)| sign))?;
        match &self.operand {
            Operand::Text(text) => Value::from(text.as_str()).fmt(f),
            Operand::Json(json) => json.fmt(f),
        }
    }
}

impl Condition {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Prepares the condition for values of this shape.
    pub(super) fn filter<'a>(&'a self, whole: &Shape<'a>) -> Filter<'a> {
        let mut shape = self.path.shape(whole);
        let operand = match &self.operand {
            Operand::Text(text) => Meaning::of_text(text.clone(), &shape),
            Operand::Json(json) => Meaning::read(json, &shape),
        };
        // A timestamp is compared as text with a part of one, as in `/at>=2030-01`.
        if shape.is_timestamp() && matches!(operand, Meaning::Text(_)) {
            shape = Shape::new(&Value::Null);
        }
        Filter {
            condition: self,
            shape,
            operand,
        }
    }
}

/// A condition that is ready for many values.
#[derive(Debug)]
pub(super) struct Filter<'a> {
    condition: &'a Condition,
    shape: Shape<'a>,
    operand: Meaning,
}

impl Filter<'_> {
    /// Whether a JSON value meets the condition. A part that isn't there is `null`. `found` is told the part, and
    /// whether it has the operand's type.
    pub(super) fn holds(&self, json: &str, found: impl FnOnce(Option<&str>, bool)) -> bool {
        let part = self.condition.path.find(json);
        let order = Meaning::read(part.unwrap_or("null"), &self.shape).compare(&self.operand);
        found(part, order.is_some() || self.operand == Meaning::Null);
        match self.condition.relation {
            Relation::Less => order == Some(Ordering::Less),
            Relation::AtMost => order.is_some_and(Ordering::is_le),
            Relation::Equal => order == Some(Ordering::Equal),
            Relation::Other => order != Some(Ordering::Equal),
            Relation::AtLeast => order.is_some_and(Ordering::is_ge),
            Relation::More => order == Some(Ordering::Greater),
        }
    }
}

/// Fuzz target: the first line is a condition, and the rest a value. A condition survives being printed, and does not
/// distinguish a value from its canonical spelling.
#[doc(hidden)]
pub fn fuzz_condition(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (condition, json) = text.split_once('\n').unwrap_or((&text, "null"));
    let Ok(condition) = condition.parse::<Condition>() else {
        return;
    };
    assert_eq!(condition.to_string().parse().as_ref(), Ok(&condition));
    if serde_json::from_str::<Value>(json).is_err() {
        return;
    }
    let schema = serde_json::json!({"properties": {
        "price": {"format": "decimal"}, "at": {"format": "date-time"}, "tags": {"type": "array"},
    }});
    let shape = Shape::new(&schema);
    let spelled = canonical(json, &shape);
    assert!(
        serde_json::from_str::<serde::de::IgnoredAny>(&spelled).is_ok(),
        "{spelled}"
    );
    assert_eq!(canonical(&spelled, &shape), spelled);
    let holds = |json| condition.filter(&shape).holds(json, |_, _| ());
    // Compared with a part of a timestamp, the spelling does count.
    assert!(holds(json) == holds(&spelled) || condition.path.shape(&shape).is_timestamp());
}

/// Adds the enums in a [`Condition`] to a wire schema.
#[cfg(test)]
pub(super) fn with_enums(schema: granary_wire_schema::WireSchema) -> granary_wire_schema::WireSchema {
    schema.with::<Relation>().with::<Operand>()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const VALUE: &str = r#"{"level": 3, "team": "red", "on": true, "none": null, "price": "9.50", "key": "YQ==",
        "at": "2030-01-01T00:00:00.5Z", "land": "Trinidad and Tobago", "map": {"a": 1, "b": 2}}"#;

    #[test]
    fn conditions_compare_by_meaning() {
        let schema = json!({"properties": {"price": {"format": "decimal"}, "at": {"format": "date-time"}}});
        let holds = |text: &str, json| {
            let condition: Condition = text.parse().unwrap();
            condition.filter(&Shape::new(&schema)).holds(json, |_, _| ())
        };
        for (text, expected) in [
            ("/level>=3", true),
            ("/level>3", false),
            ("/level<=3.0", true),
            ("/level<10", true),
            ("/level!=3", false),
            ("/level==3", true),
            ("/level<>4", true),
            (" /level >= 3 ", true),
            ("/level=\"3\"", false),
            ("/team=red", true),
            ("/team = red", true),
            ("/team=\"red\"", true),
            ("/team<s", true),
            ("/team>1", false),
            ("/team!=blue", true),
            ("/land=Trinidad and Tobago", true),
            ("/key=YQ==", true),
            ("/on=true", true),
            ("/on=false", false),
            ("/none=null", true),
            ("/what!=null", false),
            ("/what>0", false),
            ("/price=9.5", true),
            ("/price=\"9.5\"", true),
            ("/price<10", true),
            ("/price<9.500000000000000000001", true),
            ("/at>2030-01-01T00:00:00Z", true),
            ("/at=2030-01-01T01:00:00.500+01:00", true),
            ("/at>=2030-01", true),
            ("/map={\"b\": 2.0, \"a\": 1}", true),
        ] {
            assert_eq!(holds(text, VALUE), expected, "{text}");
        }
        assert!(holds(">=5", "7"));
    }

    #[test]
    fn anything_else_is_refused_with_the_right_form() {
        let deep = format!("/a={}{}", "[".repeat(10_000), "]".repeat(10_000));
        for wrong in [
            "",
            "/level",
            "level>=3",
            "/level!3",
            "=>2",
            "/a=<2",
            "/a===2",
            "/a!==2",
            "/a> =2",
            "/a=",
            "/a=~x",
            "/a~=x",
            "/a=x*",
            "/a='x'",
            "/a=\"x",
            "/a=[1",
            "/a=x,y",
            "/a>1,000",
            "/a=x|y",
            "/a=x OR y",
            "/a>1 and /b<2",
            "/a=1&&/b",
            "1</a<3",
            "/a>null",
            "/a>=true",
            "/a in (1,2)",
            &deep,
        ] {
            let why = wrong.parse::<Condition>().unwrap_err();
            assert!(why.contains("`/level>=3`"), "{why}");
        }
    }
}
