//! Whole states and their past: imports, `/v1/history` and `/v1/restore`.

use std::collections::BTreeMap;

reports! {
    pub struct ImportReport {
        pub imported: u64,
        pub skipped: u64,
        pub tasks_killed: u64,
        pub failures: Vec<ImportFailure>,
        /// In a dry run of a type with unique indexes, one for each line that would be written.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub unique: Vec<LineValues>,
    }
}

responses! {
    pub struct ImportFailure {
        /// Counted from 1 within the request.
        pub line: u64,
        #[serde(flatten)]
        pub grain: GrainFailure,
    }

    /// The unique values that a line would give its grain.
    pub struct LineValues {
        pub line: u64,
        pub key: String,
        pub values: Vec<LineValue>,
    }

    pub struct LineValue {
        pub index: String,
        /// The same for equal values of one index.
        pub digest: String,
        /// The key of the grain that has the value now.
        pub holder: Option<String>,
    }

    /// The failure of one grain among many.
    pub struct GrainFailure {
        pub key: String,
        pub code: String,
        pub detail: String,
        pub retryable: bool,
    }

    /// What a copy of a grain, or a line of an export, says about tasks.
    pub struct CopiedTasks {
        pub tasks_left_out: Vec<LeftOutTask>,
        /// Those of the grain that the copy has replaced.
        pub tasks_killed: u64,
    }

    pub struct LeftOutTask {
        pub id: String,
        pub method: String,
    }

    pub struct HistoryPage<C = Commit> {
        pub commits: Vec<C>,
        pub next: Option<String>,
        /// The time up to which the archive has commits.
        pub through_ms: u64,
    }

    pub struct Commit {
        pub seq: u64,
        pub position: String,
        pub at_ms: u64,
        pub revision: u32,
        pub bytes: u64,
        pub kind: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub changes: Option<Vec<Change>>,
        /// Each has a blob's name as its `path`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub blob_changes: Vec<Change>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub changes_omitted: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub changes_error: Option<String>,
    }

    pub struct Change {
        pub path: String,
        pub before: Option<String>,
        pub after: Option<String>,
    }

    pub struct RestorePage {
        #[serde(flatten)]
        pub summary: RestoreSummary,
        pub failures: Vec<GrainFailure>,
        pub next: Option<String>,
        /// In the dry run of a type, the digests of the unique values that would be new to their grains, with those keys.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pub taken: BTreeMap<String, String>,
    }

    pub struct RestoreSummary {
        pub replaced: u64,
        pub recreated: u64,
        pub kept: u64,
        pub deleted: u64,
        pub failed: u64,
        pub tasks_killed: u64,
        /// The time of the recovery point.
        pub point_ms: Option<u64>,
    }
}
