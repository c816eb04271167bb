//! Figures in `/metrics` of parts that count for themselves.

use std::sync::Arc;

use granary_base::clock::{Clock, wall_millis};
use granary_base::telemetry::Figure;
use granary_cluster::MemberCounts;
use granary_runtime::activation::{Holdups, Stalls};
use granary_storage::{Storage, StorageStats};

/// Figures in `/metrics` of this process' own log.
pub(super) const LOG_FIGURES: [Figure<u64>; 1] = [(
    "granary_log_records_dropped_total",
    "Log records dropped because the log output failed or was read too slowly.",
    |dropped| *dropped,
)];

/// Figures in `/metrics` of the due index.
pub(super) const DUE_FIGURES: [Figure<Arc<dyn Storage>>; 2] = [
    (
        "granary_due_grains",
        "Grains stored on this host that are waiting for a schedule or have pending messages.",
        |storage| storage.due().lock().sleeping() as u64,
    ),
    (
        "granary_dead_letter_grains",
        "Grains stored on this host, or in its database, that have dead letters or stalled tasks.",
        |storage| storage.due().lock().dead_letter_grains() as u64,
    ),
];

/// Where messages and wake-ups wait, and the clock for their ages.
type Waiting = (Stalls, Holdups, Arc<dyn Storage>, Clock);

/// Metrics of the messages and wake-ups that are waiting.
pub(super) const BACKLOG_FIGURES: [Figure<Waiting>; 1] = [(
    "granary_delivery_wait_seconds",
    "How long this host's oldest undelivered messages, overdue wake-ups, retries or paused grains have been waiting.",
    |(stalls, holdups, storage, clock)| {
        let messages = stalls.oldest(1, clock.time()).into_iter().map(|(age_ms, ..)| age_ms);
        let wakeups = storage.due().lock().held_ms(wall_millis());
        let ages = messages.chain(wakeups.into_iter().map(|(_, age_ms)| age_ms));
        let ages = ages.chain(holdups.oldest(1, wall_millis()).into_iter().map(|(age_ms, ..)| age_ms));
        ages.max().unwrap_or(0) / 1000
    },
)];

/// Figures in `/metrics` of storage.
pub(super) const STORAGE_FIGURES: [Figure<StorageStats>; 14] = [
    (
        "granary_disk_free_bytes",
        "Free bytes on the data directory's disk.",
        |stats| stats.free_bytes,
    ),
    (
        "granary_disk_reserve_bytes",
        "Free bytes below which only deletions are accepted.",
        |stats| stats.reserve_bytes,
    ),
    (
        "granary_log_limit_bytes",
        "Bytes of commit log above which writes wait.",
        |stats| stats.log_limit_bytes,
    ),
    ("granary_log_bytes", "Bytes in use in the commit log.", |stats| {
        stats.log_bytes
    }),
    ("granary_log_appends_total", "Commits appended to the log.", |stats| {
        stats.appends
    }),
    (
        "granary_log_append_bytes_total",
        "Bytes of commits appended to the log.",
        |stats| stats.append_bytes,
    ),
    (
        "granary_log_groups_total",
        "Groups of commits written, one fdatasync each.",
        |stats| stats.groups,
    ),
    (
        "granary_checkpoints_total",
        "Checkpoints written to the snapshot store.",
        |stats| stats.checkpoints,
    ),
    (
        "granary_dirty_grains",
        "Grains with commits that are not checkpointed yet.",
        |stats| stats.dirty_grains,
    ),
    (
        "granary_snapshot_bytes",
        "Bytes of the snapshot store on disk.",
        |stats| stats.snapshot_bytes,
    ),
    ("granary_image_bytes", "Bytes of image files on disk.", |stats| {
        stats.image_bytes
    }),
    (
        "granary_snapshot_copies_total",
        "Compactions of the snapshot store.",
        |stats| stats.snapshot_copies,
    ),
    (
        "granary_before_images",
        "Grains whose pre-upgrade state is retained for rollback.",
        |stats| stats.before_images,
    ),
    (
        "granary_snapshot_syncs_total",
        "Disk syncs performed for the snapshot store.",
        |stats| stats.snapshot_syncs,
    ),
];

/// Figures in `/metrics` of grains that could not be upgraded.
pub(super) const UPGRADE_FIGURES: [Figure<u64>; 1] = [(
    "granary_upgrade_stuck_grains",
    "Grains known to be on an older revision because their upgrade failed.",
    |stuck| *stuck,
)];

/// Figures in `/metrics` of the cluster.
pub(super) const CLUSTER_FIGURES: [Figure<MemberCounts>; 22] = [
    (
        "granary_cluster_stalled_hosts",
        "Hosts, including this one, whose storage is stalled.",
        |counts| counts.stalled,
    ),
    (
        "granary_cluster_broken_links",
        "Links between live hosts that do not work directly.",
        |counts| counts.broken_links,
    ),
    (
        "granary_cluster_sent_bytes_total",
        "UDP bytes sent to other hosts.",
        |counts| counts.sent,
    ),
    (
        "granary_cluster_received_bytes_total",
        "UDP bytes received from other hosts.",
        |counts| counts.received,
    ),
    (
        "granary_cluster_refused_connections_total",
        "Peer connections refused because the peer was unauthenticated or failed an identity check.",
        |counts| counts.refused,
    ),
    (
        "granary_cluster_half_open_connections",
        "Peer connections that are not authenticated yet.",
        |counts| counts.half_open,
    ),
    (
        "granary_cluster_held_bytes",
        "Bytes of frames, requests and responses from other hosts held in memory.",
        |counts| counts.held_bytes,
    ),
    (
        "granary_cluster_waiting_bytes",
        "Bytes of frames queued for sending to other hosts.",
        |counts| counts.waiting_bytes,
    ),
    (
        "granary_cluster_dropped_frames_total",
        "Frames to or from other hosts dropped because a queue was full; they are retried.",
        |counts| counts.dropped_frames,
    ),
    (
        "granary_cluster_journal_waiting_bytes",
        "Bytes of cluster journal records that are not synced yet.",
        |counts| counts.journal_bytes,
    ),
    (
        "granary_cluster_busy_total",
        "Times the cluster task was busy for more than 100 ms.",
        |counts| counts.busy,
    ),
    (
        "granary_cluster_other_hosts",
        "Other hosts that are reachable.",
        |counts| counts.others,
    ),
    (
        "granary_cluster_relayed_peers",
        "Other hosts that this host reaches only through a relay.",
        |counts| counts.relay.relayed_peers,
    ),
    (
        "granary_cluster_unreachable_peers",
        "Other hosts that are alive but that this host reaches neither directly nor through a relay.",
        |counts| counts.relay.unreachable_peers,
    ),
    (
        "granary_cluster_relay_circuits",
        "Connections that this host relays for other hosts.",
        |counts| counts.relay.circuits,
    ),
    (
        "granary_cluster_relayed_bytes_total",
        "Bytes that this host has relayed for other hosts.",
        |counts| counts.relay.forwarded_bytes,
    ),
    (
        "granary_cluster_configuration",
        "Number of the current cluster configuration.",
        |counts| counts.configuration,
    ),
    (
        "granary_cluster_degraded_slots",
        "Slots with a replica that is missing or may have missed commits.",
        |counts| counts.degraded,
    ),
    (
        "granary_cluster_slots_without_quorum",
        "Slots for which this host sees no quorum of replicas.",
        |counts| counts.without_quorum,
    ),
    (
        "granary_cluster_conflicting_hosts",
        "Running hosts with a configuration that conflicts with this host's.",
        |counts| counts.conflicting,
    ),
    (
        "granary_cluster_skewed_hosts",
        "Running hosts whose clocks are too far from this host's to connect.",
        |counts| counts.skewed,
    ),
    (
        "granary_cluster_replicas",
        "Replicas that each slot is meant to have.",
        |counts| counts.replicas,
    ),
];
