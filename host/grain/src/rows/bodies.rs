//! The JSON of a lookup and of its page, for guests and for the HTTP API. `docs/reference/rows.md` specifies it.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// `POST /v1/find/{type}/{index}`. Values stay as text, so that numbers keep their digits.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lookup {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub equals: Option<Vec<Box<RawValue>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gt: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gte: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lt: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lte: Option<Box<RawValue>>,
    /// `asc` or `desc`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial: Option<bool>,
    /// Only guests name the index here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<String>,
}

/// The result of a lookup. Its fields are required, so that another server's `{}` does not read as "no rows".
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    pub rows: Vec<KeyedRow>,
    pub cursor: Option<String>,
    pub complete: bool,
    pub missing: Vec<Missing>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KeyedRow {
    pub key: String,
    /// Only the change feed has `None`, for a grain without a row.
    pub row: Option<Box<RawValue>>,
}

/// Why an index or a page is incomplete.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Missing {
    pub reason: String,
    pub detail: String,
    pub keys: Vec<String>,
}
