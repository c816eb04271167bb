//! Status of a grain, known without running it.

use std::sync::Arc;

use granary_api::grains::GrainStatus;
use granary_base::boxed;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::api::{CallFailure, Durability};
use granary_core::id::{GrainName, HostId, Revision, Seq};
use granary_runtime::modules::UpgradeFailure;
use granary_storage::StoredHead;
use serde::{Deserialize, Serialize};

use super::transactions::TransactionStatus;
use super::{InspectService, owner_failed};
use crate::local_host::unreadable;
use crate::upgrade::upgrade_failure;

/// A grain's status on its owner. The fields are those of [`GrainStatus`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Status {
    host: HostId,
    pub(crate) exists: bool,
    pub(crate) resident: bool,
    revision: Revision,
    ballot: u64,
    pub(crate) seq: Seq,
    memory_bytes: u64,
    parked_bytes: Option<u64>,
    idle_ms: Option<u64>,
    durability: Durability,
    last_error: Option<String>,
    queued: usize,
    upgrade_failure: Option<UpgradeFailure>,
    pub(super) transactions: TransactionStatus,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GetStatus(GrainName);
rpc!(GetStatus => Option<Status>, Services(0, 0));

impl InspectService {
    /// Returns a grain's status from the host that has it, without the parts that have to be asked for.
    #[boxed]
    pub async fn status(&self, grain: &GrainName) -> Result<GrainStatus, CallFailure> {
        let status = self.owner_status(grain).await?;
        let current = self.modules.current(&grain.kind);
        let replicas = self.host.cluster().map(|cluster| cluster.replica_hosts(grain.id()));
        let transactions = status.transactions;
        Ok(GrainStatus {
            r#type: grain.kind.to_string(),
            key: grain.key.to_string(),
            host: status.host.to_string(),
            replicas: replicas.iter().flatten().map(HostId::to_string).collect(),
            exists: status.exists,
            resident: status.resident,
            revision: status.revision.0,
            current_revision: current.map_or(0, |current| current.revision.0),
            ballot: status.ballot,
            seq: status.seq.0,
            memory_bytes: status.memory_bytes,
            parked_bytes: status.parked_bytes,
            idle_ms: status.idle_ms,
            queued: status.queued,
            durability: status.durability.as_str().into(),
            last_error: status.last_error,
            upgrade_failure: status.upgrade_failure.as_ref().map(upgrade_failure),
            holder: transactions.holder,
            intent: transactions.intent,
            decisions: transactions.decisions,
            ..GrainStatus::default()
        })
    }

    pub(crate) async fn owner_status(&self, grain: &GrainName) -> Result<Status, CallFailure> {
        let Some(status) = self.host.request_owner(grain, GetStatus(grain.clone())).await? else {
            return self.local_status(grain).await;
        };
        status.ok_or_else(owner_failed)
    }

    async fn local_status(&self, grain: &GrainName) -> Result<Status, CallFailure> {
        let revisions = self.modules.revisions(&grain.kind)?;
        let current = revisions.current();
        let upgrade_failure = revisions.failed_upgrades().find(grain.id());
        let upgrade_failure = upgrade_failure.or_else(|| revisions.held_back().find(grain.id()));
        if let Some(driver) = self.host.catalog.find(grain.id()) {
            let status = driver.status();
            if status.is_loaded {
                let transactions = TransactionStatus::new(driver.held_by(), driver.unsettled_effects().as_deref());
                return Ok(Status {
                    host: self.host.id,
                    exists: status.exists,
                    resident: true,
                    revision: status.revision,
                    ballot: status.ballot,
                    seq: status.seq,
                    memory_bytes: status.memory_bytes,
                    parked_bytes: status.parked_bytes,
                    idle_ms: Some(status.idle_ms),
                    durability: status.durability,
                    last_error: status.last_error,
                    queued: status.queued,
                    upgrade_failure,
                    transactions,
                });
            }
        }
        let name = grain.clone();
        let stored = self.store.read_grains(move |grains| grains.head(&name)).await;
        let stored = stored.map_err(|error| unreadable(&error))?;
        let head = stored.as_ref().map(|stored| &stored.head);
        let durability = current.contract.durability;
        let transactions = self.stored_transactions(grain, stored.as_ref()).await;
        Ok(Status {
            host: self.host.id,
            exists: stored.as_ref().is_some_and(StoredHead::exists),
            resident: false,
            revision: head.map_or(Revision(0), |head| head.revision),
            ballot: head.map_or(0, |head| head.ballot.counter),
            seq: head.map_or(Seq(0), |head| head.seq),
            memory_bytes: 0,
            parked_bytes: None,
            idle_ms: None,
            durability,
            // A damaged grain still has a status.
            last_error: transactions.as_ref().err().map(CallFailure::to_string),
            transactions: transactions.unwrap_or_default(),
            queued: 0,
            upgrade_failure,
        })
    }
}

impl Handler<GetStatus> for InspectService {
    async fn handle(self: &Arc<Self>, _: HostId, GetStatus(grain): GetStatus) -> RpcResult<GetStatus> {
        self.host.redirect(&grain).await?;
        Ok(self.local_status(&grain).await.ok())
    }
}
