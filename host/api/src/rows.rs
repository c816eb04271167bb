//! Lookups, counts, the state of indexes and the change feed. `docs/reference/rows.md` specifies them.

pub use granary_grain::rows::bodies::{Count, KeyedRow, Lookup, Missing, Page};
use serde_json::value::RawValue;

reports! {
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
    pub struct Duplicate {
        pub values: Vec<Box<RawValue>>,
        pub keys: Vec<String>,
    }
}
