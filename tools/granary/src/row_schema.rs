//! Reads a row's properties and their types from the description that a host returns.

use granary_api::modules::ModuleDetails;
use granary_host::description::{Method, RowSpec, Topic};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::Value;

/// A schema may refer to itself, and alternatives of alternatives multiply.
const STEP_LIMIT: usize = 1_000;

/// `GET /v1/modules/{type}`.
#[derive(Debug, Deserialize)]
pub(crate) struct Described {
    #[serde(flatten)]
    pub(crate) details: ModuleDetails<Vec<Method>, Vec<Topic>>,
    pub(crate) row: Option<RowSpec>,
}

/// A part of the row method's result schema.
#[derive(Clone, Copy)]
pub(crate) struct Schema<'a> {
    /// What references are relative to.
    root: &'a Value,
    pub(crate) json: &'a Value,
}

impl Described {
    /// The row's properties; `None` if the type has no row.
    pub(crate) fn properties(&self) -> Option<Vec<(&str, Schema<'_>)>> {
        let name = &self.row.as_ref()?.method;
        let method = self.details.module.methods.iter().find(|method| method.name == *name)?;
        let result = Schema::new(&method.result);
        let mut alternatives = result.alternatives().into_iter();
        let properties = alternatives.find_map(|schema| schema.json["properties"].as_object())?;
        let named = properties.iter().map(|(name, json)| (name.as_str(), result.part(json)));
        Some(named.collect())
    }
}

impl<'a> Schema<'a> {
    pub(crate) fn new(root: &'a Value) -> Schema<'a> {
        Schema { root, json: root }
    }

    pub(crate) fn part(self, json: &'a Value) -> Schema<'a> {
        Schema { json, ..self }
    }

    /// The schemas of which a value matches one, with references resolved. One without keywords admits any value.
    pub(crate) fn alternatives(self) -> Vec<Schema<'a>> {
        let (mut pending, mut found) = (vec![self.json], Vec::new());
        for _ in 0..STEP_LIMIT {
            let Some(json) = pending.pop() else { return found };
            let only = json["allOf"].as_array().filter(|all| all.len() == 1);
            let choices = json["anyOf"].as_array().or(json["oneOf"].as_array()).or(only);
            if let Some(reference) = json["$ref"].as_str() {
                let pointer = percent_decode_str(reference.trim_start_matches('#')).decode_utf8_lossy();
                pending.push(self.root.pointer(&pointer).unwrap_or(&Value::Null));
            } else if let Some(choices) = choices.filter(|_| json["type"].is_null()) {
                pending.extend(choices.iter().rev());
            } else {
                found.push(self.part(json));
            }
        }
        vec![self.part(&Value::Null)]
    }
}
