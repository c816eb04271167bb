//! Which grains have left their hosts for balance lately, and why; and which would now.
//!
//! **Not here:** how they are chosen (`granary_protocol::balance`).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::id::{GrainName, HostId};
use granary_core::time::Time;
use granary_protocol::balance::Output;
use serde::{Deserialize, Serialize};

use super::BalanceService;

/// How many migrations a host remembers.
const REMEMBERED: usize = 100;
/// How long another host may take to respond.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A grain that has left its host for balance, or would.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Migration {
    /// The grain's type.
    pub kind: String,
    /// The grain's key.
    pub key: String,
    /// The host that has taken it, or would.
    pub to: HostId,
    /// `cpu` or `memory` where its host had more work than others, `calls` where it calls grains on the other host.
    pub why: String,
    /// How long ago it left; zero for one that would leave now.
    pub ago: Duration,
}

/// Migrations for balance, of all hosts.
#[derive(Clone, Debug, Default)]
pub struct MigrationList {
    /// Each with the host that it leaves, the latest first.
    pub grains: Vec<(HostId, Migration)>,
    /// Hosts of the cluster that do not respond.
    pub silent: Vec<HostId>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ListMigrations {
    planned: bool,
}
rpc!(ListMigrations => Vec<Migration>, Services(13, 14));

/// The last grains that have left this host for balance.
#[derive(Debug, Default)]
pub(super) struct RecentMigrations(Mutex<VecDeque<(Time, Migration)>>);

impl RecentMigrations {
    pub(super) fn note(&self, now: Time, migration: Migration) {
        let mut all = self.all();
        all.truncate(REMEMBERED - 1);
        all.push_front((now, migration));
    }

    fn list(&self, now: Time) -> Vec<Migration> {
        let all = self.all();
        let aged = all.iter().map(|(at, migration)| Migration {
            ago: Duration::from_nanos(now.nanos_since(*at)),
            ..migration.clone()
        });
        aged.collect()
    }

    fn all(&self) -> MutexGuard<'_, VecDeque<(Time, Migration)>> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl Migration {
    pub(super) fn new(grain: &GrainName, to: HostId, why: &str) -> Migration {
        Migration {
            kind: grain.kind.as_str().to_owned(),
            key: grain.key.as_str().to_owned(),
            to,
            why: why.to_owned(),
            ago: Duration::ZERO,
        }
    }
}

impl BalanceService {
    /// Returns the last migrations for balance from all hosts, or with `planned` those for load that would come next.
    #[boxed]
    pub async fn migrations(self: &Arc<Self>, planned: bool) -> MigrationList {
        let (responses, silent) = self.host.gather(self, |_| ListMigrations { planned }, TIMEOUT).await;
        let with_host = |(host, all): (HostId, Vec<Migration>)| all.into_iter().map(move |migration| (host, migration));
        let mut grains: Vec<_> = responses.into_iter().flat_map(with_host).collect();
        grains.sort_by_key(|(host, migration)| (migration.ago, *host));
        MigrationList { grains, silent }
    }
}

impl Handler<ListMigrations> for BalanceService {
    async fn handle(
        self: &Arc<Self>,
        _: HostId,
        ListMigrations { planned }: ListMigrations,
    ) -> RpcResult<ListMigrations> {
        let Some(cluster) = self.host.cluster().filter(|_| planned) else {
            return Ok(self.recent.list(self.host.now()));
        };
        let named = |output| {
            let Output::Migrate { grain, to, why } = output else {
                return None;
            };
            let driver = self.host.catalog.find(grain)?;
            Some(Migration::new(driver.name(), to, why.as_str()))
        };
        Ok(self.preview(cluster).await.into_iter().filter_map(named).collect())
    }
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainKey, GrainType};

    use super::*;

    #[test]
    fn the_last_migrations_are_remembered() {
        let recent = RecentMigrations::default();
        for second in 0..150 {
            let grain = GrainName::new(
                GrainType::new("a").unwrap(),
                GrainKey::new(&second.to_string()).unwrap(),
            );
            recent.note(
                Time(second * 1_000_000_000),
                Migration::new(&grain, HostId([1; 16]), "cpu"),
            );
        }
        let list = recent.list(Time(150_000_000_000));
        assert_eq!(list.len(), REMEMBERED);
        assert_eq!((list[0].key.as_str(), list[0].ago.as_secs()), ("149", 1));
        assert_eq!((list[99].key.as_str(), list[99].ago.as_secs()), ("50", 100));
    }
}
