//! A standalone runtime with its storage in memory, for the tests of the crates above this one.
#![allow(clippy::unwrap_used, reason = "only tests call this")]

use std::sync::Arc;
use std::time::Duration;

use granary_base::clock::Clock;
use granary_base::spans::Spans;
use granary_base::telemetry::Metrics;
use granary_core::admission::Settings;
use granary_grain::activation::Limits;
use granary_storage::{MemoryStorage, Storage};
use granary_wasm::snapshot::{SnapshotConfig, Tracking};
use granary_wasm::{Engine, WasmConfig};

use crate::activation::{
    Backlog, BacklogLimits, Budget, BudgetLimits, Catalog, CommitWaiters, GrowthGate, Meter, Parts, PartsConfig,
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
    let catalog = Catalog::new(Parts::new(PartsConfig {
        storage: storage.clone(),
        engine,
        tracking,
        modules,
        configs: Default::default(),
        outgoing: granary_outgoing::Client::new(&Default::default()).unwrap(),
        release: release.clone(),
        budget: Budget::new(limits, meter, metrics.clone()),
        backlog,
        cluster: Arc::default(),
        handed_over: Default::default(),
        spans: Spans::new(None, &metrics),
        metrics,
        clock,
        resident_limit: Default::default(),
        restores: 4,
        query_restores: 4,
        upgrades: 2,
        limits: Limits::default(),
        upgrade_timeout: wasm.turn_cpu,
        checks_reads: false,
    }));
    tokio::spawn(release.run());
    catalog.parts.engine.set_gate(Arc::new(GrowthGate::new(&catalog)));
    (Calls::new(catalog, Settings::of_threads(1)), storage)
}
