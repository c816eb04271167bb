//! The cluster's members as operators see them: status, health, addresses and readiness, join tokens and the
//! certificate authority.

mod health;
mod http_addresses;
mod readiness;
mod removal;
mod secret_keys;
mod stalls;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use granary_base::boxed;
pub use granary_cluster::{ClusterView, HostView};
use granary_cluster::{Handle, Router};
use granary_core::api::{CallFailure, Code};
use granary_runtime::activation::{Budget, GrainStore};
use granary_runtime::modules::Modules;
use granary_runtime::type_config::TypeConfigs;

pub use self::health::HealthReporter;
pub(crate) use self::health::ReportHealth;
pub(crate) use self::http_addresses::GetHttpAddresses;
pub use self::http_addresses::HttpAddress;
pub(crate) use self::removal::EvictHosts;
pub(crate) use self::secret_keys::GetSecretKeyId;
use self::stalls::Stalls;
pub(crate) use self::stalls::{ReportStall, can_peers_commit};
use crate::backup::BackupService;
use crate::local_host::LocalHost;

#[derive(Debug)]
pub struct ClusterService {
    host: Arc<LocalHost>,
    store: GrainStore,
    modules: Modules,
    configs: Arc<TypeConfigs>,
    budget: Arc<Budget>,
    backup: Arc<BackupService>,
    http_address: OnceLock<HttpAddress>,
    direct_url: OnceLock<Option<String>>,
    /// Whether the identity whose directory this host has set aside still holds slots.
    is_succeeding: AtomicBool,
    stalls: Stalls,
}

impl ClusterService {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        store: &GrainStore,
        modules: &Modules,
        configs: &Arc<TypeConfigs>,
        budget: &Arc<Budget>,
        backup: &Arc<BackupService>,
    ) -> Arc<ClusterService> {
        Arc::new(ClusterService {
            host: host.clone(),
            store: store.clone(),
            modules: modules.clone(),
            configs: configs.clone(),
            budget: budget.clone(),
            backup: backup.clone(),
            http_address: OnceLock::new(),
            direct_url: OnceLock::new(),
            is_succeeding: AtomicBool::new(false),
            stalls: Stalls::default(),
        })
    }

    /// The cluster, once this host is in one.
    pub fn joined(&self) -> Option<&Handle> {
        self.host.cluster()
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<GetHttpAddresses>(self);
        router.add::<ReportHealth>(self);
        router.add::<ReportStall>(self);
        router.add::<EvictHosts>(self);
        router.add::<GetSecretKeyId>(self);
    }

    /// Returns the cluster as this host sees it; `None` for a standalone host, or if the cluster task does not respond.
    #[boxed]
    pub async fn view(&self) -> Option<ClusterView> {
        self.host.member.as_ref()?.view().await
    }

    /// Returns a token with which one more host may join within `lifetime`.
    #[boxed]
    pub async fn token(&self, lifetime: Duration) -> Result<String, CallFailure> {
        self.require_embedded("this cluster needs no join token: start the new host with the same --storage")?;
        let token = self.host.member()?.token(lifetime).await;
        token.map_err(|why| CallFailure::before(Code::Quota, why))
    }

    /// Rotates the cluster's certificate authority. Returns how many hosts have the new one.
    #[boxed]
    pub async fn rotate(&self) -> Result<usize, CallFailure> {
        self.require_embedded("the certificate authority is stored in the database, and cannot be rotated")?;
        let rotated = self.host.member()?.rotate().await;
        rotated.map_err(|why| CallFailure::before(Code::NoQuorum, why))
    }

    /// Fails with `why` if the cluster's state is in a shared store.
    fn require_embedded(&self, why: &str) -> Result<(), CallFailure> {
        let refusal = |_| Err(CallFailure::before(Code::BadArguments, why));
        self.store.shared_store().map_or(Ok(()), refusal)
    }
}
