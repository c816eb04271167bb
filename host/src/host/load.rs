//! Measures how loaded this host is, for placement.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use granary_protocol::placement::LoadReport;
use granary_protocol::release::ReleaseNumber;
use granary_runtime::activation::Parts;
use granary_services::cluster::HealthReporter;
use rustix::time::{ClockId, clock_gettime};

use super::lag::Lag;
use super::processors::processors;

/// Measures this host's load between one report and the next.
pub(super) struct Load {
    parts: Arc<Parts>,
    health: HealthReporter,
    lag: Lag,
    last: Mutex<(Instant, f64)>,
}

impl Load {
    /// Measures the runtime on which this is called.
    pub(super) fn new(parts: Arc<Parts>) -> Load {
        Load {
            health: HealthReporter {
                cluster: parts.cluster.clone(),
                clock: parts.clock,
                store: parts.store.clone(),
                modules: parts.modules.clone(),
                metrics: parts.metrics.clone(),
                runtime: parts.runtime.clone(),
            },
            parts,
            lag: Lag::measure(),
            last: Mutex::new((Instant::now(), cpu_seconds())),
        }
    }

    /// Returns this host's load since the last call. Its health is sent separately.
    pub(super) fn report_load(&self) -> LoadReport {
        self.health.report();
        // Read each time, because an orchestrator can change a running container's quota.
        let cores = processors();
        let (now, used) = (Instant::now(), cpu_seconds());
        let mut last = self.last.lock().expect("no panic under this lock");
        let elapsed = (now - last.0).as_secs_f64().max(1e-3);
        let cpu = (used - last.1) / elapsed / cores;
        *last = (now, used);
        let memory = self.parts.budget.view();
        let share = memory.taken.bytes() as f64 / memory.limit.max(1) as f64;
        LoadReport {
            cpu_permille: permille(cpu),
            memory_permille: permille(share),
            queue_wait_ms: u32::try_from(self.lag.mean().as_millis()).unwrap_or(u32::MAX),
            activations: u32::try_from(self.parts.metrics.activations.get()).unwrap_or(0),
            draining: self.parts.draining.load(Ordering::Relaxed),
            cpu_micros: (cores * 1e6) as u32,
            memory_mib: u32::try_from(memory.limit >> 20).unwrap_or(u32::MAX),
            release: Some(ReleaseNumber::OWN),
        }
    }
}

fn permille(share: f64) -> u16 {
    (share * 1000.0).clamp(0.0, f64::from(u16::MAX)) as u16
}

/// Returns processor time of the process.
fn cpu_seconds() -> f64 {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    used.tv_sec as f64 + used.tv_nsec as f64 / 1e9
}
