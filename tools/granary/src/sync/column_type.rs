//! Chooses the PostgreSQL type for a property's schema.

use std::fmt;

use granary_host::description::is_decimal;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::row_schema::Schema;

/// The formats of integers that fit a `bigint`. `int` and `uint` have 32 bits in a guest.
const SMALL_FORMATS: [&str; 9] = [
    "int", "int8", "int16", "int32", "int64", "uint", "uint8", "uint16", "uint32",
];

/// The state table stores this, so the names of its fields and variants are fixed.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct ColumnType {
    #[serde(rename = "type")]
    pub(super) scalar: Scalar,
    #[serde(rename = "array")]
    pub(super) is_array: bool,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scalar {
    Text,
    Bigint,
    Numeric,
    Float8,
    Boolean,
    Timestamptz,
    Jsonb,
}

impl ColumnType {
    pub(super) fn of(schema: Schema<'_>) -> ColumnType {
        ColumnType::at_depth(schema, false)
    }

    /// The type's name as a part of a column's.
    pub(super) fn suffix(self) -> String {
        self.to_string().replace("[]", "_array")
    }

    fn at_depth(schema: Schema<'_>, is_element: bool) -> ColumnType {
        let mut types = Vec::new();
        for schema in schema.alternatives() {
            for kind in kinds(schema.json).into_iter().filter(|kind| *kind != "null") {
                types.push(match kind {
                    "array" if !is_element && schema.json["prefixItems"].is_null() => {
                        let scalar = ColumnType::at_depth(schema.part(&schema.json["items"]), true).scalar;
                        let is_array = scalar != Scalar::Jsonb;
                        ColumnType { scalar, is_array }
                    }
                    kind => Scalar::of(kind, schema.json).into(),
                });
            }
        }
        let common = types.into_iter().reduce(ColumnType::union);
        common.unwrap_or(Scalar::Jsonb.into())
    }

    fn union(self, other: ColumnType) -> ColumnType {
        let is_number =
            |it: ColumnType| !it.is_array && matches!(it.scalar, Scalar::Bigint | Scalar::Numeric | Scalar::Float8);
        if self == other {
            self
        } else if is_number(self) && is_number(other) {
            Scalar::Numeric.into()
        } else {
            Scalar::Jsonb.into()
        }
    }
}

impl Scalar {
    fn of(kind: &str, schema: &Value) -> Scalar {
        let format = schema["format"].as_str().unwrap_or_default();
        let is_bounded = schema["minimum"].is_i64() && schema["maximum"].is_i64();
        match kind {
            "boolean" => Scalar::Boolean,
            "integer" if is_bounded || SMALL_FORMATS.contains(&format) => Scalar::Bigint,
            "number" if matches!(format, "double" | "float") => Scalar::Float8,
            "integer" | "number" => Scalar::Numeric,
            "string" if is_decimal(schema) => Scalar::Numeric,
            "string" if format == "date-time" => Scalar::Timestamptz,
            "string" => Scalar::Text,
            _ => Scalar::Jsonb,
        }
    }
}

impl From<Scalar> for ColumnType {
    fn from(scalar: Scalar) -> ColumnType {
        ColumnType {
            scalar,
            is_array: false,
        }
    }
}

/// The type in SQL.
impl fmt::Display for ColumnType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.scalar {
            Scalar::Text => "text",
            Scalar::Bigint => "bigint",
            Scalar::Numeric => "numeric",
            Scalar::Float8 => "float8",
            Scalar::Boolean => "boolean",
            Scalar::Timestamptz => "timestamptz",
            Scalar::Jsonb => "jsonb",
        };
        write!(f, "{name}{}", if self.is_array { "[]" } else { "" })
    }
}

/// The JSON types that a schema without alternatives admits.
fn kinds(schema: &Value) -> Vec<&str> {
    let of_value = |value: &Value| match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) | Value::Object(_) => "any",
    };
    match (&schema["type"], &schema["enum"]) {
        (Value::String(kind), _) => vec![kind.as_str()],
        (Value::Array(kinds), _) => kinds.iter().filter_map(Value::as_str).collect(),
        (_, Value::Array(values)) => values.iter().map(of_value).collect(),
        _ => vec![schema.get("const").map_or("any", of_value)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_holds_every_value_of_its_schema() {
        for (schema, expected) in [
            (r#"{"type": ["string", "null"]}"#, "text"),
            (r#"{"type": "integer", "format": "int64"}"#, "bigint"),
            (r#"{"type": "integer", "format": "uint64", "minimum": 0}"#, "numeric"),
            (r#"{"type": "integer", "minimum": 0, "maximum": 9}"#, "bigint"),
            (r#"{"type": "number", "format": "double"}"#, "float8"),
            (r#"{"type": "number"}"#, "numeric"),
            (r#"{"type": ["string", "number"], "format": "decimal"}"#, "numeric"),
            (r#"{"type": "string", "format": "date-time"}"#, "timestamptz"),
            (r#"{"oneOf": [{"const": "a"}, {"enum": ["b", null]}]}"#, "text"),
            (r#"{"type": "array", "items": {"type": "boolean"}}"#, "boolean[]"),
            (r##"{"type": "array", "items": {"$ref": "#"}}"##, "jsonb"),
            (
                r#"{"type": "array", "prefixItems": [{}], "items": {"type": "string"}}"#,
                "jsonb",
            ),
            (r#"{"type": ["string", "integer"]}"#, "jsonb"),
            (r##"{"$ref": "#"}"##, "jsonb"),
            ("true", "jsonb"),
            (
                r##"{"anyOf": [{"$ref": "#/$defs/a%20b"}, {"type": "null"}], "$defs": {"a b": {"type": "string"}}}"##,
                "text",
            ),
        ] {
            let json = serde_json::from_str(schema).unwrap();
            assert_eq!(ColumnType::of(Schema::new(&json)).to_string(), expected, "{schema}");
        }
    }
}
