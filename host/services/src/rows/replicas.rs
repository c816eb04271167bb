//! The RPCs that read one host's rows, and a round of them to enough hosts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use granary_cluster::{Handler, Router, Rpc, RpcError, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainType, HostId};
use granary_core::time::Time;
use granary_protocol::configuration::config::ConfigNumber;
use granary_protocol::rows::feed::{Changed, Position};
use granary_protocol::rows::quorums::Standing;
use granary_protocol::slot::Slot;
use granary_rows::{Reach, Recipient, Response, Round, standing};
use granary_storage::{Held, RowSource, Scan, Scanned, StorageError, TableStatus};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::RowService;
use crate::local_host::RPC_TIMEOUT;

/// How often the cluster task is asked about a handover in progress.
const INSTALLING_AGE: Duration = Duration::from_millis(50);
/// How often a wait for changes looks at queued rows, and at a shared store.
const QUEUE_POLL: Duration = Duration::from_millis(5);
const STORE_POLL: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(crate) struct ScanIndex(pub(super) Scan);
rpc!(ScanIndex => (Standing, Scanned), Services(33, 34));

/// With whether the rows are wanted.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadRecords(pub(super) GrainType, pub(super) Vec<GrainKey>, pub(super) bool);
rpc!(ReadRecords => (Standing, Option<Vec<Option<Held>>>), Services(34, 35));

#[derive(Serialize, Deserialize)]
pub(crate) struct ListChanges(pub(super) GrainType, pub(super) Option<Position>, pub(super) usize);
rpc!(ListChanges => (Standing, Option<Changed>), Services(35, 36));

/// Responds when there is a change after the position, or after this many milliseconds.
#[derive(Serialize, Deserialize)]
pub(crate) struct AwaitChange(pub(super) GrainType, pub(super) Position, pub(super) u64);
rpc!(AwaitChange => (), Services(36, 37));

#[derive(Serialize, Deserialize)]
pub(crate) struct CountRows(pub(super) GrainType);
rpc!(CountRows => (Standing, Option<TableStatus>), Services(37, 38));

pub(super) fn register(service: &Arc<RowService>, router: &mut Router) {
    router.add::<AwaitChange>(service);
    router.add::<CountRows>(service);
    router.add::<ListChanges>(service);
    router.add::<ReadRecords>(service);
    router.add::<ScanIndex>(service);
}

/// The slots that this host was last seen taking over, and when.
#[derive(Debug, Default)]
pub(super) struct Installing((ConfigNumber, BTreeSet<Slot>), Option<Instant>);

impl RowService {
    /// Sends a request to the holders.
    pub(super) async fn round<T, R: Rpc<Response = (Standing, T)>>(
        self: &Arc<Self>,
        (reach, deadline): (Reach, Time),
        request: impl Fn(HostId) -> R,
        is_ready: impl Fn(&T) -> bool,
    ) -> Result<Round<T>, CallFailure>
    where
        Self: Handler<R>,
    {
        let send = |it: Recipient| self.clone().send(it.to, request(it.holder));
        self.coordinator().round((reach, deadline), send, is_ready).await
    }

    /// Sends a request to a host, which may be this one.
    pub(super) fn send<R: Rpc>(self: Arc<Self>, to: HostId, request: R) -> Response<R::Response>
    where
        Self: Handler<R>,
    {
        Box::pin(async move {
            let response = self.host.request(&self, to, request, RPC_TIMEOUT).await;
            response.map_err(|error| error.to_string())
        })
    }

    /// Reads this host's rows, and says for which slots the result counts.
    pub(super) async fn answer<T: Send + 'static>(
        self: &Arc<Self>,
        kind: &GrainType,
        read: impl FnOnce(&dyn RowSource, &GrainType) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<(Standing, T), CallFailure> {
        let installing = self.installing().await?;
        let answer = self.read(kind, read).await?;
        let topology = self.topology()?;
        let sealed = self.host.cluster().map(|it| it.last_seal()).unwrap_or_default();
        Ok((standing(installing, &topology, sealed), answer))
    }

    /// The slots that this host does not serve yet. It asks the cluster task only during a handover.
    pub(crate) async fn installing(&self) -> Result<(ConfigNumber, BTreeSet<Slot>), CallFailure> {
        let topology = self.topology()?;
        let Some(cluster) = topology.config().and(self.host.cluster()) else {
            return Ok(Default::default());
        };
        let Installing(known, at) = &mut *self.installing.lock().await;
        let is_current = known.0 >= topology.moved;
        if !is_current || !known.1.is_empty() && at.is_none_or(|at| at.elapsed() > INSTALLING_AGE) {
            let busy = || CallFailure::before(Code::Overloaded, "the cluster task is not responding");
            (*known, *at) = (
                cluster.unserved(RPC_TIMEOUT).await.ok_or_else(busy)?,
                Some(Instant::now()),
            );
        }
        Ok(known.clone())
    }
}

impl Handler<ScanIndex> for RowService {
    async fn handle(self: &Arc<Self>, _: HostId, ScanIndex(scan): ScanIndex) -> RpcResult<ScanIndex> {
        Ok(self.coordinator().handle_scan(scan).await?)
    }
}

impl Handler<ReadRecords> for RowService {
    async fn handle(
        self: &Arc<Self>,
        _: HostId,
        ReadRecords(kind, keys, with_rows): ReadRecords,
    ) -> RpcResult<ReadRecords> {
        Ok(self
            .answer(&kind, move |source, kind| source.read(kind, &keys, with_rows))
            .await?)
    }
}

impl Handler<ListChanges> for RowService {
    async fn handle(
        self: &Arc<Self>,
        _: HostId,
        ListChanges(kind, after, limit): ListChanges,
    ) -> RpcResult<ListChanges> {
        Ok(self
            .answer(&kind, move |source, kind| source.changes(kind, after, limit))
            .await?)
    }
}

impl Handler<CountRows> for RowService {
    async fn handle(self: &Arc<Self>, _: HostId, CountRows(kind): CountRows) -> RpcResult<CountRows> {
        Ok(self.answer(&kind, |source, kind| source.status(kind)).await?)
    }
}

impl Handler<AwaitChange> for RowService {
    async fn handle(self: &Arc<Self>, _: HostId, AwaitChange(kind, after, ms): AwaitChange) -> RpcResult<AwaitChange> {
        let wait = async {
            loop {
                // The bell rings only for an empty queue, so it is heard before the queue is looked at.
                let (queued, is_queued) = (self.queued.notified(), self.store.local().rows().has_queued());
                let changed = self
                    .read(&kind, move |source, kind| source.changes(kind, Some(after), 1))
                    .await?;
                if changed.is_some_and(|it| it.is_lost || !it.keys.is_empty()) {
                    return Ok(());
                }
                match self.store.shared_store() {
                    Some(_) => tokio::time::sleep(STORE_POLL).await,
                    None if is_queued => tokio::time::sleep(QUEUE_POLL).await,
                    None => queued.await,
                }
            }
        };
        let waited = tokio::time::timeout(Duration::from_millis(ms).min(RPC_TIMEOUT), wait).await;
        waited.unwrap_or(Ok(())).map_err(RpcError::Refused)
    }
}
