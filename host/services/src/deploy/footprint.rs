//! Measures what a new grain of a type costs, on a throwaway grain.

use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainType;
pub use granary_wasm::Footprint;

use crate::Operations;

impl Operations {
    /// The cost of a new grain of the type's current revision. Nothing is stored.
    pub async fn footprint(&self, kind: &GrainType) -> Result<Footprint, CallFailure> {
        let parts = self.parts();
        let deployment = parts.modules.revisions(kind)?.current();
        // As for an upgrade: this runs a guest outside of any mailbox, so nothing else bounds how many do.
        let _one_of_few = parts.upgrades.acquire().await;
        let measured = parts.pool.footprint(deployment.code()).await;
        measured.map_err(|why| CallFailure::before(Code::Trap, format!("cannot create a grain of `{kind}`: {why}")))
    }
}
