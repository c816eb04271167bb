//! Finishes a rotation of the secret key once every member has the new one.

use std::sync::Arc;
use std::time::Duration;

use granary_base::boxed;
use granary_cluster::{Handler, RpcResult, rpc};
use granary_core::id::HostId;
use serde::{Deserialize, Serialize};

use super::ClusterService;

const POLL: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub(crate) struct GetSecretKeyId;
rpc!(GetSecretKeyId => Option<[u8; 8]>, Services(30, 31));

impl ClusterService {
    /// Encrypts the previous key's secrets again when that is safe, until the task is dropped.
    #[boxed]
    pub async fn rotate_secret_key(self: Arc<Self>) {
        let (configs, mut last_error) = (&self.configs, None);
        loop {
            tokio::time::sleep(POLL).await;
            // A host that is entering its cluster does not know the members yet.
            let is_known = self
                .host
                .cluster()
                .map_or(self.host.member.as_ref().is_none_or(|it| it.is_unknown()), |it| {
                    it.config().is_some()
                });
            if configs.secrets_on_previous_key() == 0 || !is_known {
                continue;
            }
            let (keys, silent) = self.host.gather(&self, |_| GetSecretKeyId, POLL).await;
            if !silent.is_empty() || keys.iter().any(|(_, key)| *key != configs.key_id()) {
                continue;
            }
            let error = configs.reencrypt().await.err().map(|failure| failure.detail);
            match &error {
                None => tracing::info!("all secrets are encrypted with the new key; the previous one can be removed"),
                Some(_) if error == last_error => {}
                Some(error) => tracing::warn!(error, "cannot encrypt the secrets with the new key; will retry"),
            }
            last_error = error;
        }
    }
}

impl Handler<GetSecretKeyId> for ClusterService {
    async fn handle(self: &Arc<Self>, _: HostId, _: GetSecretKeyId) -> RpcResult<GetSecretKeyId> {
        Ok(self.configs.key_id())
    }
}
