//! `GET /v1/logs`: guests' log records, as a page or as an event stream.

responses! {
    pub struct LogPage<R = LogRecord> {
        pub records: Vec<R>,
        /// Hosts that did not respond.
        pub silent: Vec<String>,
    }

    /// Also the data of the event `record`.
    pub struct LogRecord {
        pub at_ms: u64,
        pub host: String,
        pub r#type: String,
        pub key: String,
        pub level: String,
        pub source: String,
        pub request_id: Option<String>,
        pub message: String,
    }

    /// The data of the event `lost`.
    pub struct LostRecords {
        pub records: u64,
    }

    /// The data of the event `silent`.
    pub struct SilentHosts {
        pub hosts: Vec<String>,
    }
}
