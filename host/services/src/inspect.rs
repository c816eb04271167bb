//! Shows grains and hosts to operators: status, state, keys, logs and activity.
//!
//! Nothing here changes a grain, except for settling an intent by hand.

mod activity;
mod list;
mod logs;
mod memory;
mod state;
mod status;
mod transactions;

use std::sync::Arc;

use granary_cluster::Router;
use granary_core::api::{CallFailure, Code};
use granary_runtime::activation::{Budget, Copies, GrainStore, Records};
use granary_runtime::modules::Modules;

pub use self::activity::{Activity, ActivityFilter, BusyGrain, HostActivity, WorkOrder};
pub use self::list::KeyPage;
pub(crate) use self::list::ListKeys;
pub(crate) use self::logs::GetLogs;
pub use self::logs::{LogCursor, LogPage};
pub(crate) use self::state::{GetDigest, GetLastTurns, GetState};
pub(crate) use self::status::GetStatus;
pub use self::transactions::address;
use crate::local_host::LocalHost;

#[derive(Debug)]
pub struct InspectService {
    host: Arc<LocalHost>,
    store: GrainStore,
    modules: Modules,
    copies: Copies,
    budget: Arc<Budget>,
    records: Arc<Records>,
}

impl InspectService {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        store: &GrainStore,
        modules: &Modules,
        copies: &Copies,
        budget: &Arc<Budget>,
        records: &Arc<Records>,
    ) -> Arc<InspectService> {
        Arc::new(InspectService {
            host: host.clone(),
            store: store.clone(),
            modules: modules.clone(),
            copies: copies.clone(),
            budget: budget.clone(),
            records: records.clone(),
        })
    }

    pub(crate) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<ActivityFilter>(self);
        router.add::<GetDigest>(self);
        router.add::<GetLastTurns>(self);
        router.add::<GetLogs>(self);
        router.add::<GetState>(self);
        router.add::<GetStatus>(self);
        router.add::<ListKeys>(self);
    }
}

/// The failure when a grain's owner responds without the value.
fn owner_failed() -> CallFailure {
    let detail = "the responsible host could not handle the request; see its log";
    CallFailure::before(Code::NoQuorum, detail)
}
