//! `granary query`: one read of all grains of a type.

use std::io::{BufRead, BufReader};

use clap::Args;
use granary_api::queries::Completeness;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::address::segment;
use crate::call::{body, described};
use crate::client::{Client, parse};
use crate::output::{Format, note};
use crate::{Failure, Target, escape};

/// Run a read method on every grain of a type and aggregate the results
#[derive(Args, Debug)]
pub(crate) struct Query {
    /// Grain type
    #[arg(value_name = "TYPE")]
    kind: String,
    /// Read method to call
    method: String,
    /// Method arguments, as for `granary call`
    arguments: Vec<String>,
    /// Aggregation: list, count, sum, min, max, avg, histogram, top, top(N), or a method of the type such as 'best()'
    #[arg(long, default_value = "list")]
    reduce: String,
    /// Path of the field to aggregate, for example /score
    #[arg(long)]
    path: Option<String>,
    /// Group results by this field, for example /team
    #[arg(long, value_name = "PATH")]
    group: Option<String>,
    /// Include only results that match this condition, for example '/level>=3'; may be repeated
    #[arg(long = "where", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// Query only keys with this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// Maximum number of rows
    #[arg(long)]
    limit: Option<usize>,
    /// Deadline for the query
    #[arg(long, default_value = "10s")]
    deadline: String,
    /// Exit with status 1 unless every grain answered and no rows were cut off
    #[arg(long)]
    require_complete: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

/// A line of the answer.
#[derive(Deserialize)]
struct Line<'a> {
    key: Option<String>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    group: Option<&'a RawValue>,
    #[serde(borrow)]
    from: Option<&'a RawValue>,
    #[serde(borrow)]
    to: Option<&'a RawValue>,
    count: Option<u64>,
    completeness: Option<Completeness>,
}

/// Keeps a `null`, which is a value and a group's name like any other.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

impl Query {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let method = || described(&Client::new(&self.target), &self.kind, &self.method);
        let arguments = body(&self.arguments, method).map_err(Failure::Usage)?;
        let format = self.format;
        let mut is_complete = false;
        ask(&Client::new(&self.target), &self.url(), arguments, |text, line| {
            if let Some(completeness) = &line.completeness {
                is_complete = completeness.per_cent == Some(100.0) && completeness.cut.is_none();
            }
            if format.is_json() || line.completeness.is_none() {
                format.print(text, || shown(&line));
            }
        })?;
        if self.require_complete && !is_complete {
            return Err(Failure::Refused(
                "the result is partial, and --require-complete was given".into(),
            ));
        }
        Ok(())
    }

    fn url(&self) -> String {
        let mut options = vec![("reduce", self.reduce.as_str()), ("deadline", &self.deadline)];
        let limit = self.limit.map(|limit| limit.to_string());
        let given = [
            ("path", &self.path),
            ("group", &self.group),
            ("prefix", &self.prefix),
            ("limit", &limit),
        ];
        options.extend(
            given
                .into_iter()
                .filter_map(|(name, value)| Some((name, value.as_deref()?))),
        );
        options.extend(self.conditions.iter().map(|condition| ("where", condition.as_str())));
        url(&self.kind, &self.method, &options)
    }
}

fn url(kind: &str, method: &str, options: &[(&str, &str)]) -> String {
    let options: Vec<String> = options
        .iter()
        .map(|(name, value)| format!("{name}={}", segment(value)))
        .collect();
    format!("/v1/query/{}/{}?{}", segment(kind), segment(method), options.join("&"))
}

/// Prints the keys of a type's grains that meet conditions, each written as METHOD/PATH and a comparison.
pub(crate) fn keys(
    client: &Client,
    (kind, prefix): (&str, &str),
    condition: &str,
    format: Format,
) -> Result<(), Failure> {
    let ends = condition
        .find([' ', '/', '<', '>', '=', '!'])
        .unwrap_or(condition.len());
    let (method, condition) = condition.split_at(ends);
    if method.is_empty() || condition.is_empty() {
        let example = "expected a method and a condition on its result, for example 'summary/level>=3'";
        return Err(Failure::Usage(format!(
            "invalid --where `{method}{condition}`: {example}"
        )));
    }
    let url = url(kind, method, &[("where", condition), ("prefix", prefix)]);
    ask(client, &url, Vec::new(), |_, line| {
        if let Some(key) = line.key {
            format.print(serde_json::json!({ "type": kind, "key": key }), || escape::key(&key));
        }
    })
}

/// Asks, and takes the answer's lines as they come. What is missing goes to stderr.
fn ask(client: &Client, url: &str, arguments: Vec<u8>, mut take: impl FnMut(&str, Line<'_>)) -> Result<(), Failure> {
    let mut is_whole = false;
    for text in BufReader::new(client.lines(url, arguments)?).lines() {
        let text = text.map_err(|error| Failure::Unreachable(format!("the response was interrupted: {error}")))?;
        let line: Line<'_> = parse(&text)?;
        if let Some(completeness) = &line.completeness {
            is_whole = true;
            missing(completeness)
                .into_iter()
                .for_each(|what| note!("granary: {what}"));
        }
        take(&text, line);
    }
    if is_whole {
        Ok(())
    } else {
        Err(Failure::Refused("the response is incomplete: retry the query".into()))
    }
}

/// A line for people: columns, with tabs between them.
fn shown(line: &Line<'_>) -> String {
    // In JSON, tabs and line breaks can only be whitespace.
    let json = |value: &RawValue| value.get().replace(['\t', '\n', '\r'], " ");
    let word = |value: &RawValue| {
        serde_json::from_str::<String>(value.get()).map_or_else(|_| json(value), |text| escape::key(&text))
    };
    let value = line.value.map(json);
    let bounds = line.from.zip(line.to);
    let bounds = bounds.map(|(from, to)| format!("{from} to {to}\t{}", line.count.unwrap_or(0)));
    let columns = [
        line.key.as_deref().map(escape::key),
        line.group.map(word),
        value,
        bounds,
    ];
    columns.into_iter().flatten().collect::<Vec<_>>().join("\t")
}

/// What an answer lacks, in words.
fn missing(completeness: &Completeness) -> Vec<String> {
    let mut said = Vec::new();
    let (cut, answered) = (completeness.cut.as_deref(), completeness.grains.answered);
    match (completeness.per_cent, completeness.grains.expected) {
        _ if cut == Some("limit") => said.push("the result was cut off at --limit".to_owned()),
        (Some(share), Some(expected)) if share < 100.0 => {
            said.push(format!("{answered} of {expected} grains responded ({share} %)"));
        }
        (None, _) => {
            said.push(format!(
                "{answered} grains responded; the hosts could not list all grains, and values may be stale"
            ));
        }
        _ => {}
    }
    if cut == Some("deadline") {
        said.push("the deadline passed before the query finished: allow more time with --deadline".to_owned());
    }
    for failure in &completeness.failures {
        let (key, detail) = (escape::key(&failure.key), escape::indented(&failure.detail));
        said.push(format!("{key}: {detail} ({})", failure.code));
    }
    for host in &completeness.hosts.silent {
        said.push(format!("host {host} did not respond"));
    }
    for warning in &completeness.warnings {
        said.push(format!("--{}: {}", warning.option, warning.detail));
    }
    said
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::parsed;
    use serde_json::{Value, json};

    #[test]
    fn lines_are_columns() {
        let columns = |text: &str| shown(&serde_json::from_str(text).unwrap());
        assert_eq!(columns(r#"{"key":"a","value":{"n":1.50}}"#), "a\t{\"n\":1.50}");
        assert_eq!(columns(r#"{"group":"red","value":5,"count":2}"#), "red\t5");
        assert_eq!(columns(r#"{"group":null,"value":null,"count":0}"#), "null\tnull");
        assert_eq!(columns(r#"{"value":5,"count":2}"#), "5");
        assert_eq!(columns(r#"{"group":"a\t1\nb","value":5}"#), "\"a\\t1\\nb\"\t5");
        assert_eq!(columns(r#"{"from":1,"to":2,"count":7}"#), "1 to 2\t7");
    }

    #[test]
    fn what_is_missing_is_said() {
        let mut completeness = json!({
            "per_cent": 100.0, "grains": {"expected": 4, "answered": 4, "failed": 0},
            "hosts": {"expected": 3, "answered": 3, "silent": []}, "cut": null, "failures": [],
        });
        assert!(missing(&parsed(completeness.clone())).is_empty());
        completeness["per_cent"] = json!(75.0);
        completeness["grains"]["answered"] = json!(3);
        completeness["failures"] = json!([{"key": "a", "code": "trap", "detail": "it trapped"}]);
        completeness["hosts"]["silent"] = json!(["ab"]);
        let said = [
            "3 of 4 grains responded (75 %)",
            "a: it trapped (trap)",
            "host ab did not respond",
        ];
        assert_eq!(missing(&parsed(completeness.clone())), said);
    }

    #[test]
    fn a_passed_deadline_is_named() {
        let grains = json!({"expected": 20_000, "answered": 1414});
        for share in [json!(7.07), Value::Null] {
            let said = missing(&parsed(json!({"per_cent": share, "grains": grains, "cut": "deadline"})));
            assert!(
                said[0].starts_with("1414 ") && said[1].contains("--deadline"),
                "{said:?}"
            );
        }
    }
}
