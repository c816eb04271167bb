//! Earlier states of grains.
use super::{GrainImage, Operations};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, Seq};
/// A point in a grain's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// Unix milliseconds.
    pub at_ms: Option<u64>,
    /// A commit's number.
    pub commit: Option<Seq>,
}
impl Operations {
    pub(super) async fn module_bytes(&self, module: granary_core::id::ModuleHash) -> Result<Vec<u8>, CallFailure> {
        self.parts()
            .modules
            .bytes(&module)
            .await
            .ok_or_else(CallFailure::stopped)
    }
    /// A grain's memory at an earlier moment.
    pub async fn past_image(&self, _: &GrainName, _: Moment) -> Result<Option<(GrainImage, Seq)>, CallFailure> {
        Err(CallFailure::before(Code::NotImplemented, "this host has no archive"))
    }
}
