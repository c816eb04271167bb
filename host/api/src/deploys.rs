//! `/v1/deploys`: deploys and rollbacks of several types in one step, and their history.

use crate::apps::AppChange;
use crate::modules::{DryRunReport, Module};

reports! {
    /// The result of a deploy or a rollback, of its dry run, or the `error` of its refusal.
    pub struct ChangeReport<Type = TypeChange> {
        /// False after a dry run or a refusal.
        pub applied: bool,
        /// In the order of the request.
        pub types: Vec<Type>,
        /// The applications among them.
        pub apps: Vec<AppChange>,
    }

    pub struct TypeChange<M = Module, Check = DryRunReport> {
        /// The revision that is current after the change.
        pub module: M,
        /// The one before it; null for a new type.
        pub from: Option<u32>,
        /// False if the module was current already.
        pub changed: bool,
        pub check: Check,
    }

    pub struct DeployList {
        /// Newest first.
        pub deploys: Vec<Deploy>,
    }
}

responses! {
    pub struct Deploy {
        /// Also identifies the deploy.
        pub deployed_at_ms: u64,
        pub revisions: Vec<DeployedRevision>,
        /// How many more it has, of types that the caller may not see.
        pub hidden: usize,
    }

    pub struct DeployedRevision {
        pub r#type: String,
        pub revision: u32,
        pub blake3: String,
        /// The revision that a rollback returns to; null if there is none.
        pub follows: Option<u32>,
        /// `current`, `replaced` or `rolled_back`.
        pub state: String,
    }
}
