//! `POST /v1/query/{type}/{method}`: the last line of a query's result.

responses! {
    pub struct Completeness {
        /// Null if the hosts could not list all grains.
        pub per_cent: Option<f64>,
        pub grains: GrainCounts,
        pub hosts: HostCounts,
        /// What ended the query early: `deadline` or `limit`.
        pub cut: Option<String>,
        pub oldest_ms: u64,
        pub failures: Vec<QueryFailure>,
        pub warnings: Vec<Warning>,
    }

    pub struct GrainCounts {
        pub expected: Option<u64>,
        pub answered: u64,
        pub failed: u64,
    }

    pub struct HostCounts {
        pub expected: usize,
        pub answered: usize,
        pub silent: Vec<String>,
    }

    /// Hosts also send this to each other, so its fields and their order are fixed.
    pub struct QueryFailure {
        pub key: String,
        pub code: String,
        pub detail: String,
    }

    pub struct Warning {
        pub code: String,
        /// The query parameter that the warning is about.
        pub option: String,
        pub path: String,
        pub detail: String,
    }
}
