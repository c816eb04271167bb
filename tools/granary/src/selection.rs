//! The arguments with which `granary find` and `granary count` select rows, and how both report an incomplete index.

use std::collections::BTreeMap;

use clap::Args;
use granary_api::problem::Problem;
use granary_api::rows::{Lookup, Missing};
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::address::segment;
use crate::client::{Answer, parse};
use crate::output::note;
use crate::{Failure, indexes};

#[derive(Args, Debug)]
pub(crate) struct Selection {
    /// Grain type
    #[arg(value_name = "TYPE")]
    kind: String,
    /// Index to search
    index: String,
    /// Values for the first fields of the index. `null` is no value, and a JSON string such as `"null"` is its text
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    pub(crate) values: Vec<String>,
    /// The next field starts with this text
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["gt", "gte", "lt", "lte"], allow_negative_numbers = true)]
    prefix: Option<String>,
    /// The next field is greater than this
    #[arg(long, value_name = "VALUE", conflicts_with = "gte", allow_negative_numbers = true)]
    gt: Option<String>,
    /// The next field is at least this
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    gte: Option<String>,
    /// The next field is less than this
    #[arg(long, value_name = "VALUE", conflicts_with = "lte", allow_negative_numbers = true)]
    lt: Option<String>,
    /// The next field is at most this
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    lte: Option<String>,
}

impl Selection {
    pub(crate) fn path(&self, route: &str) -> String {
        format!("/v1/{route}/{}/{}", segment(&self.kind), segment(&self.index))
    }

    /// The path that watches a lookup. In a query all values are text, except for those of `equals.json`.
    pub(crate) fn watch_path(&self, lookup: &Lookup) -> Result<String, Failure> {
        let json = granary_api::encode(lookup);
        let fields: BTreeMap<&str, &RawValue> = serde_json::from_str(&json).expect("a lookup is an object");
        let mut query = Vec::new();
        for (name, json) in fields {
            let text = match json.get().starts_with('"') {
                true => serde_json::from_str(json.get()).ok(),
                false => Some(json.get().to_owned()),
            };
            let text = text.ok_or_else(|| Failure::Usage(format!("--watch cannot look for {json}")))?;
            let name = if name == "equals" { "equals.json" } else { name };
            query.push(format!("{name}={}", segment(&text)));
        }
        Ok(format!("{}?{}", self.path("watch"), query.join("&")))
    }

    pub(crate) fn lookup(&self) -> Lookup {
        // A bound cannot be null: the host would ignore it.
        let bound = |word: &Option<String>| word.as_deref().map(text);
        let value = |word: &String| match word.as_str() {
            "null" => RawValue::NULL.to_owned(),
            word => text(word),
        };
        Lookup {
            equals: Some(self.values.iter().map(value).collect()),
            prefix: bound(&self.prefix),
            gt: bound(&self.gt),
            gte: bound(&self.gte),
            lt: bound(&self.lt),
            lte: bound(&self.lte),
            ..Lookup::default()
        }
    }

    pub(crate) fn refusal(&self, answer: &Answer) -> Failure {
        #[derive(Deserialize)]
        struct Incomplete {
            missing: Vec<Missing>,
        }
        let problem = answer.read::<Problem<'_>>().ok().filter(|it| it.code == "incomplete");
        let Some(incomplete) = problem.and_then(|it| parse::<Incomplete>(it.error?.get()).ok()) else {
            return answer.refusal();
        };
        Failure::NotNow(format!(
            "rows may be missing (incomplete):\n  {}\nRun `granary indexes {} --wait`, or pass --partial for the other rows",
            Vec::from_iter(incomplete.missing.iter().map(indexes::reason)).join("\n  "),
            self.kind
        ))
    }
}

/// Reports each reason once, however many pages have it.
pub(crate) fn warn(missing: &[Missing], warned: &mut Vec<String>) {
    for missing in missing {
        if !warned.contains(&missing.reason) {
            note!(
                "granary: warning: the index is incomplete: {}",
                indexes::reason(missing)
            );
            warned.push(missing.reason.clone());
        }
    }
}

/// A word as a JSON string, unless it is one. The host converts strings for numeric and boolean fields.
fn text(word: &str) -> Box<RawValue> {
    match serde_json::from_str::<Box<RawValue>>(word) {
        Ok(json) if word.starts_with('"') => json,
        _ => to_raw_value(word).expect("a text has a JSON form"),
    }
}
