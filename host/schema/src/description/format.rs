//! The stricter reading of a description that comes with a deploy.
//!
//! A stored description is read without regard to unknown fields, so that it always opens. At a deploy, somebody can fix
//! mistakes: a misspelt field would silently be the default, and a type with an impossible name could never be called.

use std::collections::BTreeSet;

use granary_core::id::GrainType;
use serde_json::Value;

use super::{Description, Method, MethodKind};

/// The longest that a read's reply may be cached.
const STALE_LIMIT_MS: u32 = 60_000;

/// Reads a description, and refuses unknown fields and invalid values. The error says where, and repeats only the start of
/// a guest's text.
pub(super) fn read(document: &[u8]) -> Result<Description, String> {
    let value: Value =
        serde_json::from_slice(document).map_err(|error| format!("`describe` returned invalid JSON: {error}"))?;
    let mut unknown = None;
    let mut note = |path: serde_ignored::Path<'_>| _ = unknown.get_or_insert_with(|| dotted(&path));
    let read = serde_path_to_error::deserialize(serde_ignored::Deserializer::new(&value, &mut note));
    if let Some(path) = unknown {
        return Err(format!(
            "`describe` has the unknown field `{path:.200}`: see docs/reference/describe.md"
        ));
    }
    let description = read.map_err(|error| format!("`describe` is invalid: {:.250}", error.to_string()))?;
    check_users(&value)?;
    check(&description)?;
    Ok(description)
}

/// A path as `serde_path_to_error` writes it.
fn dotted(path: &serde_ignored::Path<'_>) -> String {
    use serde_ignored::Path;
    match path {
        Path::Root => String::new(),
        Path::Map {
            parent: Path::Root,
            key,
        } => key.clone(),
        Path::Map { parent, key } => format!("{}.{key}", dotted(parent)),
        Path::Seq { parent, index } => format!("{}[{index}]", dotted(parent)),
        Path::Some { parent } | Path::NewtypeStruct { parent } | Path::NewtypeVariant { parent } => dotted(parent),
    }
}

/// serde would read a list as a rule with its defaults, and `null` as a missing condition. Either would let all users in.
fn check_users(document: &Value) -> Result<(), String> {
    let lists = [&document["methods"], &document["topics"], &document["row"]["indexes"]];
    let items = lists.into_iter().filter_map(Value::as_array).flatten();
    let is_exact = |rule: &Value| rule.as_object().is_some_and(|it| !it.values().any(Value::is_null));
    match items.filter_map(|item| item.get("users")).find(|rule| !is_exact(rule)) {
        Some(rule) => Err(format!(
            "`users` is {:.60}: expected an object without `null`, or no such field to admit no users",
            rule.to_string()
        )),
        None => Ok(()),
    }
}

fn check(description: &Description) -> Result<(), String> {
    GrainType::new(&description.name).map_err(|_| {
        format!(
            "`describe`, field `name`: `{:.60}` is not a grain type: expected a letter a-z followed by at most 62 \
             characters from a-z, 0-9 and `-`",
            description.name
        )
    })?;
    if description.row.as_ref().is_some_and(|row| !row.generations.is_empty()) {
        return Err("`describe` has the field `row.generations`, which only the host sets".to_owned());
    }
    check_schema("socket_state", description.socket_state.as_ref())?;
    check_unique("topic", description.topics.iter().map(|topic| &topic.name))?;
    for topic in &description.topics {
        check_schema("event", Some(&topic.event)).map_err(|why| format!("topic `{:.128}`: {why}", topic.name))?;
    }
    (description.methods.iter())
        .try_for_each(|method| check_method(method).map_err(|why| format!("method `{:.128}`: {why}", method.name)))
}

fn check_method(method: &Method) -> Result<(), String> {
    match method.stale_ms {
        Some(_) if method.kind == MethodKind::Write => return Err("only a read method can have `stale_ms`".to_owned()),
        None | Some(1..=STALE_LIMIT_MS) => {}
        Some(ms) => return Err(format!("`stale_ms` is {ms}: expected 1 to {STALE_LIMIT_MS}")),
    }
    check_unique("parameter", method.params.iter().map(|param| &param.name))?;
    for param in &method.params {
        check_schema("schema", Some(&param.schema)).map_err(|why| format!("parameter `{:.128}`: {why}", param.name))?;
    }
    check_schema("result", Some(&method.result))?;
    check_schema("error", method.error.as_ref())
}

/// `null` stands for a missing schema, which allows any value.
fn check_schema(field: &str, schema: Option<&Value>) -> Result<(), String> {
    match schema {
        None | Some(Value::Null | Value::Bool(_) | Value::Object(_)) => Ok(()),
        Some(other) => Err(format!(
            "`{field}` is {:.60}: expected a JSON Schema, which is an object, `true` or `false`",
            other.to_string()
        )),
    }
}

fn check_unique<'a>(what: &str, mut names: impl Iterator<Item = &'a String>) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    let twice = names.find(|name| !seen.insert(*name));
    twice.map_or(Ok(()), |name| Err(format!("the {what} `{name:.128}` is defined twice")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::Contract;

    fn deployed(document: &Value) -> Result<(), String> {
        Contract::read_new(document.to_string().as_bytes()).map(drop)
    }

    fn whole() -> Value {
        json!({
            "name": "bank", "doc": "", "durability": "committed", "placement": "primary", "version": 1, "edition": 3,
            "methods": [{
                "name": "withdraw", "doc": "", "kind": "write",
                "params": [{ "name": "amount", "schema": { "type": "integer" }, "required": true }],
                "result": { "type": "null" },
                "error": null,
            }],
        })
    }

    /// The whole description with one value replaced.
    fn with(pointer: &str, value: Value) -> Value {
        let mut document = whole();
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        let parent = document.pointer_mut(parent).unwrap();
        parent.as_object_mut().unwrap().insert(field.to_owned(), value);
        document
    }

    fn without(pointer: &str) -> Value {
        let mut document = whole();
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        document
            .pointer_mut(parent)
            .unwrap()
            .as_object_mut()
            .unwrap()
            .remove(field);
        document
    }

    #[track_caller]
    fn refused(document: &Value, words: &str) {
        let why = deployed(document).expect_err("violates the format");
        assert!(why.contains(words), "{why}");
        assert!(why.len() < 600, "{why}");
    }

    #[test]
    fn what_the_documentation_shows_matches_the_format() {
        assert_eq!(deployed(&whole()), Ok(()));
        for optional in [
            "/doc",
            "/placement",
            "/version",
            "/methods/0/params",
            "/methods/0/result",
            "/methods/0/error",
        ] {
            assert_eq!(deployed(&without(optional)), Ok(()), "{optional}");
        }
        for schema in [json!(true), json!(false), json!({})] {
            assert_eq!(deployed(&with("/methods/0/result", schema.clone())), Ok(()), "{schema}");
        }
    }

    #[test]
    fn a_mistake_is_refused_with_its_place() {
        let long = "ü".repeat(1 << 20);
        for name in ["", "My Counter", "Bank", "7up", &"x".repeat(64), &long] {
            refused(&with("/name", json!(name)), "is not a grain type");
        }
        let generations = json!({ "method": "row", "generations": { "id": 1 } });
        for (pointer, value, words) in [
            ("/name", json!(5), "name: invalid type: integer `5`"),
            ("/version", json!(-1), "version: invalid value"),
            ("/version", json!(long), "version: invalid type"),
            ("/durabilty", json!("relaxed"), "unknown field `durabilty`"),
            (
                "/row",
                json!({ "method": "row", "index": [] }),
                "unknown field `row.index`",
            ),
            ("/row", generations, "only the host sets"),
            ("/methods", json!([5]), "methods[0]: invalid type"),
            ("/methods/0/returns", json!({}), "unknown field `methods[0].returns`"),
            ("/methods/0/kind", json!("Read"), "methods[0].kind: unknown variant"),
            ("/methods/0/stale_ms", json!(100), "`withdraw`: only a read method"),
            ("/methods/0/error", json!([]), "`withdraw`: `error` is []"),
            ("/methods/0/params/0/type", json!("x"), "`methods[0].params[0].type`"),
            ("/methods/0/params/0/schema", json!("x"), "`amount`: `schema` is \"x\""),
        ] {
            refused(&with(pointer, value), words);
        }
        refused(&without("/methods/0/kind"), "methods[0]: missing field `kind`");
    }

    #[test]
    fn a_cached_read_is_at_most_a_minute_old() {
        let mut read = with("/methods/0/kind", json!("read"));
        read["methods"][0]["stale_ms"] = json!(60_000);
        assert_eq!(deployed(&read), Ok(()));
        read["methods"][0]["stale_ms"] = json!(60_001);
        refused(&read, "`stale_ms` is 60001: expected 1 to 60000");
    }

    #[test]
    fn names_are_there_once() {
        let twice = |list: &str| {
            let mut document = whole();
            let items = document.pointer_mut(list).unwrap().as_array_mut().unwrap();
            items.push(items[0].clone());
            document
        };
        refused(
            &twice("/methods/0/params"),
            "`withdraw`: the parameter `amount` is defined twice",
        );
        refused(&twice("/methods"), "the method `withdraw` twice");
    }

    #[test]
    fn what_was_deployed_before_is_still_read() {
        for older in [
            with("/durabilty", json!("relaxed")),
            with("/name", json!("My Counter")),
            with("/methods/0/result", json!("integer")),
        ] {
            Contract::read(older.to_string().as_bytes()).unwrap();
        }
    }
}
