//! Lookups, the state of indexes and the change feed. `docs/reference/rows.md` specifies them.

use serde_json::value::RawValue;

requests! {
    /// `POST /v1/find/{type}/{index}`. Values stay as text, so that numbers keep their digits.
    #[derive(Clone, Debug)]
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
}

reports! {
    pub struct Page {
        pub rows: Vec<KeyedRow>,
        pub cursor: Option<String>,
        pub complete: bool,
        pub missing: Vec<Missing>,
    }

    pub struct KeyedRow {
        pub key: String,
        /// Only the change feed has `None`, for a grain without a row.
        pub row: Option<Box<RawValue>>,
    }

    /// `GET /v1/changes/{type}`.
    pub struct Changes {
        pub changes: Vec<KeyedRow>,
        pub cursor: String,
        pub reset: bool,
        pub scanning: bool,
        pub current: bool,
        pub lag_ms: Option<u64>,
        pub revision: u32,
    }

    /// `GET /v1/indexes/{type}`.
    pub struct Indexes {
        #[serde(rename = "type")]
        pub kind: String,
        pub revision: u32,
        pub rows: u64,
        pub outdated: u64,
        /// Whether hosts are still reading the stored grains, so that both counts may be too low.
        #[serde(default)]
        pub counting: bool,
        pub indexes: Vec<IndexStatus>,
    }

    pub struct IndexStatus {
        pub name: String,
        pub fields: Vec<String>,
        pub unique: bool,
        pub complete: bool,
        pub progress: f64,
        pub missing: Vec<Missing>,
        pub duplicates: Vec<Duplicate>,
    }
}

responses! {
    /// Why an index or a page is incomplete.
    pub struct Missing {
        pub reason: String,
        pub detail: String,
        pub keys: Vec<String>,
    }

    pub struct Duplicate {
        pub values: Vec<Box<RawValue>>,
        pub keys: Vec<String>,
    }
}
