//! Waits until no commit of an earlier activation can still take effect.

use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_core::id::{Ballot, GrainId};
use granary_protocol::cluster::Input;
use tokio::sync::oneshot;

use super::Handle;
use crate::commands::ClusterCommand;

/// Sealing takes one round trip and a sync, unless a replica of a new grain is down.
const TIMEOUT: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(2);

impl Handle {
    /// Seals the activation `by`, and returns whether that has succeeded within `limit`.
    #[boxed]
    pub async fn seal(&self, grain: GrainId, by: Ballot, limit: Duration) -> bool {
        let (deadline, mut is_asked) = (Instant::now() + limit.min(TIMEOUT), false);
        loop {
            let (reply, answer) = oneshot::channel();
            self.send(ClusterCommand::IsSealed { grain, by, reply });
            let is_sealed = answer.await == Ok(true);
            if is_sealed || Instant::now() >= deadline {
                return is_sealed;
            }
            if !std::mem::replace(&mut is_asked, true) {
                self.tell(Input::Seal(grain));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
