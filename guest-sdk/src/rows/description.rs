//! The field `row` of a type's description, which `#[row]` fills in.

use std::collections::BTreeMap;

use serde::Serialize;

#[derive(Debug, Clone, Serialize)]
pub struct RowDescription {
    pub method: &'static str,
    pub indexes: Vec<IndexDescription>,
    #[serde(skip_serializing_if = "is_first")]
    pub version: u32,
}

fn is_first(version: &u32) -> bool {
    *version == 1
}

#[derive(Debug, Clone, Serialize)]
pub struct IndexDescription {
    pub name: &'static str,
    pub fields: Vec<&'static str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unique: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users: Option<IndexRule>,
}

#[derive(Debug, Clone, Serialize)]
pub struct IndexRule {
    /// The claim that each of the index's first fields must match.
    #[serde(rename = "match", skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<&'static str, &'static str>,
    pub fields: Vec<&'static str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub visitors: bool,
}

/// Gives every type an empty list of renamed fields. The prelude's `Serialize` derive leaves the real one as an
/// inherent constant of the same name, which wins over this one.
pub trait NotRenamed {
    const GRANARY_RENAMED: &'static [(&'static str, &'static str)] = &[];
}

impl<T> NotRenamed for T {}

/// The name of a row's field in JSON. `_mention` makes the compiler check that `R` has the field.
pub fn json_name<R>(renamed: &[(&str, &'static str)], field: &'static str, _mention: fn(&R)) -> &'static str {
    let pair = renamed.iter().find(|(own, _)| *own == field);
    pair.map_or(field, |(_, json)| json)
}
