//! Keeps the configuration table the same on all hosts of a cluster.
//!
//! A host changes the agreed table and pushes the result to the live hosts before it replies. Each host also asks one
//! peer every second for a version that it has missed.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{AgreedTable, Handle, Handler, Router, RpcResult, decode, encode, rpc};
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{GrainType, HostId};
use serde::{Deserialize, Serialize};

use super::TypeConfigs;
use super::table::{ConfigTable, Edit};

const AGREE_TIMEOUT: Duration = Duration::from_secs(10);
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_secs(1);
/// The pause while no peer is known. It is short, so that a starting host has the table before it gets grains.
const FIRST_POLL: Duration = Duration::from_millis(50);

/// Both the request and the response: the sender's version, and its table if the receiver may lack it.
#[derive(Serialize, Deserialize)]
struct ConfigMessage {
    version: u64,
    table: Option<ConfigTable>,
}
rpc!(ConfigMessage => ConfigMessage, TypeConfig);

#[derive(Debug)]
pub(super) struct Replicated {
    handle: Handle,
    agreed: AgreedTable,
}

impl TypeConfigs {
    /// The name of the agreed table.
    pub const TABLE: &str = "granary: the types' configuration";

    /// Lets the cluster decide on changes from now on.
    #[boxed]
    pub async fn replicate(&self, handle: Handle, me: HostId) {
        let _changing = self.changing.lock().await;
        let agreed = AgreedTable::new(handle.clone(), me, TypeConfigs::TABLE);
        self.cluster.get_or_init(|| Replicated { handle, agreed });
    }

    /// Makes what this host has configured while standalone the first agreed version. Must succeed before a second host
    /// is admitted, or that one could begin an empty table.
    #[boxed]
    pub async fn seed(&self) -> Result<(), CallFailure> {
        let is_only_member = |cluster: &&Replicated| cluster.handle.config().is_none_or(|it| it.members.len() == 1);
        let own = self.table();
        let Some(cluster) = self.cluster.get().filter(is_only_member).filter(|_| own.version > 0) else {
            return Ok(());
        };
        let seed = move |bytes: &[u8]| bytes.is_empty().then(|| encode(&own).to_vec());
        cluster
            .agreed
            .edit(AGREE_TIMEOUT, seed)
            .await
            .ok_or_else(|| no_quorum(cluster))?;
        Ok(())
    }

    /// Reads the agreed table. Without a quorum, this host keeps the version that it has, and returns false.
    #[boxed]
    pub async fn refresh(&self) -> bool {
        let Some(cluster) = self.cluster.get() else {
            return true;
        };
        let Some((_, bytes)) = cluster.agreed.edit(RPC_TIMEOUT, |_| None).await else {
            return false;
        };
        self.hear(decode(&bytes)).await;
        true
    }

    /// Keeps asking for changes until the task is dropped.
    #[boxed]
    pub async fn follow(self: Arc<Self>) {
        let Some(cluster) = self.cluster.get() else { return };
        let mut has_heard = false;
        loop {
            let others = cluster.handle.others();
            if !others.is_empty() {
                let (version, table) = (self.table().version, None);
                let response = cluster
                    .agreed
                    .poll(&others, &ConfigMessage { version, table }, RPC_TIMEOUT)
                    .await;
                self.hear(response.and_then(|response| response.table)).await;
                has_heard = true;
            }
            tokio::time::sleep(if has_heard { POLL } else { FIRST_POLL }).await;
        }
    }

    /// Serves other hosts' pushes and polls.
    pub fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<ConfigMessage>(self);
    }

    pub(super) async fn agree(&self, cluster: &Replicated, kind: GrainType, edit: Edit) -> Result<(), CallFailure> {
        // The edit may run again after its own result was agreed on, so an earlier success stands.
        let outcome = Arc::new(Mutex::new(edit.unchanged(&kind)));
        let (recorded, own) = (outcome.clone(), self.table());
        let change = move |bytes: &[u8]| {
            let table = match bytes {
                [] => Ok(ConfigTable::clone(&own)),
                bytes => decode(bytes).ok_or_else(undecodable),
            };
            let next = table.and_then(|table| table.edited(&kind, &edit)).transpose()?;
            let mut outcome = recorded.lock().expect("no panic under this lock");
            *outcome = next.as_ref().map(drop).map_err(CallFailure::clone);
            Some(encode(&next.ok()?).to_vec())
        };
        let (_, bytes) = cluster
            .agreed
            .edit(AGREE_TIMEOUT, change)
            .await
            .ok_or_else(|| no_quorum(cluster))?;
        self.hear(decode(&bytes)).await;
        let message = self.message_for(None);
        for (_, response) in cluster
            .agreed
            .push(&cluster.handle.others(), message, RPC_TIMEOUT)
            .await
        {
            self.hear(response.table).await;
        }
        outcome.lock().expect("no panic under this lock").clone()
    }

    /// This host's version, with the table unless the receiver is known to have that version.
    fn message_for(&self, theirs: Option<u64>) -> ConfigMessage {
        let own = self.table();
        ConfigMessage {
            version: own.version,
            table: (Some(own.version) > theirs).then(|| ConfigTable::clone(&own)),
        }
    }

    async fn hear(&self, table: Option<ConfigTable>) {
        if let Some(table) = table {
            // In a cluster this fails only while the host shuts down.
            let _ = self.adopt(table).await;
        }
    }
}

impl Handler<ConfigMessage> for TypeConfigs {
    async fn handle(self: &Arc<Self>, _: HostId, request: ConfigMessage) -> RpcResult<ConfigMessage> {
        self.hear(request.table).await;
        Ok(self.message_for(Some(request.version)))
    }
}

fn no_quorum(cluster: &Replicated) -> CallFailure {
    let detail = "no quorum to change the configuration; repeat the command when more hosts are reachable";
    CallFailure {
        committed: Committed::Unknown,
        ..cluster.handle.no_quorum(detail)
    }
}

fn undecodable() -> CallFailure {
    let detail = "cannot read the configuration because a newer release wrote it: upgrade this host";
    CallFailure::before(Code::Internal, detail)
}

#[cfg(test)]
mod tests {
    use granary_wire_schema::WireSchema;

    use super::*;

    #[test]
    fn golden_forms_of_configuration_messages_are_those_that_other_hosts_know() {
        WireSchema::default().with::<ConfigMessage>().check("type_config");
    }
}
