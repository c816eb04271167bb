//! The host's memory use.

use granary_api::cluster::Memory;

use super::InspectService;

impl InspectService {
    /// Returns how much memory the host takes.
    pub fn memory(&self) -> Memory {
        let view = self.budget.view();
        let evictions = &self.host.metrics.evictions;
        Memory {
            budget_bytes: view.limit,
            taken_bytes: view.taken.bytes(),
            private_bytes: view.taken.private,
            grain_bytes: view.taken.memories,
            table_bytes: view.taken.tables,
            grains_waiting: view.waiting,
            grains_in_memory: u64::try_from(self.host.metrics.activations.get()).unwrap_or(0),
            evicted_idle: evictions.idle.get(),
            evicted_for_memory: evictions.budget.get(),
            evicted_for_slots: evictions.slots.get(),
        }
    }
}
