//! A method's parameters in a query string, described as `arguments::query` reads them.
//!
//! Scalars and lists of scalars use the form style, which every generator knows. Anything else is a string that holds
//! JSON. OpenAPI's `content` would say the same, but generators drop or garble such parameters.

use granary_schema::description::Param;
use granary_schema::description::spelling::{Form, Reading, reading};
use serde_json::{Value, json};

use crate::arguments::query::AS_JSON;

/// Describes a parameter. `placed` is its schema as it stands in the document.
pub(super) fn parameter(param: &Param, placed: &Value) -> Value {
    let (reading, plain) = (reading(&param.schema), without_null(placed));
    let is_scalar = |schema: &Value, form| match form {
        Form::Text => schema["type"] == "string",
        Form::Json => matches!(schema["type"].as_str(), Some("integer" | "number" | "boolean")),
    };
    let mut shown = json!({ "name": param.name, "in": "query", "required": param.required, "schema": plain });
    match reading {
        Reading::One(form) if form == Form::Text || is_scalar(&plain, form) => {}
        Reading::List(form) if is_scalar(&plain["items"], form) && plain.get("prefixItems").is_none() => {
            if !param.required {
                shown["description"] = "An empty list arrives as null. Use POST to tell them apart".into();
            } else if plain["minItems"].as_u64().unwrap_or(0) == 0 {
                shown["required"] = false.into();
                shown["description"] = "Empty if omitted".into();
            }
        }
        _ => {
            if matches!(reading, Reading::List(_)) {
                shown["name"] = format!("{}{AS_JSON}", param.name).into();
            }
            shown["description"] = "The argument as JSON text".into();
            shown["schema"] =
                json!({ "type": "string", "contentMediaType": "application/json", "contentSchema": placed });
        }
    }
    shown
}

/// A query says `null` by leaving the parameter out.
pub(super) fn without_null(schema: &Value) -> Value {
    let mut schema = schema.clone();
    let is_null = |one: &Value| one.is_null() || one == "null" || one["type"] == "null";
    if let Some([only, null]) = schema["anyOf"].as_array().map(Vec::as_slice)
        && is_null(null)
    {
        return only.clone();
    }
    if let Some([only, null]) = schema["type"].as_array().map(Vec::as_slice)
        && is_null(null)
    {
        schema["type"] = only.clone();
    }
    if let Some(Value::Array(values)) = schema.get_mut("enum") {
        values.retain(|value| !value.is_null());
    }
    schema
}
