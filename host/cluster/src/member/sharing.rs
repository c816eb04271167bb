//! The steps of a member's start and stop that exist only with a shared store.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use granary_base::threads;
use granary_protocol::configuration::config::Member;
use granary_storage::Enrolled;

use super::ClusterMember;
use crate::config::ClusterConfig;
use crate::membership_thread::MembershipHandle;
use crate::shared::heartbeat::{EXPIRY, Heart};

const POLL: Duration = Duration::from_millis(5);

impl ClusterMember {
    pub(super) fn start_heartbeat(&self, config: &ClusterConfig, incarnation: u32, members: &MembershipHandle) {
        let Some(link) = self.handle.link() else { return };
        let member = Member {
            host: self.me,
            weight: config.weight,
            zone: config.zone.clone(),
        };
        let heart = self.heart.get_or_init(|| Heart {
            link: link.clone(),
            handle: self.handle.clone(),
            members: members.clone(),
            cluster: self.cluster,
            me: Enrolled {
                member,
                incarnation,
                address: self.address(),
            },
        });
        let mut tasks = self.tasks.lock().expect("no panic under this lock");
        tasks.spawn_on(threads::task("heartbeat", heart.clone().beat()), self.quic.runtime());
    }

    /// Waits until every other member responds or has expired. Until then, this host could not reach their grains.
    pub(super) async fn meet_members(&self) {
        let limit = Instant::now() + 2 * EXPIRY;
        while self.heart.get().is_some()
            && !self.startup.is_cancelled()
            && let Some(config) = self.config()
            && let Some(silent) = (config.members.iter()).find(|it| it.host != self.me && !self.answers(it.host))
        {
            if Instant::now() >= limit {
                return tracing::warn!(
                    host = %silent.host,
                    "cannot reach another host that uses this database; check --cluster-advertise and the UDP port"
                );
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Leaves the store's list of members, but keeps reading it.
    pub(super) fn resign(&self) {
        if let Some(link) = self.handle.link() {
            link.is_member.store(false, Ordering::Relaxed);
            link.hurry.notify_one();
        }
    }
}
