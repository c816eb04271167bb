//! Measures what a new grain of a type costs, on a throwaway grain.

use granary_api::modules::Footprint;
use granary_base::boxed;
use granary_core::api::{CallFailure, Code};
use granary_core::id::GrainType;

use super::DeployService;

impl DeployService {
    /// The cost of a new grain of the type's current revision. Nothing is stored.
    #[boxed]
    pub async fn footprint(&self, kind: &GrainType) -> Result<Footprint, CallFailure> {
        let deployment = self.modules.revisions(kind)?.current();
        let measured = self.copies.footprint(&deployment).await;
        let failed = |why| CallFailure::before(Code::Trap, format!("cannot create a grain of `{kind}`: {why}"));
        let measured = measured.map_err(failed)?;
        Ok(Footprint {
            commit_bytes: measured.commit_bytes,
            resident_bytes: measured.resident_bytes,
            parked: measured.parked,
            base_bytes: measured.base_bytes,
            clears_arguments: measured.clears_arguments,
            clears_stack: measured.clears_stack,
            activation_error: measured.activation_error,
        })
    }
}
