//! Lets an operator delete or overwrite a grain whose stored state is damaged, on a host without replicas.

use std::time::Duration;

use granary_core::message::{Envelope, Reply};

use super::Calls;

/// How often a request is repeated while the grain's activation ends, and the pause before each repeat.
const REPEATS: usize = 40;
const PAUSE: Duration = Duration::from_millis(25);

impl Calls {
    /// Serves a request that does not depend on the grain's state. If that is damaged, it is discarded first.
    pub async fn serve_discarding(&self, envelope: Envelope) -> Reply {
        let mut reply = self.serve(envelope.clone()).await;
        for _ in 0..REPEATS {
            let (parts, grain) = (self.parts(), &envelope.grain);
            let is_unreadable = reply
                .result
                .as_ref()
                .is_err_and(|failure| failure.detail.contains(&parts.damaged(grain).detail));
            if !is_unreadable || parts.cluster().is_some() || !parts.storage.damage().condemn(grain) {
                return reply;
            }
            self.catalog.find(grain.id()).inspect(|driver| driver.evict());
            tokio::time::sleep(PAUSE).await;
            reply = self.serve(envelope.clone()).await;
        }
        // The request has failed, so no later call may discard the state.
        self.parts().storage.damage().take_condemned(&envelope.grain);
        reply
    }
}
