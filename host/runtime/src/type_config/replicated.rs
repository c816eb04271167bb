//! Keeps the configuration table the same on all hosts of a cluster.
//!
//! A host changes the agreed table and pushes the result to the live hosts before it replies. Each host also asks one
//! peer every second for a version that it has missed. Nothing is sent below [`FormatLevel::EFFECTS`].

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use granary_cluster::{AgreedTable, Handle, Topic, decode, encode, encode_request};
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{GrainType, HostId};
use granary_protocol::format_level::FormatLevel;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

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

#[derive(Debug)]
pub(super) struct Replicated {
    handle: Handle,
    agreed: AgreedTable,
}

impl TypeConfigs {
    /// The name of the agreed table.
    pub const TABLE: &str = "granary: the types' configuration";

    /// Lets the cluster decide on changes from now on.
    pub async fn replicate(&self, handle: Handle, me: HostId) {
        let _changing = self.changing.lock().await;
        let agreed = AgreedTable::new(handle.clone(), me, TypeConfigs::TABLE);
        self.cluster.get_or_init(|| Replicated { handle, agreed });
    }

    /// Makes what this host has configured while standalone the first agreed version. Must succeed before a second host
    /// is admitted, or that one could begin an empty table.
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
    pub async fn refresh(&self) -> bool {
        let Some(cluster) = self.active_cluster() else {
            return true;
        };
        let Some((_, bytes)) = cluster.agreed.edit(RPC_TIMEOUT, |_| None).await else {
            return false;
        };
        self.hear(decode(&bytes)).await;
        true
    }

    /// Keeps asking for changes until the task is dropped.
    pub async fn follow(self: Arc<Self>) {
        let Some(cluster) = self.cluster.get() else { return };
        let mut has_heard = false;
        for round in 0_usize.. {
            let others = cluster.handle.others();
            // A new member may not know the level yet, so it asks regardless, until it has tried one peer.
            if let Some(host) = others.iter().nth(round % others.len().max(1))
                && (!has_heard || self.active_cluster().is_some())
            {
                self.exchange(cluster, [host].into_iter(), None).await;
                has_heard = true;
            }
            tokio::time::sleep(if has_heard { POLL } else { FIRST_POLL }).await;
        }
    }

    /// Answers another host, unless the request cannot be decoded.
    pub async fn handle_rpc(&self, request: &[u8]) -> Option<Bytes> {
        let request: ConfigMessage = decode(request)?;
        self.hear(request.table).await;
        let own = self.table();
        Some(encode(&ConfigMessage {
            version: own.version,
            table: (own.version > request.version).then(|| ConfigTable::clone(&own)),
        }))
    }

    pub(super) async fn agree(&self, cluster: &Replicated, kind: GrainType, edit: Edit) -> Result<(), CallFailure> {
        let level = cluster.handle.format_level();
        level.require_effects(Code::EffectNotAllowed, "configuration")?;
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
        let table = ConfigTable::clone(&self.table());
        self.exchange(cluster, cluster.handle.others().iter(), Some(table))
            .await;
        outcome.lock().expect("no panic under this lock").clone()
    }

    async fn exchange(&self, cluster: &Replicated, hosts: impl Iterator<Item = &HostId>, table: Option<ConfigTable>) {
        let version = self.table().version;
        let request = encode_request(Topic::TypeConfig, &ConfigMessage { version, table });
        let mut requests = JoinSet::new();
        for &host in hosts {
            let (handle, request) = (cluster.handle.clone(), request.clone());
            requests.spawn(async move {
                decode::<ConfigMessage>(&handle.request(host, request, RPC_TIMEOUT).await.ok()?)?.table
            });
        }
        while let Some(newer) = requests.join_next().await {
            self.hear(newer.ok().flatten()).await;
        }
    }

    async fn hear(&self, table: Option<ConfigTable>) {
        if let Some(table) = table {
            // In a cluster this fails only while the host shuts down.
            let _ = self.adopt(table).await;
        }
    }

    fn active_cluster(&self) -> Option<&Replicated> {
        let cluster = self.cluster.get();
        cluster.filter(|cluster| cluster.handle.format_level() >= FormatLevel::EFFECTS)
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
    fn forms_of_configuration_messages_are_those_that_other_hosts_know() {
        WireSchema::default().with::<ConfigMessage>().check("type_config");
    }
}
