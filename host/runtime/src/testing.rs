//! A standalone runtime with its storage in memory, for the tests of the crates above this one.
#![allow(clippy::unwrap_used, reason = "only tests call this")]

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use granary_base::clock::Clock;
use granary_base::spans::Spans;
use granary_base::telemetry::Metrics;
use granary_core::admission::Settings;
use granary_core::reply_table::absent::{self, AbsentTables};
use granary_core::waits::WaitGraph;
use granary_grain::activation::Limits;
use granary_storage::{MemoryStorage, Storage};
use granary_wasm::snapshot::{SnapshotConfig, Tracking};
use granary_wasm::{Engine, Pool, WasmConfig};
use tokio::sync::Semaphore;

use crate::activation::{
    Backlog, BacklogLimits, Budget, BudgetLimits, Catalog, CommitWaiters, GrowthGate, Meter, Parts, Records, WriteStall,
};
use crate::calls::Calls;
use crate::modules::Modules;

/// Starts a runtime without any type.
pub async fn in_memory(clock: Clock) -> (Arc<Calls>, Arc<MemoryStorage>) {
    let storage = MemoryStorage::new();
    let metrics = Arc::new(Metrics::new());
    let waiting = BacklogLimits {
        requests: 1 << 10,
        bytes: 1 << 20,
    };
    let backlog = Backlog::new(waiting, metrics.clone());
    let release = Arc::new(CommitWaiters::new(storage.durable(), backlog.clone()));
    storage.set_sink(release.clone());
    let wasm = WasmConfig {
        max_instances: 16,
        memory_limit: 1 << 20,
        turn_cpu: Duration::from_millis(200),
        ..WasmConfig::default()
    };
    let engine = Engine::new(&wasm).unwrap();
    let tracking = Tracking::new(&SnapshotConfig::default(), engine.slab().range()).unwrap();
    let modules = Modules::open(engine.clone(), storage.clone()).await.unwrap();
    let limits = BudgetLimits {
        bytes: 1 << 40,
        wait: Duration::from_secs(1),
        waiters: 16,
        large: 1 << 30,
    };
    let meter = Meter::new(engine.slab().file()).unwrap();
    let catalog = Catalog::new(Arc::new(Parts {
        storage: storage.clone(),
        budget: Budget::new(limits, meter, metrics.clone()),
        backlog,
        stall: WriteStall::default(),
        restores: Semaphore::new(4),
        query_restores: Semaphore::new(4),
        upgrades: Semaphore::new(2),
        runtime: tokio::runtime::Handle::current(),
        pool: Arc::new(Pool::new(&engine, &tracking)),
        resident_limit: Default::default(),
        engine,
        tracking,
        modules,
        configs: Arc::default(),
        outgoing: granary_outgoing::Client::new(&Default::default()).unwrap(),
        release: release.clone(),
        cluster: Arc::default(),
        call_router: OnceLock::new(),
        row_finder: OnceLock::new(),
        draining: AtomicBool::new(false),
        handed_over: Arc::default(),
        records: Arc::new(Records::new()),
        hub: Default::default(),
        stalls: Default::default(),
        holdups: Default::default(),
        spans: Spans::new(None, &metrics),
        waits: Arc::new(Mutex::new(WaitGraph::new())),
        clock,
        limits: Limits::default(),
        upgrade_timeout: wasm.turn_cpu,
        metrics,
        tokens: AtomicU64::new(1),
        absent: Mutex::new(AbsentTables::new(absent::LIMIT)),
    }));
    tokio::spawn(release.run());
    catalog.parts.engine.set_gate(Arc::new(GrowthGate::new(&catalog)));
    (Calls::new(catalog, Settings::of_threads(1)), storage)
}
