//! Query strings: a call's arguments by GET, read by their parameters' schemas, and the options of lists.
//!
//! A parameter that is a string takes the text as it is; a list repeats its name, once for each item; anything else is
//! JSON, and so is any parameter under its name with [`AS_JSON`]. The guest checks the rest of the schema.

use std::borrow::Cow;

use axum::http::Uri;
use granary_core::api::{CallFailure, Code};
use granary_schema::description::Method;
use granary_schema::description::spelling::{Form, Reading, reading};
use serde_json::Value;
use serde_json::value::RawValue;

use super::{Surplus, bad, gather};
use super::{depth, percent};

/// Ends the name of a parameter whose whole value is given as JSON: `?tags.json=[]`.
pub(crate) const AS_JSON: &str = ".json";

/// The decoded `name=value` pairs of a query. A name without `=` has an empty value.
pub(crate) fn pairs(query: &str) -> impl Iterator<Item = Result<(Cow<'_, str>, Cow<'_, str>), CallFailure>> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decode(name)?, decode(value)?))
    })
}

fn decode(text: &str) -> Result<Cow<'_, str>, CallFailure> {
    let decoded = if text.contains('+') {
        percent::decode(&text.replace('+', " ")).map(|decoded| Cow::Owned(decoded.into_owned()))
    } else {
        percent::decode(text)
    };
    decoded.map_err(|wrong| CallFailure::before(Code::BadArguments, format!("the query {wrong}")))
}

/// The refusal of an option that there isn't. `taken` is a sentence that names those that there are.
pub(crate) fn unknown(name: &str, taken: &str) -> CallFailure {
    let name: String = name.chars().take(64).collect();
    CallFailure::before(Code::BadArguments, format!("unknown: `{name}`. {taken}"))
}

/// Refuses options where there are none: a misspelt one is better refused than ignored.
pub(crate) fn none(uri: &Uri) -> Result<(), CallFailure> {
    match pairs(uri.query().unwrap_or_default()).next() {
        None => Ok(()),
        Some(pair) => Err(unknown(&pair?.0, "This path takes no query parameters")),
    }
}

/// Reads a call's arguments; the result is a JSON array by position, at most `depth_limit` levels deep.
pub(crate) fn from_query(method: &Method, query: &str, depth_limit: usize) -> Result<Vec<u8>, CallFailure> {
    let mut values: Vec<Option<Cow<'static, str>>> = vec![None; method.params.len()];
    let mut lists: Vec<Option<String>> = vec![None; method.params.len()];
    let mut surplus = Surplus::default();
    for pair in pairs(query) {
        let (name, text) = pair?;
        let position = |name: &str| method.params.iter().position(|param| param.name == name);
        let by_schema = position(&name).map(|index| (index, reading(&method.params[index].schema)));
        let as_json = || Some((position(name.strip_suffix(AS_JSON)?)?, Reading::One(Form::Json)));
        let Some((index, reading)) = by_schema.or_else(as_json) else {
            surplus.add(&name);
            continue;
        };
        match reading {
            Reading::List(items) => {
                let item = value(method, &name, &text, items, depth_limit.saturating_sub(2))?;
                let list = lists[index].get_or_insert_default();
                list.push(if list.is_empty() { '[' } else { ',' });
                list.push_str(&item);
            }
            Reading::One(form) => {
                let value = value(method, &name, &text, form, depth_limit.saturating_sub(1))?;
                if values[index].replace(value.into()).is_some() {
                    return Err(bad(method, &format!("`{name}` is given twice and is not a list")));
                }
            }
        }
    }
    for ((place, list), param) in values.iter_mut().zip(lists).zip(&method.params) {
        match (&place, list) {
            (None, Some(list)) => *place = Some((list + "]").into()),
            (Some(_), Some(_)) => return Err(bad(method, &format!("`{}` is given twice", param.name))),
            // Clients send an empty list by not sending its name.
            (None, None) if param.required && may_be_empty_list(&param.schema) => *place = Some("[]".into()),
            (_, None) => {}
        }
    }
    gather(method, values, &surplus)
}

fn may_be_empty_list(schema: &Value) -> bool {
    matches!(reading(schema), Reading::List(_)) && schema["minItems"].as_u64().unwrap_or(0) == 0
}

/// One value's JSON.
fn value(method: &Method, name: &str, text: &str, form: Form, depth_limit: usize) -> Result<String, CallFailure> {
    if form == Form::Text {
        return Ok(Value::from(text).to_string());
    }
    depth::check(method, text, depth_limit)?;
    match serde_json::from_str::<&RawValue>(text) {
        Ok(json) => Ok(json.get().to_owned()),
        Err(error) => Err(bad(method, &format!("`{name}` in the query is not JSON: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use granary_schema::description::{MethodKind, Param};
    use serde_json::json;

    use super::*;

    fn method(params: &[(&str, Value)]) -> Method {
        let params = params
            .iter()
            .map(|(name, schema)| Param {
                name: (*name).into(),
                schema: schema.clone(),
                required: true,
            })
            .collect();
        Method {
            formerly: Vec::new(),
            name: "find".into(),
            doc: String::new(),
            kind: MethodKind::Read,
            visibility: Default::default(),
            users: None,
            presence: None,
            socket: None,
            stale_ms: None,
            task: false,
            group: None,
            limit: None,
            signal: false,
            http: false,
            params,
            result: Value::Null,
            error: None,
            non_atomic: false,
            serializable: false,
        }
    }

    #[track_caller]
    fn check(schema: Value, query: &str, expect: &str) {
        let got = from_query(&method(&[("v", schema)]), query, 100).map(|args| String::from_utf8(args).unwrap());
        assert_eq!(got, Ok(expect.to_owned()), "{query}");
    }

    #[track_caller]
    fn refuse(schema: Value, query: &str, expect: &str) {
        let failure = from_query(&method(&[("v", schema)]), query, 100).unwrap_err();
        assert_eq!(failure.code, Code::BadArguments);
        assert!(failure.detail.starts_with(expect), "{}", failure.detail);
    }

    #[test]
    fn a_string_takes_the_text_as_it_is() {
        let text = json!({"type": "string"});
        check(text.clone(), "v=hello", r#"["hello"]"#);
        check(text.clone(), "v=5", r#"["5"]"#);
        check(text.clone(), "v=%22q%22%20+x", r#"["\"q\"  x"]"#);
        check(text.clone(), "v=a%2Bb", r#"["a+b"]"#);
        check(text.clone(), "v=", r#"[""]"#);
        check(text.clone(), "v", r#"[""]"#);
        check(text.clone(), "v=%00", "[\"\\u0000\"]");
        check(text.clone(), "v=a=b", r#"["a=b"]"#);
        check(text, "&v=null&", r#"["null"]"#);
        for schema in [
            json!({"type": ["string", "null"]}),
            json!({"anyOf": [{"type": "string"}, {"type": "null"}]}),
            json!({"oneOf": [{"const": "a", "type": "string"}, {"const": "b"}]}),
            json!({"$ref": "#/$defs/Name", "$defs": {"Name": {"type": "string"}}}),
            json!({"anyOf": [{"$ref": "#/$defs/Name"}, {"type": "null"}], "$defs": {"Name": {"type": "string", "enum": ["5"]}}}),
        ] {
            check(schema, "v=5", r#"["5"]"#);
        }
    }

    #[test]
    fn alternatives_of_alternatives_are_followed_for_a_while_only() {
        let many = |to: &str| json!({ "anyOf": vec![json!({ "$ref": to }); 1_000] });
        let bomb = json!({ "$ref": "#/$defs/a", "$defs": {
            "a": many("#/$defs/b"), "b": many("#/$defs/c"), "c": many("#/$defs/d"), "d": { "type": "string" } } });
        check(bomb, "v=5", "[5]");
    }

    #[test]
    fn others_are_json() {
        check(json!({"type": "integer"}), "v=5", "[5]");
        check(
            json!({"type": "integer"}),
            "v=123456789012345678901234567890",
            "[123456789012345678901234567890]",
        );
        check(json!({"type": "boolean"}), "v=true", "[true]");
        check(json!({"type": ["integer", "null"]}), "v=null", "[null]");
        check(json!({"type": "object"}), "v=%7B%22a%22:%201%7D", r#"[{"a": 1}]"#);
        check(json!({"type": ["string", "integer"]}), "v=5", "[5]");
        check(json!(true), "v=%22x%22", r#"["x"]"#);
        refuse(
            json!({"type": "integer"}),
            "v=x",
            "`v` in the query is not JSON: expected value",
        );
        refuse(json!({"type": "integer"}), "v=", "`v` in the query is not JSON");
        refuse(json!({"type": "integer"}), "v=1,2", "`v` in the query is not JSON");
        refuse(json!({"$ref": "#"}), "v=x", "`v` in the query is not JSON");
    }

    #[test]
    fn lists_repeat_the_name() {
        let numbers = json!({"type": "array", "items": {"type": "integer"}});
        check(numbers.clone(), "v=1", "[[1]]");
        check(numbers.clone(), "v=1&v=2&v=3", "[[1,2,3]]");
        check(
            json!({"type": "array", "items": {"type": "string"}}),
            "v=1&v=b,c",
            r#"[["1","b,c"]]"#,
        );
        check(
            json!({"type": ["array", "null"], "items": {"type": "string"}}),
            "v=x",
            r#"[["x"]]"#,
        );
        check(json!({"type": "array"}), "v=1&v=%22x%22", r#"[[1,"x"]]"#);
        refuse(numbers, "v=1&v=x", "`v` in the query is not JSON");
    }

    #[test]
    fn any_value_can_be_given_as_json_and_an_absent_list_is_empty() {
        let lists = json!({"type": "array", "items": {"type": "array"}});
        check(lists.clone(), "v=[]", "[[[]]]");
        check(lists.clone(), "v.json=[]", "[[]]");
        check(lists.clone(), "", "[[]]");
        check(json!({"type": ["string", "null"]}), "v.json=null", "[null]");
        refuse(lists.clone(), "v=[]&v.json=[]", "`v` is given twice");
        refuse(lists, "v.json=x", "`v.json` in the query is not JSON");
        refuse(json!({"type": "array", "minItems": 2}), "", "missing: `v`");
    }

    #[test]
    fn depth_has_a_limit() {
        let deep = |levels: usize| format!("v={}{}", "[".repeat(levels), "]".repeat(levels));
        let any = json!(true);
        assert!(from_query(&method(&[("v", any.clone())]), &deep(99), 100).is_ok());
        refuse(any, &deep(100), "JSON is nested deeper");
        let lists = json!({"type": "array"});
        assert!(from_query(&method(&[("v", lists.clone())]), &deep(98), 100).is_ok());
        refuse(lists, &deep(99), "JSON is nested deeper");
    }

    #[test]
    fn names_are_checked() {
        refuse(json!({"type": "string"}), "", "missing: `v`. `find` takes `v`");
        refuse(
            json!({"type": "string"}),
            "x=1&y",
            "missing: `v`; unknown: `x`, `y`. `find` takes `v`",
        );
        refuse(
            json!({"type": "string"}),
            "v=1&v=2",
            "`v` is given twice and is not a list",
        );
        refuse(json!({"type": "string"}), "v=%ff", "the query is not UTF-8");
        refuse(
            json!({"type": "string"}),
            "v=100%",
            "the query has a `%` that is not followed",
        );
        check(json!({"type": "string"}), "%76=1", r#"["1"]"#);
        let two = method(&[("b", json!({"type": "integer"})), ("a", json!({"type": "string"}))]);
        assert_eq!(from_query(&two, "a=x&b=1", 100), Ok(br#"[1,"x"]"#.to_vec()));
    }
}
