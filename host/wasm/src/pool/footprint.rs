//! Measures what a new grain of a module costs.

mod trial_host;

use std::sync::Arc;

use granary_base::boxed;
use granary_core::guest::FaultKind;
use granary_core::page::PAGE_SIZE;
use serde::Serialize;

use self::trial_host::{KEY, TrialHost};
use super::Pool;
use crate::module::Module;

/// No SDK has a method of this name, and each makes the grain's first state before it looks for the method.
const NO_METHOD: &str = "granary:footprint";
/// Repeated in that call's argument, and then looked for in the commit. The reply may overwrite a part of the argument.
const MARKER: &str = "granary:garbage;";
const MARKERS: usize = 16;

/// The cost of a grain that has its first state and has run no method.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Footprint {
    /// Bytes of the changes in its first commit.
    pub commit_bytes: u64,
    /// Bytes of memory that its state takes between turns.
    pub resident_bytes: u64,
    /// Whether it is parked between turns. Otherwise it keeps an instance, with a copy of the base image.
    pub parked: bool,
    /// Bytes of the module's base image.
    pub base_bytes: u64,
    /// Whether the argument of a rejected call was absent from the commit.
    pub clears_arguments: bool,
    /// Whether the host knows where the module's stack is, and so keeps its dead part out of commits.
    pub clears_stack: bool,
    /// The error that `activate` has returned. The sizes are then those of a grain without a state.
    pub activation_error: Option<String>,
}

impl Pool {
    /// Makes a throwaway grain that cannot reach anything outside of its memory. The error says why it failed.
    #[boxed]
    pub async fn footprint(&self, module: &Arc<Module>) -> Result<Footprint, String> {
        let (mut instance, mut occupant) = self.start(module, &[]).map_err(|error| error.to_string())?;
        // The instance keeps this limit, so it is dropped instead of being released.
        instance.limit_cpu(self.engine.config.describe_cpu);
        let host = Arc::new(TrialHost::default());
        let (id, args) = ("0".repeat(32), format!(r#"["{}"]"#, MARKER.repeat(MARKERS)));
        let answer = instance.call(host.clone(), KEY, &id, NO_METHOD, args.as_bytes()).await;
        let fault = answer.map_err(|failure| host.explain_failure(&failure))?.err();
        // No method has run, so any other fault is that of `activate`, which has no kind of its own in the oldest modules.
        let fault = fault.filter(|it| !matches!(it.kind, FaultKind::UnknownMethod | FaultKind::BadArguments));
        let delta = occupant.take_delta(&mut instance).map_err(|error| error.to_string())?;
        let parked = occupant.park(&mut instance).map_err(|error| error.to_string())?;
        let base = module.base();
        let own_pages = delta.patches.iter().filter(|patch| !base.has(patch.index)).count();
        let in_instance = (base.len() + own_pages) * PAGE_SIZE;
        let mut committed = delta.patches.as_bytes().windows(MARKER.len());
        Ok(Footprint {
            activation_error: fault.map(|fault| host.explain(&fault.message)),
            clears_arguments: !committed.any(|bytes| bytes == MARKER.as_bytes()),
            clears_stack: module.facts.stack.is_some(),
            commit_bytes: delta.patches.as_bytes().len() as u64,
            resident_bytes: parked.as_ref().map_or(in_instance, |parked| parked.heap_bytes()) as u64,
            parked: parked.is_some(),
            base_bytes: (base.len() * PAGE_SIZE) as u64,
        })
    }
}
