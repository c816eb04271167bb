//! The engine's gate when memory is short. Guests that grow while they run wait for room like a grain that comes into
//! memory. Idle grains leave when all slots are taken.

use std::sync::{Arc, Weak};

use granary_wasm::{Growth, MemoryGate};
use tokio::time::Instant;

use crate::activation::Catalog;

/// Asks the budget before guests grow.
#[derive(Debug)]
pub struct GrowthGate(Weak<Catalog>);

impl GrowthGate {
    pub fn new(catalog: &Arc<Catalog>) -> GrowthGate {
        GrowthGate(Arc::downgrade(catalog))
    }
}

impl MemoryGate for GrowthGate {
    fn grow(&self, bytes: u64) -> Growth {
        let catalog = self.0.upgrade();
        Box::pin(async move {
            let parts = catalog?.parts.clone();
            let charge = parts
                .budget
                .reserve(bytes, Instant::now() + parts.budget.patience())
                .await;
            if charge.is_none() {
                parts.metrics.growth_refusals.inc();
            }
            Some(Box::new(charge?) as _)
        })
    }

    fn free_slots(&self) {
        if let Some(catalog) = self.0.upgrade() {
            catalog.make_room();
        }
    }

    fn must_stop(&self, len: u64) -> bool {
        let Some(catalog) = self.0.upgrade() else { return false };
        let must_stop = catalog.parts.budget.must_stop(len);
        if must_stop {
            catalog.parts.metrics.growth_refusals.inc();
        }
        must_stop
    }
}
