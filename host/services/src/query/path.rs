//! A path into a JSON value, as a JSON pointer (RFC 6901): `/team/name`, `/scores/0`; empty for the whole value.
//!
//! Values aren't taken apart further than the path leads: what is found is a part of the guest's own text.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::shape::Shape;
use super::text;

/// The longest path: more levels than any answer has.
const STEPS_MOST: usize = 100;

/// A path to a part of a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Path(Vec<String>);

impl FromStr for Path {
    type Err = String;

    fn from_str(text: &str) -> Result<Path, String> {
        if text.is_empty() {
            return Ok(Path::default());
        }
        let steps = text.strip_prefix('/');
        let steps =
            steps.ok_or_else(|| format!("invalid path `{text}`: expected a path such as `/name` or `/list/0`"))?;
        let steps = steps.split('/').map(|step| step.replace("~1", "/").replace("~0", "~"));
        let steps: Vec<String> = steps.take(STEPS_MOST + 1).collect();
        if steps.len() > STEPS_MOST {
            return Err(format!("a path may have at most {STEPS_MOST} segments"));
        }
        Ok(Path(steps))
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut steps = self.0.iter();
        steps.try_for_each(|step| write!(f, "/{}", step.replace('~', "~0").replace('/', "~1")))
    }
}

impl Path {
    /// The names of members and the indexes of items on the way. The whole value has none.
    pub(super) fn steps(&self) -> &[String] {
        &self.0
    }

    /// Returns the shape of the part that the path leads to.
    pub(super) fn shape<'a>(&self, whole: &Shape<'a>) -> Shape<'a> {
        self.0.iter().fold(whole.clone(), |shape, step| shape.child(step))
    }

    /// Whether this is the path to the whole value.
    pub(super) fn is_whole(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the part of a JSON value that the path leads to; `None` when there's nothing.
    pub(super) fn find<'a>(&self, json: &'a str) -> Option<&'a str> {
        self.0.iter().try_fold(json, |json, step| {
            let part: Option<&'a RawValue> = match json.trim_start().as_bytes().first()? {
                b'{' => text::members(json)?.find_map(|(name, value)| (name == *step).then_some(value)),
                b'[' => {
                    let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
                    items.get(step.parse::<usize>().ok()?).copied()
                }
                _ => None,
            };
            part.map(RawValue::get)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_leads_to_the_guest_s_own_text() {
        let json = r#" {"team": {"na/me~": "red"}, "scores": [1.50, [2]], "": 7} "#;
        for (path, found) in [
            ("", Some(json)),
            ("/team/na~1me~0", Some("\"red\"")),
            ("/scores/0", Some("1.50")),
            ("/scores/1/0", Some("2")),
            ("/", Some("7")),
            ("/scores/2", None),
            ("/scores/-1", None),
            ("/team/name", None),
            ("/scores/0/0", None),
        ] {
            assert_eq!(path.parse::<Path>().unwrap().find(json), found, "{path}");
        }
        assert!("team".parse::<Path>().unwrap_err().contains("such as `/name`"));
        assert!("/a".repeat(101).parse::<Path>().is_err());
    }
}
