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

    /// The tasks that are paused or stalled, by type.
    pub struct StalledTasks {
        pub types: Vec<StalledType>,
        /// Whether there may be more.
        pub more: bool,
    }

    pub struct StalledType {
        pub r#type: String,
        pub count: u64,
        /// Of the oldest, as are the next two.
        pub age_ms: u64,
        pub key: String,
        pub error: String,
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
        /// Why it has failed, or is paused or stalled.
        pub error: Option<String>,
        /// Since when it is paused, or waits for a call or request that keeps failing.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub stalled_since: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub group: Option<String>,
        /// The task that has started it by a call.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub parent: Option<Relative>,
        /// Whether its restart point counts now, or why not.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub restart: Option<String>,
        /// By name, as of its last restart point. Only for a single task, and not for a handler or an end user.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub args: Option<serde_json::Value>,
        /// The tasks that wait for it. Only for a single task.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub awaited_by: Vec<Relative>,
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
        /// The grain of a call, or of a child task.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub callee: Option<Callee>,
        /// How many attempts have begun, why the last has failed, and when the next is due. Only after a failure.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub attempts: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub error: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next_attempt: Option<String>,
    }

    pub struct Callee {
        pub r#type: String,
        pub key: String,
    }

    /// A task of any grain.
    pub struct Relative {
        pub r#type: String,
        pub key: String,
        pub id: String,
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
