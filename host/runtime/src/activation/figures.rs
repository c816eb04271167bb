//! Figures of the grains in memory and of what they take, for `/metrics`. Each is looked up when somebody asks.

use std::sync::Arc;

use granary_base::clock::wall_millis;
use granary_base::telemetry::Figure;
use granary_wasm::snapshot::Tracking;

use super::Catalog;
use super::memory::budget::{BudgetView, Heap};

const MEMORY: [Figure<BudgetView>; 6] = [
    (
        "granary_memory_budget_bytes",
        "Memory budget of the host in bytes.",
        |view| view.limit,
    ),
    (
        "granary_memory_private_bytes",
        "Bytes of heap, stacks and page copies.",
        |view| view.taken.private,
    ),
    ("granary_memory_grain_bytes", "Bytes of grain memory.", |view| {
        view.taken.memories
    }),
    ("granary_memory_table_bytes", "Bytes of page tables.", |view| {
        view.taken.tables
    }),
    (
        "granary_memory_charged_bytes",
        "Bytes reserved since the last memory measurement.",
        |view| view.charged,
    ),
    (
        "granary_memory_waiting",
        "Grains and guests waiting for space in the memory budget.",
        |view| view.waiting as u64,
    ),
];

const HEAP: [Figure<Heap>; 2] = [
    ("granary_heap_used_bytes", "Heap bytes in use.", |heap| heap.used),
    (
        "granary_heap_kept_bytes",
        "Free heap bytes not yet returned to the operating system.",
        |heap| heap.kept,
    ),
];

const ARENAS: [Figure<Heap>; 2] = [
    ("granary_arena_used_bytes", "Bytes in use per heap arena.", |arena| {
        arena.used
    }),
    (
        "granary_arena_kept_bytes",
        "Free bytes per heap arena not yet returned to the operating system.",
        |arena| arena.kept,
    ),
];

/// Figures of the backlog: requests and bytes.
const BACKLOG: [Figure<(u64, u64)>; 2] = [
    (
        "granary_backlog_requests",
        "Queued and running requests across all grains.",
        |waiting| waiting.0,
    ),
    (
        "granary_backlog_bytes",
        "Bytes of queued and running requests.",
        |waiting| waiting.1,
    ),
];

const OLD_INTENTS: [Figure<(u64, u64)>; 2] = [
    (
        "granary_old_intents",
        "Grains that have waited over 10 s for the outcome of a prepared transaction.",
        |(count, _)| *count,
    ),
    (
        "granary_oldest_intent_seconds",
        "Age of the oldest of those intents.",
        |(_, age_ms)| age_ms / 1000,
    ),
];

/// Counts of what all activations share.
struct Shared {
    slots_taken: usize,
    slots: usize,
    vacant_instances: usize,
    parked_grains: u64,
    parked_bytes: u64,
    kept_pages: usize,
    wait_edges: usize,
    unreleased: usize,
    dropped_records: u64,
    kept_records: (usize, usize),
    handed_over: usize,
}

const SHARED: [Figure<Shared>; 12] = [
    ("granary_slots_taken", "Memory slots in use.", |shared| {
        shared.slots_taken as u64
    }),
    ("granary_slots", "Total memory slots.", |shared| shared.slots as u64),
    (
        "granary_vacant_instances",
        "Pooled instances without a grain.",
        |shared| shared.vacant_instances as u64,
    ),
    (
        "granary_parked_grains",
        "Resident grains without an instance.",
        |shared| shared.parked_grains,
    ),
    ("granary_parked_bytes", "Bytes of parked grains' states.", |shared| {
        shared.parked_bytes
    }),
    (
        "granary_kept_pages",
        "Page copies held for change detection.",
        |shared| shared.kept_pages as u64,
    ),
    (
        "granary_wait_edges",
        "Grain-to-grain calls awaiting a reply.",
        |shared| shared.wait_edges as u64,
    ),
    (
        "granary_unreleased_grains",
        "Grains with replies waiting for a disk sync.",
        |shared| shared.unreleased as u64,
    ),
    (
        "granary_guest_log_records_dropped_total",
        "Guest log records dropped by the host-wide rate limit.",
        |shared| shared.dropped_records,
    ),
    (
        "granary_guest_log_records",
        "Guest log records held in memory.",
        |shared| shared.kept_records.0 as u64,
    ),
    (
        "granary_guest_log_bytes",
        "Bytes of guest log records held in memory.",
        |shared| shared.kept_records.1 as u64,
    ),
    (
        "granary_handed_over_grains",
        "Grains whose memory was preserved across a planned restart and that have not been called since.",
        |shared| shared.handed_over as u64,
    ),
];

impl Catalog {
    /// Has the metrics show what grains take.
    pub fn register_metrics(self: &Arc<Self>) {
        let parts = &self.parts;
        let (budget, backlog) = (parts.budget.clone(), parts.backlog.clone());
        parts.metrics.watch(&MEMORY, move || budget.view());
        parts.metrics.watch(&HEAP, Heap::now);
        parts.metrics.watch_each("arena", &ARENAS, Heap::by_arena);
        parts.metrics.watch(&BACKLOG, move || backlog.waiting());
        let warnings = parts.hold_warnings.clone();
        parts
            .metrics
            .watch(&OLD_INTENTS, move || warnings.old_intents(wall_millis()));
        let (engine, slab, tracking) = (
            parts.engine.clone(),
            parts.engine.slab().clone(),
            parts.tracking.clone(),
        );
        let (waits, release) = (parts.waits.clone(), parts.release.clone());
        let records = parts.records.clone();
        let handed_over = parts.handed_over.clone();
        let (pool, parked) = (parts.pool.clone(), parts.budget.parked().clone());
        parts.metrics.watch(&SHARED, move || Shared {
            slots_taken: slab.taken(),
            slots: slab.slots(),
            vacant_instances: pool.vacant(),
            parked_grains: parked.grains(),
            parked_bytes: parked.bytes(),
            kept_pages: Tracking::kept_pages(&tracking),
            wait_edges: waits.lock().expect("no panic under this lock").len(),
            unreleased: release.waiting(),
            dropped_records: engine.dropped_log_records(),
            kept_records: records.kept(),
            handed_over: handed_over.len(),
        });
    }
}
