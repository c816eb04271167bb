//! Guests' JSON Schemas within the document.
//!
//! A guest's schemas stand alone, and their references begin at their own root. A schema that refers to itself gets a
//! place among the document's components, and so does each of its definitions. Constructs that common client
//! generators reject or misread are replaced by ones that they understand.

use serde_json::{Map, Value, json};

use crate::arguments::percent;

const COMPONENTS: &str = "#/components/schemas/";
/// Keywords whose values are a schema or a list of schemas.
const SCHEMAS: [&str; 15] = [
    "additionalProperties",
    "allOf",
    "anyOf",
    "contains",
    "contentSchema",
    "else",
    "if",
    "items",
    "not",
    "oneOf",
    "prefixItems",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
/// Keywords whose values are schemas by names that may be anything.
const BY_NAME: [&str; 5] = [
    "$defs",
    "definitions",
    "dependentSchemas",
    "patternProperties",
    "properties",
];

/// The schemas among the document's components.
#[derive(Default)]
pub(super) struct Schemas(pub(super) Map<String, Value>);

impl Schemas {
    /// The schema as it stands in the document. One that refers to itself is put under `name`.
    pub(super) fn place(&mut self, name: &str, schema: &Value) -> Value {
        let mut schema = schema.clone();
        // A method without a result. Generators cannot name the type of null.
        if schema["type"] == "null" {
            return json!({ "description": "Always null" });
        }
        if !adapt(&mut schema, name) {
            return schema;
        }
        remove_titles(&mut schema);
        if let Some(Value::Object(definitions)) = schema.as_object_mut().and_then(|keywords| keywords.remove("$defs")) {
            let named = |(key, definition): (String, Value)| (definition_name(name, &key), definition);
            self.0.extend(definitions.into_iter().map(named));
        }
        self.0.insert(name.to_owned(), schema);
        json!({ "$ref": format!("{COMPONENTS}{name}") })
    }
}

/// A part of the schema that was placed under `name`, as it stands elsewhere in the document.
pub(super) fn part(name: &str, schema: &Value) -> Value {
    let mut schema = schema.clone();
    adapt(&mut schema, name);
    remove_titles(&mut schema);
    schema
}

/// A definition's name among the components, which allow only letters, digits, `.`, `-` and `_`.
fn definition_name(schema: &str, key: &str) -> String {
    let escaped = key
        .bytes()
        .map(|byte| match byte.is_ascii_alphanumeric() || byte == b'_' {
            true => char::from(byte).to_string(),
            false => format!("-{byte:02x}"),
        });
    format!("definition.{schema}.{}", escaped.collect::<String>())
}

/// Where a reference within the schema `name` leads in the document.
fn relocated(name: &str, pointer: &str) -> String {
    let Some(within) = pointer.strip_prefix("/$defs/") else {
        return format!("{COMPONENTS}{name}{pointer}");
    };
    let (key, rest) = within.split_at(within.find('/').unwrap_or(within.len()));
    let key = percent::decode(key)
        .unwrap_or(key.into())
        .replace("~1", "/")
        .replace("~0", "~");
    format!("{COMPONENTS}{}{rest}", definition_name(name, &key))
}

/// Adapts a part of the schema `name` to the document. Returns whether it has references.
fn adapt(schema: &mut Value, name: &str) -> bool {
    if *schema == true {
        *schema = json!({});
    }
    let Value::Object(keywords) = schema else { return false };
    let mut refers = false;
    if let Some(Value::String(to)) = keywords.get_mut("$ref")
        && let Some(pointer) = to.strip_prefix('#')
    {
        *to = relocated(name, pointer);
        refers = true;
    }
    bound(keywords);
    simplify(keywords);
    parts(keywords).fold(refers, |refers, part| adapt(part, name) | refers)
}

/// The schemas directly within a schema.
fn parts(keywords: &mut Map<String, Value>) -> impl Iterator<Item = &mut Value> {
    keywords.iter_mut().flat_map(|(keyword, value)| {
        if BY_NAME.contains(&keyword.as_str()) {
            return value.as_object_mut().into_iter().flat_map(Map::values_mut).collect();
        }
        match value {
            _ if !SCHEMAS.contains(&keyword.as_str()) => Vec::new(),
            Value::Array(schemas) => schemas.iter_mut().collect(),
            schema => vec![schema],
        }
    })
}

/// Generators name a component's classes by their titles, and fail if two methods use the same type.
fn remove_titles(schema: &mut Value) {
    if let Value::Object(keywords) = schema {
        keywords.remove("title");
        parts(keywords).for_each(remove_titles);
    }
}

/// Says the same in terms that generators know.
fn simplify(keywords: &mut Map<String, Value>) {
    // Generators leave out an operation with an array that has no `items`, as that of a tuple.
    let is_array =
        |kind: &Value| kind == "array" || kind.as_array().is_some_and(|kinds| kinds.contains(&"array".into()));
    if keywords.get("type").is_some_and(is_array) {
        keywords.entry("items").or_insert(json!({}));
    }
    // They ignore `patternProperties`, and would drop the entries of a map with integer keys.
    if keywords.get("additionalProperties") == Some(&Value::Bool(false))
        && !keywords.contains_key("properties")
        && let Some(Value::Object(patterns)) = keywords.get("patternProperties")
        && let (Some((pattern, values)), 1) = (patterns.iter().next(), patterns.len())
    {
        let (names, values) = (json!({ "pattern": pattern }), values.clone());
        keywords.remove("patternProperties");
        keywords.insert("propertyNames".into(), names);
        keywords.insert("additionalProperties".into(), values);
    }
    // In a union they reject every value but a `const`.
    if keywords.get("const").is_some_and(Value::is_string) {
        let only = keywords.remove("const");
        keywords.insert("type".into(), "string".into());
        keywords.insert("enum".into(), only.into_iter().collect());
    }
    // Documented variants of a plain enum would each become a type.
    if let Some(names) = keywords.get("oneOf").and_then(variant_names) {
        keywords.remove("oneOf");
        keywords.insert("type".into(), "string".into());
        keywords.insert("enum".into(), names.into());
    }
}

/// The strings that alternatives allow, if they allow nothing else.
fn variant_names(alternatives: &Value) -> Option<Vec<Value>> {
    let mut names = Vec::new();
    for one in alternatives.as_array()? {
        match one.get("const") {
            Some(name) => names.push(name.clone()),
            None => names.extend_from_slice(one["enum"].as_array()?),
        }
    }
    names.iter().all(Value::is_string).then_some(names)
}

/// Clients don't know the formats, and would send numbers that the guest refuses.
fn bound(keywords: &mut Map<String, Value>) {
    let (least, most) = match keywords.get("format").and_then(Value::as_str) {
        Some("int32" | "int") => (json!(i32::MIN), json!(i32::MAX)),
        Some("uint32" | "uint") => (json!(0), json!(u32::MAX)),
        Some("int64") => (json!(i64::MIN), json!(i64::MAX)),
        Some("uint64") => (json!(0), json!(u64::MAX)),
        _ => return,
    };
    keywords.entry("minimum").or_insert(least);
    keywords.entry("maximum").or_insert(most);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_that_refers_to_itself_has_a_place_of_its_own() {
        let mut schemas = Schemas::default();
        let tree = json!({
            "type": "object",
            "properties": { "$ref": { "type": "string" }, "left": { "$ref": "#" }, "leaf": { "$ref": "#/$defs/Leaf" } },
            "$defs": { "Leaf": { "const": { "$ref": "#" } } },
        });
        assert_eq!(
            schemas.place("t.m.result", &tree),
            json!({ "$ref": "#/components/schemas/t.m.result" })
        );
        let placed = &schemas.0["t.m.result"];
        assert_eq!(placed["properties"]["$ref"], json!({ "type": "string" }));
        assert_eq!(placed["properties"]["left"]["$ref"], "#/components/schemas/t.m.result");
        assert_eq!(
            placed["properties"]["leaf"]["$ref"],
            "#/components/schemas/definition.t.m.result.Leaf"
        );
        assert_eq!(
            schemas.0["definition.t.m.result.Leaf"]["const"]["$ref"], "#",
            "a value is no schema"
        );
    }

    #[test]
    fn a_number_s_format_has_its_bounds() {
        let mut schemas = Schemas::default();
        let placed = schemas.place(
            "x",
            &json!({ "type": "array", "items": { "type": "integer", "format": "uint32", "minimum": 5 } }),
        );
        assert_eq!(
            (&placed["items"]["minimum"], &placed["items"]["maximum"]),
            (&json!(5), &json!(u32::MAX))
        );
        assert!(schemas.0.is_empty());
    }
}
