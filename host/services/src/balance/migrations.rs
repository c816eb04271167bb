//! Which grains have left their hosts for balance lately, and why; and which would now.
//!
//! **Not here:** how they are chosen (`granary_protocol::balance`).

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use granary_cluster::Handle;
use granary_core::id::{GrainName, HostId};
use granary_core::time::Time;
use granary_protocol::balance::Output;

use crate::Operations;
use crate::local_host::ask_all;
use crate::views::{Migration, MigrationList};
use crate::wire::{ViewRequest, ViewResponse};

/// How many migrations a host remembers.
const REMEMBERED: usize = 100;
/// How long another host may take to answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// The last grains that have left this host for balance.
#[derive(Debug, Default)]
pub(crate) struct RecentMigrations(Mutex<VecDeque<(Time, Migration)>>);

impl RecentMigrations {
    pub(crate) fn note(&self, now: Time, migration: Migration) {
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
    pub(crate) fn new(grain: &GrainName, to: HostId, why: &str) -> Migration {
        Migration {
            kind: grain.kind.as_str().to_owned(),
            key: grain.key.as_str().to_owned(),
            to,
            why: why.to_owned(),
            ago: Duration::ZERO,
        }
    }
}

impl Operations {
    /// Returns the last migrations for balance from all hosts, or with `planned` those for load that would come next.
    pub async fn migrations(&self, planned: bool) -> MigrationList {
        let me = self.parts().storage.host();
        let mut found = MigrationList::default();
        if let Some(cluster) = self.cluster() {
            let (there, away) = self.others(cluster);
            found.silent = away;
            let asked = ViewRequest::Migrations { planned };
            let mut asking = ask_all(cluster, there.into_iter(), asked, PATIENCE);
            while let Some(Ok((host, told))) = asking.join_next().await {
                match told {
                    Some(ViewResponse::Migrations(migrations)) => found.add(host, migrations),
                    _ => found.silent.push(host),
                }
            }
        }
        found.add(me, self.migrations_here(planned).await);
        found.grains.sort_by_key(|(host, migration)| (migration.ago, *host));
        found
    }

    /// Returns this host's part of that.
    pub(crate) async fn migrations_here(&self, planned: bool) -> Vec<Migration> {
        match self.cluster() {
            Some(cluster) if planned => self.planned(cluster).await,
            _ => self.balancing.recent.list(self.parts().clock.time()),
        }
    }

    async fn planned(&self, cluster: &Handle) -> Vec<Migration> {
        let named = |output| {
            let Output::Migrate { grain, to, why } = output else {
                return None;
            };
            let driver = self.catalog().find(grain)?;
            Some(Migration::new(driver.name(), to, why.as_str()))
        };
        self.preview(cluster).await.into_iter().filter_map(named).collect()
    }
}

impl MigrationList {
    fn add(&mut self, from: HostId, migrations: Vec<Migration>) {
        self.grains
            .extend(migrations.into_iter().map(|migration| (from, migration)));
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
