//! Upgrading all grains of a type to its current revision, on all hosts: each upgrades its share, and the counts are
//! added up.

pub(crate) mod bulk_upgrade;
pub(crate) mod dry_run;
pub(crate) mod dry_run_report;

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainType, HostId, Revision};
use granary_runtime::modules::TypeRevisions;

use crate::local_host::ask_all;
use crate::upgrade::bulk_upgrade::Division;
use crate::wire::{SentUpgrade, ViewRequest, ViewResponse, Wish};
use crate::{Operations, UpgradeStatus};

/// How long another host may take to begin: it may have to ask first which revision is current.
const BEGIN_PATIENCE: Duration = Duration::from_secs(5);
/// How long another host may take to tell its progress.
const STATUS_PATIENCE: Duration = Duration::from_secs(1);

impl Operations {
    /// Upgrades all grains of a type to its current revision in the background, not only those that are called. Joins
    /// the bulk upgrade that goes on already, if one does. Returns the progress. Repeatable: fails when a host doesn't
    /// answer, though the others have begun.
    pub async fn upgrade(self: &Arc<Self>, kind: &GrainType) -> Result<UpgradeStatus, CallFailure> {
        self.upgrade_of(kind, Wish::Begin).await
    }

    /// Returns the progress of a type's last bulk upgrade, and the grains that no bulk upgrade or call could upgrade.
    /// Fails when a host doesn't answer or sees the cluster otherwise, for grains would be missing or counted twice.
    pub async fn upgrade_status(self: &Arc<Self>, kind: &GrainType) -> Result<UpgradeStatus, CallFailure> {
        self.upgrade_of(kind, Wish::Watch).await
    }

    /// [`upgrade_status`](Self::upgrade_status) of several types, in their order, for a list.
    pub async fn upgrade_statuses(self: &Arc<Self>, kinds: &[GrainType]) -> Result<Vec<UpgradeStatus>, CallFailure> {
        let by_type = kinds.iter().map(|kind| self.parts().modules.revisions(kind));
        self.upgrades_there(by_type.collect::<Result<_, _>>()?, Wish::Look)
            .await
    }

    async fn upgrade_of(self: &Arc<Self>, kind: &GrainType, wish: Wish) -> Result<UpgradeStatus, CallFailure> {
        let revisions = self.parts().modules.revisions(kind)?;
        Ok(self.upgrades_there(vec![revisions], wish).await?.remove(0))
    }

    /// Adds up the progress that all hosts tell.
    async fn upgrades_there(
        self: &Arc<Self>,
        by_type: Vec<Arc<TypeRevisions>>,
        wish: Wish,
    ) -> Result<Vec<UpgradeStatus>, CallFailure> {
        let division = self.division();
        // The others are asked first: they work while this host counts.
        let asking = self.cluster().map(|cluster| {
            let types = by_type
                .iter()
                .map(|revisions| (revisions.kind().as_str().to_owned(), revisions.revision().0));
            let asked = ViewRequest::Upgrades {
                types: types.collect(),
                version: self.parts().modules.adopted(),
                division: division.clone(),
                wish,
            };
            let patience = match wish {
                Wish::Begin => BEGIN_PATIENCE,
                Wish::Watch | Wish::Look => STATUS_PATIENCE,
            };
            ask_all(cluster, division.others(self.parts().storage.host()), asked, patience)
        });
        let mut all: Vec<UpgradeStatus> = by_type
            .iter()
            .map(|revisions| self.upgrade_here(revisions, wish))
            .collect();
        let mut asking = asking.unwrap_or_default();
        while let Some(answered) = asking.join_next().await {
            let (host, told) = answered.expect("asking doesn't panic");
            let told = match told {
                Some(ViewResponse::Upgrades(Some(told))) if told.len() == all.len() => told,
                Some(ViewResponse::Upgrades(_)) => return Err(differs(host)),
                _ => return Err(is_silent(host)),
            };
            for (status, theirs) in all.iter_mut().zip(told) {
                status.add(theirs.open(status.kind.clone(), status.revision));
            }
        }
        Ok(all)
    }

    /// Returns the progress of this host's own share. `None` when grains are divided otherwise here, or one of the
    /// revisions isn't current.
    pub(crate) async fn upgrades_here(
        self: &Arc<Self>,
        (types, version): (&[(String, u32)], u64),
        division: &Division,
        wish: Wish,
    ) -> Option<Vec<SentUpgrade>> {
        if self.division() != *division {
            return None;
        }
        let mut all = Vec::with_capacity(types.len());
        for (kind, revision) in types {
            let (kind, revision) = (GrainType::new(kind).ok()?, Revision(*revision));
            let revisions = self.parts().modules.find_as_of(&kind, version).await.ok()?;
            if revisions.revision() != revision {
                return None;
            }
            all.push(SentUpgrade::new(self.upgrade_here(&revisions, wish)));
        }
        Some(all)
    }

    fn upgrade_here(self: &Arc<Self>, revisions: &Arc<TypeRevisions>, wish: Wish) -> UpgradeStatus {
        match wish {
            Wish::Begin => return self.bulk_upgrade(revisions),
            Wish::Watch => self.watch_bulk_upgrade(revisions.kind()),
            Wish::Look => {}
        }
        self.bulk_upgrade_status(revisions)
    }
}

fn is_silent(host: HostId) -> CallFailure {
    let detail = format!("host {host}, which holds some of the grains, is not responding: retry later");
    CallFailure::before(Code::NoQuorum, detail)
}

fn differs(host: HostId) -> CallFailure {
    let detail =
        format!("host {host} does not yet agree with this host on the membership or the current revision: retry later");
    CallFailure::before(Code::NoQuorum, detail)
}
