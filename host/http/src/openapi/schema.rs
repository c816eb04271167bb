//! Guests' JSON Schemas within the document.
//!
//! A guest's schemas stand alone, and their references begin at their own root. A schema that refers to itself gets a
//! place among the document's components, and its references lead there.

use serde_json::{Map, Value, json};

/// Keywords whose values are no schemas.
const VALUES: [&str; 5] = ["const", "default", "enum", "example", "examples"];
/// Keywords whose values are schemas by names that may be anything.
const BY_NAME: [&str; 4] = ["$defs", "dependentSchemas", "patternProperties", "properties"];

/// The schemas among the document's components.
#[derive(Default)]
pub(super) struct Schemas(pub(super) Map<String, Value>);

impl Schemas {
    /// The schema as it stands in the document. One that refers to itself is put under `name`.
    pub(super) fn place(&mut self, name: &str, schema: &Value) -> Value {
        let place = format!("#/components/schemas/{name}");
        let mut schema = schema.clone();
        if !adapt(&mut schema, &place) {
            return schema;
        }
        self.0.insert(name.to_owned(), schema);
        json!({ "$ref": place })
    }
}

/// Leads a schema's references to its new place, and writes down the bounds that a number's format has. Returns whether
/// there are references.
fn adapt(schema: &mut Value, place: &str) -> bool {
    let Value::Object(keywords) = schema else { return false };
    let mut refers = false;
    if let Some(Value::String(to)) = keywords.get_mut("$ref")
        && let Some(within) = to.strip_prefix('#')
    {
        *to = format!("{place}{within}");
        refers = true;
    }
    bound(keywords);
    for (keyword, value) in keywords {
        let keyword = keyword.as_str();
        if VALUES.contains(&keyword) {
            continue;
        }
        refers |= match value {
            Value::Object(by_name) if BY_NAME.contains(&keyword) => adapt_all(by_name.values_mut(), place),
            Value::Array(schemas) => adapt_all(schemas.iter_mut(), place),
            schema => adapt(schema, place),
        };
    }
    refers
}

fn adapt_all<'a>(schemas: impl Iterator<Item = &'a mut Value>, place: &str) -> bool {
    schemas.fold(false, |refers, schema| adapt(schema, place) | refers)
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

/// Whether a query can have such a value as plain text, and not only as JSON.
pub(super) fn is_plain(schema: &Value) -> bool {
    let is_plain = |kind: &Value| matches!(kind.as_str(), Some("string" | "integer" | "number" | "boolean"));
    is_plain(&schema["type"])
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
            "#/components/schemas/t.m.result/$defs/Leaf"
        );
        assert_eq!(placed["$defs"]["Leaf"]["const"]["$ref"], "#", "a value is no schema");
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
