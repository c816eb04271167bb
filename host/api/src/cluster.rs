//! `/v1/cluster`: a host, its view of the cluster, and operators' requests.

use std::path::PathBuf;

responses! {
    /// `GET /v1/cluster`.
    pub struct HostStatus {
        pub host: String,
        pub address: String,
        pub url: String,
        pub version: String,
        pub uptime_ms: u64,
        pub cpu_ms: i64,
        pub processors: f64,
        pub dirty_tracking: String,
        pub dirty_tracking_reason: Option<String>,
        pub memory: Memory,
        pub disk: Disk,
        /// What this host is waiting for, if it is stalled.
        pub stalled: Option<String>,
        /// Whether this host has cut itself off, so that its view of the others means nothing.
        pub withdrawn: bool,
        pub clock: Clock,
        /// Secrets that the host has no key for.
        pub secrets_without_key: usize,
        /// The paths of the mounts at which different requests can get the same key.
        pub ambiguous_mounts: Vec<String>,
        pub paused: Option<Paused>,
        pub archive: Option<Archive>,
        /// Absent with embedded storage.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub database: Option<Database>,
        /// Absent on a standalone host.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cluster: Option<Cluster>,
        pub members: Vec<Member>,
    }

    pub struct Memory {
        pub budget_bytes: u64,
        pub taken_bytes: u64,
        pub private_bytes: u64,
        pub grain_bytes: u64,
        pub table_bytes: u64,
        pub grains_in_memory: u64,
        pub grains_waiting: usize,
        pub evicted_idle: u64,
        pub evicted_for_memory: u64,
        pub evicted_for_slots: u64,
    }

    pub struct Disk {
        pub free_bytes: u64,
        /// Writes are refused below this.
        pub reserve_bytes: u64,
        pub damaged_grains: usize,
        /// The first of them, as `type/key`.
        pub damaged: Vec<String>,
        pub damaged_modules: Vec<String>,
        /// Null until the first pass of the scrub has ended.
        pub scrubbed_ago_ms: Option<u64>,
        pub scrub_error: Option<String>,
    }

    pub struct Clock {
        pub steps: u64,
        /// The largest difference from a peer's clock.
        pub skew_ms: u64,
        /// What the host adds to its own clock to get the time of the cluster's majority.
        pub correction_ms: i64,
        /// The clocks disagree, and no majority decides.
        pub disputed: bool,
    }

    /// Schedules and outgoing HTTP are paused after a restore.
    pub struct Paused {
        pub restored_to: String,
    }

    pub struct Archive {
        pub url: Option<String>,
        pub writer: Option<String>,
        pub recovery_point: Option<String>,
        pub recovery_point_age_ms: u64,
        pub oldest_recovery_point: Option<String>,
        pub gaps: u64,
        pub bytes: u64,
        pub writing_images: bool,
        pub error: Option<String>,
    }

    pub struct Database {
        pub url: String,
        pub available: bool,
        pub error: Option<String>,
    }

    pub struct Cluster {
        pub id: String,
        pub configuration: u64,
        pub format_level: u8,
        pub format_level_supported: u8,
        pub slots_served: usize,
        pub slots_arriving: usize,
        pub slots_degraded: usize,
        pub slots_without_quorum: usize,
        /// Running hosts that have a conflicting configuration, and so form a second cluster.
        pub conflicting_hosts: Vec<String>,
        /// Running hosts whose clocks are too far from this host's to connect.
        pub skewed_hosts: Vec<String>,
        /// The replicas that each slot is meant to have: three, or one on each host of a smaller cluster.
        pub replicas: Option<u8>,
        /// Grain replicas on this host.
        pub copies: usize,
        pub activations: usize,
        pub activations_without_quorum: usize,
        pub requests_served: u64,
        pub requests_forwarded: u64,
        pub requests_strayed: u64,
        pub directory_questions: u64,
        pub grains_remembered: usize,
        pub connections_refused: u64,
        pub broken_links: Vec<BrokenLink>,
    }

    pub struct BrokenLink {
        pub from: String,
        pub to: String,
        /// The host that relays the link's traffic.
        pub via: Option<String>,
    }

    pub struct Member {
        pub host: String,
        pub address: Option<String>,
        /// A standalone host sends none of these fields, which reads as their defaults.
        #[serde(flatten)]
        pub status: Option<MemberStatus>,
        /// Sent only with `http_addresses=true`.
        #[serde(flatten)]
        pub http: Option<MemberHttp>,
    }

    /// The fields from `cpu_permille` on are null until the member has reported its load.
    pub struct MemberStatus {
        pub state: String,
        /// What the member is waiting for, if it is stalled.
        pub stalled: Option<String>,
        /// Whether all grains would still take writes if this member alone were stopped now.
        pub safe_to_stop: bool,
        pub low_disk: bool,
        pub compiling: bool,
        pub in_configuration: bool,
        pub zone: Option<String>,
        pub weight: Option<u32>,
        pub slots: usize,
        /// Slots that have no quorum without the member: now if it is down, or once it stops.
        pub slots_needed: usize,
        /// Slots that it no longer holds, but whose handover is not complete.
        pub slots_handing_over: usize,
        pub cpu_permille: Option<u16>,
        pub memory_permille: Option<u16>,
        pub queue_wait_ms: Option<u32>,
        pub activations: Option<u32>,
        pub processors: Option<f64>,
        pub memory_mib: Option<u32>,
        pub version: Option<String>,
    }

    /// Null if the member did not respond.
    pub struct MemberHttp {
        pub http_address: Option<String>,
        pub url: Option<String>,
    }

    /// `GET /v1/cluster/hosts/{host}`: the binary that a host runs.
    pub struct BinaryStatus {
        pub host: String,
        pub version: String,
        pub uptime_ms: u64,
        pub restart_failed: bool,
        pub ready: bool,
        /// Why the host is not ready.
        pub not_ready: Option<String>,
    }

    /// `GET /v1/cluster/hosts/{host}/url`.
    pub struct DirectUrl {
        /// Null unless the host has `--direct-url`.
        pub url: Option<String>,
    }

    /// `GET /v1/cluster/balance`.
    pub struct Balance<M = Migration> {
        pub grains: Vec<M>,
        /// Hosts that did not respond.
        pub silent: Vec<String>,
    }

    pub struct Migration {
        pub r#type: String,
        pub key: String,
        pub from: String,
        pub to: String,
        pub why: String,
        /// Null for a planned migration.
        pub ago_ms: Option<u64>,
    }

    pub struct JoinToken {
        pub token: String,
        pub valid_s: u64,
    }

    pub struct Rotated {
        pub rotated: bool,
        /// How many hosts trust the new certificate authority.
        pub hosts: usize,
    }

    pub struct Removed {
        /// False while the hosts' slots are moving. The request must be repeated until it is true.
        pub removed: bool,
    }

    pub struct Draining {
        pub draining: bool,
        /// The host had already left, and restarts to join again.
        pub restarting: bool,
    }

    pub struct Migrated {
        pub moved: bool,
        pub pause_us: u64,
    }

    pub struct Restarting {
        pub binary: String,
        /// Whether grains stay in memory.
        pub keeps_memories: bool,
    }

    pub struct Resumed {
        pub was_paused: bool,
    }
}

requests! {
    pub struct JoinTokenRequest {
        pub valid_s: u64,
    }

    pub struct RecoverRequest {
        /// The hosts whose disks are lost.
        pub hosts: Vec<String>,
        /// Must be true.
        pub accept_data_loss: bool,
    }

    pub struct MigrateRequest {
        pub r#type: String,
        pub key: String,
        pub host: String,
    }

    pub struct RestartRequest {
        pub host: Option<String>,
        pub binary: Option<PathBuf>,
    }
}
