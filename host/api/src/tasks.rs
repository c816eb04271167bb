//! Tasks: `/v1/tasks`. Times are RFC 3339.

use crate::states::GrainFailure;

reports! {
    /// The body of a 202 for a task that has not ended.
    pub struct Pending {
        pub task: String,
    }

    /// The tasks that a page of grains has, or those that an action has applied to.
    pub struct TaskPage {
        pub tasks: Vec<Task>,
        pub failures: Vec<GrainFailure>,
        pub next: Option<String>,
    }
}

responses! {
    pub struct Task {
        pub r#type: String,
        pub key: String,
        pub id: String,
        pub method: String,
        /// `queued`, `running`, `waiting`, `paused`, `completed` or `failed`.
        pub state: String,
        /// That of its last step; null before the first.
        pub revision: Option<u32>,
        /// Whether it would keep its grain on that revision.
        pub pins: bool,
        pub cancelled: bool,
        pub request_id: String,
        pub started: String,
        /// Until now, or until its end.
        pub age_ms: u64,
        pub ended: Option<String>,
        /// How long its result is kept after its end.
        pub retention_ms: u64,
        /// When a queued task starts at the latest; absent if it needs its grain's upgrade first.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub starts: Option<String>,
        pub steps: u64,
        pub wait_count: u64,
        pub waits: Vec<Wait>,
        /// Why it has failed or is paused.
        pub error: Option<String>,
        /// Only for a single task.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub timeline: Vec<Event>,
    }

    pub struct Wait {
        /// `sleep`, `signal`, `condition`, `call`, `task` or `fetch`.
        pub kind: String,
        pub label: String,
        pub since: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub until: Option<String>,
    }

    pub struct Event {
        pub at: String,
        pub kind: String,
        pub label: String,
        /// For `waited`, how long the wait has lasted.
        pub took_ms: u64,
        pub error: Option<String>,
    }
}
