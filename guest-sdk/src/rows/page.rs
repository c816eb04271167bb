//! What a lookup or a count returns, and how its rows are decoded.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::host_functions::wit::rows as wit;

/// One page of a lookup. [`Lookup::page`](super::Lookup::page) has an example.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(description = "One page of a lookup.")]
#[non_exhaustive]
pub struct Page<R> {
    /// The rows, in the order of the index.
    pub rows: Vec<Found<R>>,
    /// Continues the lookup. Only the last page has none: any other may be short, or empty.
    pub cursor: Option<String>,
    /// Whether nothing is missing.
    pub complete: bool,
    /// Why the page is not complete.
    pub missing: Vec<Missing>,
}

/// How many grains a lookup finds. [`Lookup::count`](super::Lookup::count) has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(description = "How many grains a lookup finds.")]
#[non_exhaustive]
pub struct Count {
    /// The number of grains, up to the limit.
    pub count: u32,
    /// Whether there are more than that.
    pub more: bool,
    /// Whether nothing is missing.
    pub complete: bool,
    /// Why the count is not complete.
    pub missing: Vec<Missing>,
}

/// A grain that a lookup has found. [`Lookup::first`](super::Lookup::first) has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(description = "A grain that a lookup has found.")]
pub struct Found<R> {
    /// The grain's key.
    pub key: String,
    /// The grain's row.
    pub row: R,
}

/// Why a page is not complete. [`Lookup::partial`](super::Lookup::partial) has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(description = "Why a page is not complete.")]
#[non_exhaustive]
pub struct Missing {
    /// `hosts`, `building`, `grains`, `unconfirmed` or `duplicates`.
    pub reason: String,
    /// Human-readable explanation.
    pub detail: String,
    /// Up to ten of the grains concerned.
    #[serde(default)]
    pub keys: Vec<String>,
}

impl Count {
    pub(crate) fn decode(tally: wit::Tally) -> Self {
        Self {
            count: tally.count,
            more: tally.more,
            complete: tally.missing.is_empty(),
            missing: tally.missing.into_iter().map(Missing::decode).collect(),
        }
    }
}

impl Missing {
    fn decode(wit::Missing { reason, detail, keys }: wit::Missing) -> Self {
        Self { reason, detail, keys }
    }
}

impl<R: DeserializeOwned> Page<R> {
    /// `reader` is what the error calls the code that expects an `R`.
    pub(crate) fn decode(page: wit::Page, reader: &str) -> Result<Self, String> {
        let rows = page
            .rows
            .into_iter()
            .map(|wit::Found { key, row }| match decode_row(&row) {
                Ok(row) => Ok(Found { key, row }),
                Err(error) => Err(format!(
                    "the row of `{key}` does not match the type this {reader} was compiled with: {error}"
                )),
            });
        Ok(Self {
            rows: rows.collect::<Result<_, String>>()?,
            cursor: page.cursor,
            complete: page.missing.is_empty(),
            missing: page.missing.into_iter().map(Missing::decode).collect(),
        })
    }
}

/// The host adds a property that `skip_serializing_if` has left out as `null`, which a `Vec` with a default refuses.
fn decode_row<R: DeserializeOwned>(row: &str) -> serde_json::Result<R> {
    serde_json::from_str(row).or_else(|error| {
        let mut properties: BTreeMap<String, &RawValue> = serde_json::from_str(row)?;
        properties.retain(|_, value| value.get() != "null");
        serde_json::from_str(&serde_json::to_string(&properties)?).map_err(|_| error)
    })
}
