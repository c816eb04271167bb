//! Declarations that are refused, the kinds of fields, and whom a rule admits.

use granary_core::identity::User;
use granary_core::rows::key::Kind;
use serde_json::{Value, json};

use crate::compat::differences;
use crate::description::Contract;

fn document(indexes: &Value) -> Value {
    let row = json!({
        "$defs": { "State": { "enum": ["open", "closed"] }, "Loop": { "$ref": "#/$defs/Loop" } },
        "type": ["object", "null"],
        "properties": {
            "owner": { "type": ["string", "null"] },
            "team": { "type": "integer" },
            "paid": { "anyOf": [{ "type": "boolean" }, { "type": "null" }] },
            "due": { "type": "string", "format": "date-time" },
            "state": { "$ref": "#/$defs/State" },
            "tags": { "type": "array", "items": { "type": "string" } },
            "scores": { "type": "array", "items": { "type": "number" } },
            "mixed": { "type": ["string", "integer"] },
            "pair": { "type": "array", "prefixItems": [{ "type": "string" }] },
            "address": { "type": "object" },
            "anything": {},
            "cycle": { "$ref": "#/$defs/Loop" },
        },
    });
    let methods = json!([{ "name": "row", "kind": "read", "result": row }, { "name": "close", "kind": "write" }]);
    let row = json!({ "method": "row", "indexes": indexes });
    json!({ "name": "ticket", "durability": "committed", "edition": 3, "methods": methods, "row": row })
}

fn read(document: Value) -> Result<Contract, String> {
    Contract::of(serde_json::from_value(document).map_err(|error| error.to_string())?)
}

fn with(index: Value) -> Contract {
    read(document(&json!([index]))).unwrap()
}

#[test]
fn a_field_has_the_kind_of_its_schema() {
    let contract = with(json!({ "name": "all", "fields": ["owner", "team", "paid", "due", "state", "scores"] }));
    let fields = contract.index("all").unwrap().1.fields.iter();
    let expected = [Kind::Text, Kind::Number, Kind::Boolean, Kind::Instant, Kind::Text].map(|kind| (kind, false));
    assert!(
        fields
            .map(|it| (it.kind, it.is_list))
            .eq(expected.into_iter().chain([(Kind::Number, true)]))
    );
}

#[test]
fn a_declaration_that_cannot_work_is_refused_with_its_cause() {
    let over = |fields: Value| document(&json!([{ "name": "by", "fields": fields }]));
    let ruled = |users: Value| document(&json!([{ "name": "by", "fields": ["owner", "due"], "users": users }]));
    let changed = |pointer: &str, value: Value| {
        let mut document = document(&json!([]));
        *document.pointer_mut(pointer).unwrap() = value;
        document
    };
    let index = |name: String| json!({ "name": name, "fields": ["team"] });
    let many = Value::from_iter((0..17).map(|n| index(format!("by{n}"))));
    let unindexable =
        ["mixed", "pair", "address", "anything", "cycle"].map(|it| (over(json!([it])), "cannot be indexed"));
    for (document, why) in unindexable.into_iter().chain([
        (over(json!([])), "1 to 8 different fields"),
        (over(json!(["team", "team"])), "1 to 8 different fields"),
        (over(json!(["ownr"])), "no property `ownr`; it has: "),
        (over(json!(["tags", "scores"])), "at most one field"),
        (document(&many), "the limit is 16"),
        (document(&json!([index("by".into()), index("by".into())])), "twice"),
        (
            ruled(json!({ "match": { "due": "sub" }, "fields": ["due"] })),
            "first fields",
        ),
        (
            ruled(json!({ "match": { "owner": "" }, "fields": ["due"] })),
            "name a claim",
        ),
        (
            ruled(json!({ "match": { "owner": "sub" }, "fields": [] })),
            "find out `due`",
        ),
        (
            ruled(json!({ "fields": ["owner", "due", "secret"] })),
            "no property `secret`",
        ),
        (
            ruled(json!({ "matches": { "owner": "sub" }, "fields": ["owner", "due"] })),
            "unknown field",
        ),
        (changed("/durability", json!("volatile")), "volatile"),
        (changed("/row/method", json!("close")), "must be a read method"),
        (changed("/row/method", json!("gone")), "must be a read method"),
        (
            changed("/methods/0/result", json!({ "type": "string" })),
            "named properties",
        ),
    ]) {
        let error = read(document).unwrap_err();
        assert!(error.contains(why), "{error}: expected {why}");
    }
}

#[test]
fn a_rule_admits_only_the_values_of_the_claims() {
    let user = |subject: &str, claims: Value| User {
        subject: subject.into(),
        claims: claims.to_string().into(),
        expires_ms: u64::MAX,
        address: None,
        connection: None,
    };
    let admits = |(field, claim): (&str, &str), user: &User, equals: &[&str]| {
        let users = json!({ "match": { field: claim }, "fields": [] });
        let contract = with(json!({ "name": "by", "fields": [field], "users": users }));
        let (spec, index) = contract.index("by").unwrap();
        spec.users.as_ref().unwrap().admits(user, index, equals)
    };
    let claims = json!({ "teams": [7, "8", null, [9], 1.5], "boss": null, "id": 12 });
    let (ann, padded) = (user("ann", claims), user("007", json!({})));
    for (rule, user, equals, expected) in [
        (("owner", "sub"), &ann, &[r#""ann""#][..], true),
        (("owner", "sub"), &ann, &[r#""anna""#], false),
        (("owner", "sub"), &ann, &[], false),
        (("owner", "boss"), &ann, &["null"], false),
        (("owner", "absent"), &ann, &["null"], false),
        (("owner", "id"), &ann, &[r#""12""#], true),
        (("team", "teams"), &ann, &["7"], true),
        (("team", "teams"), &ann, &["8.0"], true),
        (("team", "teams"), &ann, &["9"], false),
        (("team", "teams"), &ann, &["1.5"], false),
        (("team", "teams"), &ann, &["null"], false),
        (("team", "sub"), &padded, &["7"], false),
        (("owner", "sub"), &User::anonymous("ann"), &[r#""ann""#], false),
        (("owner", "sub"), &User::visitor("ann", u64::MAX), &[r#""ann""#], false),
    ] {
        assert_eq!(admits(rule, user, equals), expected, "{rule:?} {equals:?}");
    }
}

#[test]
fn callers_lose_by_an_index_that_serves_less() {
    let users = json!({ "fields": ["owner", "due"] });
    let old = json!({ "name": "by", "fields": ["owner"], "unique": true, "users": users });
    for (member, value, loss) in [
        ("name", json!("other"), "was removed"),
        ("fields", json!(["due"]), "has other fields"),
        ("fields", json!(["owner", "due"]), "is no longer unique by its fields"),
        ("unique", json!(false), "is no longer unique by its fields"),
        ("users", json!(null), "is no longer open to users"),
    ] {
        let mut new = old.clone();
        new[member] = value;
        let found = differences(&with(old.clone()), &with(new));
        assert_eq!(found, [format!("the index `by` {loss}")]);
    }
    let (plain, longer) = (json!(["owner"]), json!(["owner", "due"]));
    let over = |fields: Value| with(json!({ "name": "by", "fields": fields }));
    assert!(differences(&over(plain), &over(longer)).is_empty());
}
