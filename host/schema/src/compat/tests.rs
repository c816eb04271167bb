//! Pairs of revisions, and what callers of the first lose with the second.

use serde_json::{Value, json};

use super::{differences, keeps_sockets};
use crate::description::Contract;

fn contract(durability: &str, methods: Value) -> Contract {
    let document = json!({ "name": "thing", "durability": durability, "edition": 3, "methods": methods });
    // Without the bounds of descriptions: comparing has its own.
    Contract::of(serde_json::from_value(document).unwrap()).unwrap()
}

#[track_caller]
fn check(old: Value, new: Value, expect: &[&str]) {
    let found = differences(&contract("committed", old), &contract("committed", new));
    assert_eq!(found, expect);
}

fn taking(params: Value) -> Value {
    json!([{ "name": "do", "kind": "write", "params": params, "result": { "type": "null" } }])
}

fn param(name: &str) -> Value {
    json!({ "name": name, "schema": { "type": "integer" } })
}

fn optional(name: &str) -> Value {
    json!({ "name": name, "schema": { "type": ["integer", "null"] }, "required": false })
}

/// The losses of callers when an argument's schema changes.
fn argument(old: &Value, new: &Value) -> Vec<String> {
    let of = |schema: &Value| taking(json!([{ "name": "a", "schema": schema }]));
    let found = differences(&contract("committed", of(old)), &contract("committed", of(new)));
    let stripped = found
        .iter()
        .map(|text| text.strip_prefix("`do`: parameter `a`: ").unwrap_or(text).to_owned());
    stripped.collect()
}

fn result(old: &Value, new: &Value) -> Vec<String> {
    let of = |schema: &Value| json!([{ "name": "do", "kind": "read", "result": schema }]);
    let found = differences(&contract("committed", of(old)), &contract("committed", of(new)));
    let stripped = found
        .iter()
        .map(|text| text.strip_prefix("`do`: the result: ").unwrap_or(text).to_owned());
    stripped.collect()
}

/// `narrow` has fewer values than `wide`. An argument may go from narrow to wide, a result from wide to narrow.
#[track_caller]
fn narrower(narrow: Value, wide: Value) {
    assert_eq!(argument(&narrow, &wide), [""; 0], "argument {narrow} to {wide}");
    assert_eq!(result(&wide, &narrow), [""; 0], "result {wide} to {narrow}");
    assert_ne!(argument(&wide, &narrow), [""; 0], "argument {wide} to {narrow}");
    assert_ne!(result(&narrow, &wide), [""; 0], "result {narrow} to {wide}");
}

/// Neither schema may become the other.
#[track_caller]
fn apart(one: Value, other: Value) {
    for (one, other) in [(&one, &other), (&other, &one)] {
        assert_ne!(argument(one, other), [""; 0], "argument {one} to {other}");
        assert_ne!(result(one, other), [""; 0], "result {one} to {other}");
    }
}

#[test]
fn a_finding_names_all_types_of_a_list() {
    let (text, nullable) = (json!({ "type": "string" }), json!({ "type": ["string", "null"] }));
    let [found] = &result(&text, &nullable)[..] else {
        panic!("expected one finding")
    };
    assert!(
        found.ends_with(r#"`type` was `"string"` and is now `["string","null"]`"#),
        "{found}"
    );
}

#[test]
fn a_finding_names_the_property_of_an_object_that_may_be_null() {
    let row = |kind: &str| {
        let object =
            json!({ "type": "object", "properties": { "city": { "type": "string" }, "karma": { "type": kind } } });
        json!({ "anyOf": [{ "type": "null" }, object] })
    };
    let found = result(&row("integer"), &row("string"));
    assert!(
        matches!(&found[..], [only] if only.contains("karma") && !only.contains("city")),
        "{found:?}"
    );
}

/// Callers see no difference.
#[track_caller]
fn alike(one: Value, other: Value) {
    for (one, other) in [(&one, &other), (&other, &one)] {
        assert_eq!(argument(one, other), [""; 0], "argument {one} to {other}");
        assert_eq!(result(one, other), [""; 0], "result {one} to {other}");
    }
}

#[test]
fn methods_are_gone_or_change_their_kind() {
    let method = |name: &str, kind: &str| json!({ "name": name, "kind": kind, "doc": "Old." });
    check(
        json!([method("a", "read")]),
        json!([method("b", "read")]),
        &["`a` was removed"],
    );
    check(
        json!([method("a", "read"), method("b", "write")]),
        json!([method("a", "write"), method("b", "read")]),
        &[
            "`a` changed from a `read` to a `write` method: it can no longer be called with GET",
            "`b` changed from a `write` to a `read` method: it no longer commits changes",
        ],
    );
    let new = json!([method("c", "read"), { "name": "a", "kind": "read", "doc": "New." }]);
    check(json!([method("a", "read")]), new, &[]);
}

#[test]
fn durability_is_never_weakened() {
    let of = |word: &str| contract(word, json!([]));
    for (old, new, weaker) in [
        ("committed", "committed", false),
        ("committed", "relaxed", true),
        ("committed", "volatile", true),
        ("relaxed", "volatile", true),
        ("volatile", "relaxed", false),
        ("relaxed", "committed", false),
    ] {
        let found = differences(&of(old), &of(new));
        let expect = weaker.then(|| format!("durability was lowered from `{old}` to `{new}`"));
        assert_eq!(found, Vec::from_iter(expect), "{old} to {new}");
    }
}

#[test]
fn replies_grow_no_older() {
    let read = |stale_ms: Value| json!([{ "name": "top", "kind": "read", "stale_ms": stale_ms }]);
    check(read(json!(100)), read(json!(null)), &[]);
    check(read(json!(100)), read(json!(50)), &[]);
    check(
        read(json!(null)),
        read(json!(100)),
        &["`top`: replies were always fresh and may now be 100 ms old"],
    );
    check(
        read(json!(50)),
        read(json!(100)),
        &["`top`: replies were at most 50 ms old and may now be 100 ms old"],
    );
}

#[test]
fn parameters_keep_name_and_place() {
    let to = |old: &[&Value], new: &[&Value], expect: &[&str]| check(taking(json!(old)), taking(json!(new)), expect);
    let (a, b) = (param("a"), param("b"));
    to(&[&a], &[&a, &optional("b")], &[]);
    to(&[&a], &[&optional("a")], &[]);
    to(&[&a], &[&a, &b], &["`do`: parameter `b` is new and required"]);
    to(&[&a, &b], &[&a], &["`do`: parameter `b` was removed"]);
    to(&[&a], &[&b], &["`do`: parameter `a` was renamed to `b`"]);
    to(
        &[&optional("a")],
        &[&json!({ "name": "a", "schema": { "type": ["integer", "null"] } })],
        &["`do`: parameter `a` was optional and is now required"],
    );
    to(
        &[&a, &b],
        &[&b, &a],
        &[
            "`do`: parameter `a` moved from position 1 to 2, which breaks positional arguments",
            "`do`: parameter `b` moved from position 2 to 1, which breaks positional arguments",
        ],
    );
    to(
        &[&a],
        &[&optional("b"), &a],
        &["`do`: parameter `a` moved from position 1 to 2, which breaks positional arguments"],
    );
}

#[test]
fn a_difference_names_its_place() {
    let list = |kind: &str| json!({ "type": "object", "properties": { "a/b": { "type": "array", "items": { "type": kind } } } });
    assert_eq!(
        argument(&list("string"), &list("integer")),
        [r#"`type` was `"string"` and is now `"integer"`, at `/properties/a~1b/items` of its schema"#]
    );
    assert_eq!(
        result(&list("string"), &list("integer")),
        [r#"`type` was `"string"` and is now `"integer"`, at `/properties/a~1b/items` of its schema"#]
    );
    assert_eq!(
        argument(
            &json!({ "type": "integer", "maximum": 9 }),
            &json!({ "type": "integer", "maximum": 5 })
        ),
        [r#"the range was `{"maximum":9}` and is now `{"maximum":5}`"#]
    );
}

#[test]
fn texts_are_no_difference() {
    alike(
        json!({ "type": "object", "title": "A", "properties": { "a": { "type": "string", "description": "x", "default": "" } } }),
        json!({ "type": "object", "description": "B", "properties": { "a": { "type": "string" } } }),
    );
    alike(json!({ "title": "any" }), json!(true));
    alike(json!(null), json!({}));
}

#[test]
fn types_and_ranges() {
    let integer = |format: &str| json!({ "type": "integer", "format": format });
    narrower(json!({ "type": "integer" }), json!({ "type": "number" }));
    narrower(integer("int32"), integer("int64"));
    narrower(integer("uint32"), integer("int64"));
    narrower(
        json!({ "type": "integer", "format": "uint8", "minimum": 0, "maximum": 255 }),
        integer("uint16"),
    );
    narrower(integer("int64"), json!({ "type": "number", "format": "double" }));
    narrower(
        json!({ "type": "number", "format": "float" }),
        json!({ "type": "number", "format": "double" }),
    );
    narrower(
        json!({ "type": "number", "minimum": 0.5 }),
        json!({ "type": "number", "minimum": 0 }),
    );
    narrower(
        json!({ "type": "integer", "exclusiveMinimum": 0 }),
        json!({ "type": "integer", "minimum": 0 }),
    );
    alike(
        json!({ "type": "integer", "exclusiveMinimum": 0, "exclusiveMaximum": 10 }),
        json!({ "type": "integer", "minimum": 1, "maximum": 9 }),
    );
    narrower(
        json!({ "type": "integer", "multipleOf": 2 }),
        json!({ "type": "integer" }),
    );
    narrower(json!({ "type": "string" }), json!({ "type": ["string", "null"] }));
    narrower(
        json!({ "type": "string", "format": "uuid" }),
        json!({ "type": "string" }),
    );
    narrower(
        json!({ "type": "string", "pattern": "^a" }),
        json!({ "type": "string" }),
    );
    narrower(
        json!({ "type": "string", "minLength": 1, "maxLength": 5 }),
        json!({ "type": "string", "maxLength": 9 }),
    );
    narrower(json!({ "type": "string" }), json!(true));
    apart(integer("int64"), integer("uint64"));
    apart(json!({ "type": "string" }), json!({ "type": "integer" }));
    apart(
        json!({ "type": "string", "pattern": "^a" }),
        json!({ "type": "string", "pattern": "^b" }),
    );
    apart(json!({ "type": "null" }), json!({ "type": "boolean" }));
}

#[test]
fn values_and_alternatives() {
    narrower(
        json!({ "type": "string", "enum": ["a", "b"] }),
        json!({ "type": "string", "enum": ["a", "b", "c"] }),
    );
    narrower(json!({ "const": "a" }), json!({ "enum": ["a", "b"] }));
    narrower(
        json!({ "enum": ["a", 1, null] }),
        json!({ "type": ["string", "integer", "null"] }),
    );
    narrower(
        json!({ "const": [1, "x"] }),
        json!({ "type": "array", "items": { "type": ["integer", "string"] } }),
    );
    narrower(
        json!({ "const": { "a": 1 } }),
        json!({ "type": "object", "properties": { "a": { "type": "integer" } }, "required": ["a"] }),
    );
    narrower(
        json!({ "type": "string" }),
        json!({ "anyOf": [{ "type": "string" }, { "type": "null" }] }),
    );
    narrower(
        json!({ "oneOf": [{ "const": "A", "type": "string" }] }),
        json!({ "oneOf": [{ "const": "A", "type": "string" }, { "const": "B", "type": "string" }] }),
    );
    alike(
        json!({ "anyOf": [{ "type": "string" }, { "type": "null" }] }),
        json!({ "type": ["null", "string"] }),
    );
    apart(json!({ "enum": ["a"] }), json!({ "enum": ["b"] }));
    let variant = |name: &str, of: &str| json!({ "type": "object", "properties": { name: { "type": of } }, "required": [name], "additionalProperties": false });
    narrower(
        json!({ "oneOf": [variant("A", "integer")] }),
        json!({ "oneOf": [variant("A", "integer"), variant("B", "string")] }),
    );
    narrower(
        json!({ "oneOf": [variant("A", "integer")] }),
        json!({ "oneOf": [variant("A", "number")] }),
    );
    let tagged = |name: &str| json!({ "properties": { "kind": { "const": name } }, "required": ["kind"] });
    let with_id = |parts: Vec<Value>| json!({ "type": "object", "properties": { "id": { "type": "string" } }, "required": ["id"], "oneOf": parts });
    narrower(with_id(vec![tagged("a")]), with_id(vec![tagged("a"), tagged("b")]));
    narrower(
        json!({ "allOf": [{ "type": "string" }, { "minLength": 2 }] }),
        json!({ "allOf": [{ "type": "string" }, { "minLength": 1 }] }),
    );
}

#[test]
fn lists_and_tuples() {
    let list = |of: &str| json!({ "type": "array", "items": { "type": of } });
    narrower(list("integer"), list("number"));
    narrower(list("integer"), json!({ "type": "array" }));
    narrower(
        json!({ "type": "array", "maxItems": 3 }),
        json!({ "type": "array", "maxItems": 4 }),
    );
    narrower(
        json!({ "type": "array", "uniqueItems": true }),
        json!({ "type": "array" }),
    );
    let tuple = |of: [&str; 2]| json!({ "type": "array", "prefixItems": of.map(|of| json!({ "type": of })), "minItems": 2, "maxItems": 2 });
    narrower(tuple(["string", "integer"]), tuple(["string", "number"]));
    narrower(tuple(["integer", "integer"]), list("integer"));
    apart(tuple(["string", "integer"]), tuple(["integer", "string"]));
}

#[test]
fn structs_gain_what_is_optional_and_lose_nothing() {
    let object = |properties: Value, required: Value| json!({ "type": "object", "properties": properties, "required": required });
    let number = || json!({ "type": "integer" });
    let small = object(json!({ "a": number() }), json!(["a"]));
    let more = object(json!({ "a": number(), "b": number() }), json!(["a"]));
    let all = object(json!({ "a": number(), "b": number() }), json!(["a", "b"]));
    assert_eq!(argument(&small, &more), [""; 0], "an optional property came");
    assert_eq!(argument(&small, &all), ["property `b` is now required"]);
    assert_eq!(argument(&more, &all), ["property `b` is now required"]);
    assert_eq!(
        argument(&more, &small),
        ["property `b` was removed, at `/properties/b` of its schema"]
    );
    assert_eq!(result(&small, &all), [""; 0], "results may gain");
    assert_eq!(result(&all, &more), ["property `b` is now optional"]);
    assert_eq!(result(&all, &small), ["property `b` was removed"]);
    let mut closed = small.clone();
    closed["additionalProperties"] = json!(false);
    let mut closed_more = more.clone();
    closed_more["additionalProperties"] = json!(false);
    assert_eq!(
        result(&closed, &closed_more),
        ["property `b` is new, but additional properties were not allowed, at `/properties/b` of its schema"]
    );
    assert_eq!(argument(&closed, &closed_more), [""; 0]);
}

#[test]
fn maps_have_values_of_one_type() {
    let map = |of: &str| json!({ "type": "object", "additionalProperties": { "type": of } });
    narrower(map("integer"), map("number"));
    apart(map("integer"), map("string"));
    narrower(map("integer"), json!({ "type": "object" }));
    let object = json!({ "type": "object", "properties": { "a": { "type": "string" } } });
    assert_ne!(argument(&map("integer"), &object), [""; 0]);
    assert_ne!(result(&object, &map("integer")), [""; 0]);
}

#[test]
fn references_are_followed_and_cycles_end() {
    let tree = |of: &str| {
        json!({
            "$ref": "#/$defs/Tree",
            "$defs": { "Tree": {
                "type": "object",
                "properties": {
                    "value": { "type": of },
                    "children": { "type": "array", "items": { "$ref": "#/$defs/Tree" } },
                },
                "required": ["value", "children"],
            } },
        })
    };
    alike(tree("integer"), {
        let mut other = tree("integer");
        other["title"] = json!("Tree");
        other
    });
    narrower(tree("integer"), tree("number"));
    let list = |of: &str| json!({ "type": "object", "properties": { "value": { "type": of }, "next": { "anyOf": [{ "$ref": "#" }, { "type": "null" }] } } });
    narrower(list("integer"), list("number"));
    apart(list("integer"), list("string"));
    let elsewhere = |to: &str| json!({ "type": "array", "items": { "$ref": to } });
    assert_eq!(
        argument(&elsewhere("https://example.com/a"), &elsewhere("https://example.com/b")),
        ["a reference cannot be resolved, at `/items` of its schema"]
    );
    let cycle = json!({ "$ref": "#/$defs/A", "$defs": { "A": { "$ref": "#/$defs/B" }, "B": { "$ref": "#/$defs/A" } } });
    assert_ne!(argument(&cycle, &json!({ "type": "string" })), [""; 0]);
}

#[test]
fn what_is_not_understood_has_to_stay() {
    let odd = |with: u32| json!({ "type": "string", "unheardOf": with });
    alike(odd(1), odd(1));
    apart(odd(1), odd(2));
    narrower(odd(1), json!({ "type": "string" }));
    apart(
        json!({ "not": { "type": "string" } }),
        json!({ "not": { "type": "integer" } }),
    );
}

#[test]
fn comparing_ends_however_large_the_schemas_are() {
    let mut deep = json!({ "type": "integer" });
    let mut deeper = json!({ "type": "number" });
    for _ in 0..100 {
        deep = json!({ "type": "array", "items": deep });
        deeper = json!({ "type": "array", "items": deeper });
    }
    let found = super::schema::compare(&deep, &deeper, super::schema::Side::Argument);
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].what, "the schema is too deep or too large to be compared");
    let mut branching = json!({ "type": "string" });
    for level in 0..12 {
        branching = json!({ "anyOf": [{ "type": "array", "items": branching, "maxItems": level }, { "type": "array", "items": branching }] });
    }
    let other = json!({ "anyOf": [branching, { "type": "null" }] });
    super::schema::compare(&branching, &other, super::schema::Side::Argument);
    let many: Vec<Value> = (0..150)
        .map(|n| json!({ "name": format!("m{n}"), "kind": "read" }))
        .collect();
    let found = differences(&contract("committed", json!(many)), &contract("committed", json!([])));
    assert_eq!((found.len(), found[100].as_str()), (101, "and 50 more"));
}

#[test]
fn closing_to_users_breaks_callers_and_a_stricter_rule_does_not() {
    let with = |users: Value| {
        let methods = json!([{ "name": "do", "kind": "write", "users": users }]);
        let topics = json!([{ "name": "news", "users": users }]);
        let document =
            json!({ "name": "thing", "durability": "committed", "edition": 3, "methods": methods, "topics": topics });
        Contract::of(serde_json::from_value(document).unwrap()).unwrap()
    };
    let (open, closed) = (with(json!({})), with(Value::Null));
    assert_eq!(differences(&open, &with(json!({ "key": "sub" }))), [""; 0]);
    let expected = [
        "`do` is no longer open to users",
        "the topic `news` is no longer open to users",
    ];
    assert_eq!(differences(&open, &closed), expected);
    let without_topic = contract("committed", json!([{ "name": "do", "kind": "write" }]));
    assert_eq!(differences(&closed, &without_topic), ["the topic `news` was removed"]);
}

fn with_sockets(hook: &str, state: &Value) -> Contract {
    let params = json!([{ "name": hook }, { "name": "event" }]);
    let methods = json!([{ "name": hook, "kind": "write", "socket": "message", "params": params }]);
    let document =
        json!({ "name": "room", "durability": "committed", "edition": 3, "methods": methods, "socket_state": state });
    Contract::of(serde_json::from_value(document).unwrap()).unwrap()
}

#[test]
fn a_revision_must_read_the_states_of_open_sockets() {
    let object = |required: &[&str], optional: &[&str]| {
        let names = required.iter().chain(optional);
        let properties = Value::from_iter(names.map(|name| (*name, json!({ "type": "string" }))));
        json!({ "type": "object", "properties": properties, "required": required })
    };
    let (named, colored) = (object(&["name"], &[]), object(&["name"], &["color"]));
    let nullable = json!({ "anyOf": [named, { "type": "null" }] });
    for (old, new, fits) in [
        (&named, &colored, true),
        (&colored, &named, true),
        (&named, &Value::Null, false),
        (&Value::Null, &nullable, true),
        (&Value::Null, &named, false),
        (&nullable, &named, false),
        (&named, &object(&["name", "color"], &[]), false),
        (&named, &object(&["nick"], &[]), false),
        (&named, &json!({ "type": "string" }), false),
    ] {
        let (old, new) = (with_sockets("hear", old), with_sockets("renamed", new));
        let found = differences(&old, &new);
        assert_eq!((keeps_sockets(&old, &new), found.is_empty()), (fits, fits), "{found:?}");
    }
    let without_sockets = contract("committed", json!([]));
    assert_eq!(differences(&without_sockets, &with_sockets("hear", &named)), [""; 0]);
    assert_eq!(
        differences(&with_sockets("hear", &Value::Null), &without_sockets),
        ["`hear` was removed"]
    );
}
