//! Types for an operator's view of grains and their host, without the code that fills them.

use std::time::Duration;

use granary_core::api::Durability;
use granary_core::id::{GrainKey, GrainType, HostId, Revision, Seq};
use granary_protocol::release::ReleaseNumber;
use granary_runtime::activation::GrainActivity;
use granary_runtime::calls::{CallCounts, Wait};
use granary_runtime::modules::UpgradeFailure;
use serde::{Deserialize, Serialize};

/// Status of a grain, known without running it.
#[derive(Clone, Debug, PartialEq)]
pub struct GrainStatus {
    /// The host that says this: the one that has the grain in memory, if one has.
    pub host: HostId,
    /// Whether the grain has committed anything, or holds volatile state.
    pub exists: bool,
    /// Whether the grain is in memory.
    pub resident: bool,
    /// The revision whose memory the grain has; 0 when it doesn't exist.
    pub revision: Revision,
    /// Counter of the grain's ballot.
    pub ballot: u64,
    /// Number of the grain's last commit.
    pub seq: Seq,
    /// The grain's linear memory in bytes; 0 when not resident.
    pub memory_bytes: u64,
    /// Bytes that the grain's state takes while it is parked; `None` when it is not parked.
    pub parked_bytes: Option<u64>,
    /// Milliseconds since the grain's last turn; `None` when not resident.
    pub idle_ms: Option<u64>,
    /// The durability that the grain's type promises.
    pub durability: Durability,
    /// The error of this activation's last failed turn.
    pub last_error: Option<String>,
    /// Requests that wait in the grain's mailbox.
    pub queued: usize,
    /// Why the grain isn't on its type's current revision, if upgrading it has failed.
    pub upgrade_failure: Option<UpgradeFailure>,
}

/// A kind of work by which grains are compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkOrder {
    /// The time in which a grain's turns run.
    #[default]
    Cpu,
    /// The number of its turns.
    Turns,
    /// The bytes of its memory.
    Memory,
    /// The time that the longest of its last turns took.
    Slowest,
    /// How many of its last turns have failed.
    Failed,
}

/// Which grains somebody wants among those with the most work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActivityFilter {
    /// The grains' type; all types if `None`.
    pub kind: Option<GrainType>,
    /// The kind of work.
    pub order: WorkOrder,
    /// How many grains.
    pub most: usize,
}

/// What all hosts do now.
#[derive(Clone, Debug, Default)]
pub struct Activity {
    /// The hosts that answer, by their ids.
    pub hosts: Vec<(HostId, HostActivity)>,
    /// Hosts of the cluster that don't answer.
    pub silent: Vec<HostId>,
}

/// What a host does now.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HostActivity {
    /// Calls from outside since the host's start.
    pub calls: CallCounts,
    /// The host's grains with the most work, the busiest first.
    pub grains: Vec<BusyGrain>,
    /// Turns that wait for other grains.
    pub waits: Vec<Wait>,
}

/// One of the grains with the most work.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BusyGrain {
    /// The grain's type.
    pub kind: String,
    /// The grain's key.
    pub key: String,
    /// What it does.
    pub activity: GrainActivity,
}

/// How much memory the host takes, and how many grains left it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryStatus {
    /// Bytes that the host may take.
    pub budget_bytes: u64,
    /// Bytes that the host takes: private, of grains and of page tables.
    pub taken_bytes: u64,
    /// Bytes of heap, stacks, and kept copies of pages.
    pub private_bytes: u64,
    /// Bytes of grains' memories.
    pub grain_bytes: u64,
    /// Bytes of page tables.
    pub table_bytes: u64,
    /// Grains that wait for room.
    pub waiting: usize,
    /// Grains in memory.
    pub grains: u64,
    /// Grains that left memory since the start, as nobody had called them for a while.
    pub evicted_idle: u64,
    /// Grains that left memory since the start, as the budget was used up.
    pub evicted_for_memory: u64,
    /// Grains that left memory since the start, as all slots were taken.
    pub evicted_for_slots: u64,
}

/// One page of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPage {
    /// Keys in order, resident or not.
    pub keys: Vec<GrainKey>,
    /// The key behind which the next page begins.
    pub next: Option<GrainKey>,
}

/// What a host says of its program.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProgramStatus {
    /// The program's release.
    pub release: ReleaseNumber,
    /// How long it has taken calls.
    pub uptime: Duration,
    /// The next program has failed to start in the last restart: this is the one before.
    pub is_back: bool,
    /// Why the host takes no calls, if it doesn't.
    pub not_ready: Option<String>,
}

/// A grain that has left its host for balance, or would.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Migration {
    /// The grain's type.
    pub kind: String,
    /// The grain's key.
    pub key: String,
    /// The host that has taken it, or would.
    pub to: HostId,
    /// `cpu` or `memory` where its host had more work than others, `calls` where it calls grains on the other host.
    pub why: String,
    /// How long ago it left; zero for one that would leave now.
    pub ago: Duration,
}

/// Migrations for balance, of all hosts.
#[derive(Clone, Debug, Default)]
pub struct MigrationList {
    /// Each with the host that it leaves, the latest first.
    pub grains: Vec<(HostId, Migration)>,
    /// Hosts of the cluster that don't answer.
    pub silent: Vec<HostId>,
}
