//! Delays the first start of a new cluster's hosts until the cluster can survive the loss of one of them.
//!
//! The founder starts as the only replica and the only holder of the certificate authority.

use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_protocol::configuration::config::Config;
use granary_protocol::slot::SlotSet;

use super::status::degraded;
use super::{ClusterMember, READY_PATIENCE};

const POLL: Duration = Duration::from_millis(20);

impl ClusterMember {
    /// Completes this host's entry. A host that has just entered by the secret first waits, for a limited time, until
    /// the expected hosts hold their replicas.
    #[boxed]
    pub async fn finish_startup(&self) {
        let limit = Instant::now() + READY_PATIENCE;
        while let Some(size) = self.forming
            && self.config().is_some_and(|config| self.is_forming(&config, size))
            && !self.startup.is_cancelled()
        {
            if Instant::now() >= limit {
                tracing::warn!(size, "serving before the expected hosts have received their replicas");
                break;
            }
            self.startup.waiting("the hosts are receiving their replicas", "");
            tokio::time::sleep(POLL).await;
        }
        self.startup.finish().await;
    }

    fn is_forming(&self, config: &Config, size: u32) -> bool {
        let (members, size) = (config.members.len(), size as usize);
        let lacks_authority = config.is_voter(self.me) && self.quic.authority().is_none();
        // With more members than expected, this host replaces another one or enlarges an established cluster.
        let lacks_replicas = members < size || (members == size && degraded(config, &SlotSet::new(), |_| true) > 0);
        config.member(self.me).is_some() && (lacks_authority || lacks_replicas)
    }
}
