//! `GET /v1/activity`: what all hosts are doing now.

use crate::grains::GrainAddress;

responses! {
    pub struct Activity<G = BusyGrain> {
        /// The upper bounds of the buckets in [`HostActivity::calls`].
        pub bounds_us: Vec<u64>,
        pub hosts: Vec<HostActivity>,
        pub grains: Vec<G>,
        /// Hosts that did not respond.
        pub silent: Vec<String>,
    }

    pub struct HostActivity {
        pub host: String,
        /// A histogram of call latencies.
        pub calls: Vec<u64>,
        pub failed: u64,
        pub waits: Vec<Wait>,
    }

    /// A call in progress between two grains.
    pub struct Wait {
        pub caller: GrainAddress,
        pub callee: GrainAddress,
        pub callee_host: String,
    }

    pub struct BusyGrain {
        pub r#type: String,
        pub key: String,
        pub host: String,
        pub turns_per_s: f64,
        pub running_us_per_s: u64,
        pub memory_bytes: u64,
        pub slowest_us: u64,
        pub failed: u64,
        /// Absent unless transactions have held the grain lately.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub held: Option<Held>,
    }

    pub struct Held {
        pub us_per_s: u64,
        pub holds_per_s: f64,
        /// With `method`, the root method that has held the grain for longest.
        pub r#type: String,
        pub method: String,
    }
}
