//! Keeps this host in the shared store's list of members, and turns that list into the configuration.
//!
//! No host needs another one's agreement for that, so any one of them can carry on alone.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use granary_core::time::Time;
use granary_protocol::configuration::config::{ClusterId, ConfigNumber, MEMBER_LIMIT};
use granary_protocol::shared::configuration;
use granary_storage::{Enrolled, Heartbeat, Roster};

use super::link::{LEASE, Link};
use crate::commands::StoreEvent;
use crate::handle::Handle;
use crate::membership_thread::MembershipHandle;

const BEAT: Duration = Duration::from_millis(500);
/// The least time between two heartbeats, however much news there is.
const PAUSE: Duration = Duration::from_millis(20);
/// A host that has sent no heartbeat for this long is removed, and its grains are free.
pub(crate) const EXPIRY: Duration = Duration::from_secs(5);
/// How long a stopping host tries to remove itself.
const FAREWELL: Duration = Duration::from_secs(1);

/// This host's membership.
#[derive(Clone)]
pub(crate) struct Heart {
    pub(crate) link: Arc<Link>,
    pub(crate) handle: Handle,
    pub(crate) members: MembershipHandle,
    pub(crate) cluster: ClusterId,
    pub(crate) me: Enrolled,
}

impl Heart {
    /// Runs until the task is dropped.
    pub(crate) async fn beat(self) {
        let (mut known, mut answered, mut back_since) = (Roster::default(), None::<Time>, None::<Time>);
        loop {
            let asked = self.link.now();
            let since = |time: Time| Duration::from_nanos(asked.nanos_since(time));
            let was_away = answered.is_some_and(|at| since(at) >= LEASE);
            // After an outage of the store all heartbeats are old, and the others need time to send theirs.
            let may_expire = !was_away && back_since.is_none_or(|at| since(at) >= EXPIRY);
            let heartbeat = Heartbeat {
                host: self.me.clone(),
                is_member: self.link.is_member.load(Ordering::Relaxed),
                is_first: answered.is_none(),
                expires: may_expire.then_some(EXPIRY),
                version: known.version,
            };
            // If a failover loses that change before a heartbeat has shown it, the tables would look unchanged.
            if self.link.has_edited.swap(false, Ordering::Relaxed) {
                known.tables = u64::MAX;
            }
            match self.link.store().heartbeat(heartbeat).await {
                Ok(roster) => {
                    if was_away {
                        tracing::info!("the database is responding again");
                        back_since = Some(asked);
                    }
                    // A failover may have lost commits or acquisitions without changing the epoch.
                    if was_away || roster.epoch != known.epoch {
                        self.handle.store_event(StoreEvent::Displaced);
                    }
                    self.link.renew(asked);
                    self.link.enrolments.note(&roster);
                    self.take(&roster, &known).await;
                    (known, answered) = (roster, Some(asked));
                }
                Err(error) => self.link.failed(&error),
            }
            tokio::time::sleep(PAUSE).await;
            let _ = tokio::time::timeout(BEAT - PAUSE, self.link.hurry.notified()).await;
        }
    }

    /// Removes this host, so that the others need not wait for it to expire.
    pub(crate) async fn stop(&self) {
        let last = self.link.store().heartbeat(Heartbeat {
            host: self.me.clone(),
            is_member: false,
            is_first: false,
            expires: None,
            version: 0,
        });
        let _ = tokio::time::timeout(FAREWELL, last).await;
    }

    async fn take(&self, roster: &Roster, known: &Roster) {
        if roster.tables != known.tables {
            self.link.tables.send_replace(roster.tables);
        }
        let hosts = || roster.hosts.iter().take(MEMBER_LIMIT);
        if roster.version > known.version && !roster.hosts.is_empty() {
            let (cluster, n) = (self.cluster, ConfigNumber(roster.version));
            let members = hosts().map(|host| host.member.clone()).collect();
            // Assigning the slots takes long with many hosts, and this is the network thread.
            if let Ok(config) = tokio::task::spawn_blocking(move || configuration(cluster, n, members)).await {
                self.handle.store_event(StoreEvent::Configured(Arc::new(config)));
            }
        }
        let others = self.handle.others();
        for Enrolled { member, address, .. } in hosts() {
            if member.host != self.me.member.host && !others.contains(&member.host) {
                self.members.introduced(member.host, *address);
            }
        }
    }
}
