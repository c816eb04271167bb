//! Which grains of this host wait for which, for those who look.
//!
//! **Not here:** circles of waits (`granary_core::waits`, [`deadlock`](super::deadlock)).

use granary_core::id::{GrainId, GrainName, HostId};
use serde::{Deserialize, Serialize};

use super::Calls;

/// A turn that waits for another grain's reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// Type and key of the grain that waits.
    pub caller: (String, String),
    /// Type and key of the grain that it has called.
    pub callee: (String, String),
    /// The host on which the callee runs.
    pub callee_host: HostId,
}

impl Calls {
    /// Returns up to `most` waits. Calls of types without state aren't among them: no grain waits there.
    pub fn waits(&self, most: usize) -> Vec<Wait> {
        let edges: Vec<(GrainId, GrainId)> = {
            let waits = self.parts().waits.lock().expect("no panic under this lock");
            waits.edges().take(most).collect()
        };
        let me = self.parts().storage.host();
        let here = |id| self.catalog.find(id).map(|driver| driver.name().clone());
        let named = |(from, to)| {
            let callee = self.remote_calls.callee(from, to);
            let (callee, callee_host) = callee.or_else(|| Some((here(to)?, me)))?;
            let text = |name: GrainName| (name.kind.as_str().into(), name.key.as_str().into());
            Some(Wait {
                caller: text(here(from)?),
                callee: text(callee),
                callee_host,
            })
        };
        edges.into_iter().filter_map(named).collect()
    }
}
