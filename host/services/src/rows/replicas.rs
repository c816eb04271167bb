//! The RPCs that read one host's rows, and a round of them to enough hosts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use granary_cluster::{Handler, Router, Rpc, RpcError, RpcResult, rpc};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainType, HostId};
use granary_protocol::configuration::config::ConfigNumber;
use granary_protocol::rows::feed::{Changed, Position};
use granary_protocol::rows::layout::IndexId;
use granary_protocol::rows::page::Range;
use granary_protocol::rows::quorums::{Quorums, Standing, Topology};
use granary_protocol::slot::Slot;
use granary_storage::{Held, RowSource, Scan, Scanned, StorageError, TableStatus};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Gaps, RowService};
use crate::local_host::RPC_TIMEOUT;

/// After this long a round asks further hosts, and ends as soon as it has enough answers.
const HEDGE: Duration = Duration::from_millis(100);
/// How often the cluster task is asked about a handover in progress.
const INSTALLING_AGE: Duration = Duration::from_millis(50);
/// How often a wait for changes looks at queued rows, and at a shared store.
const QUEUE_POLL: Duration = Duration::from_millis(5);
const STORE_POLL: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(crate) struct ScanIndex(pub(super) Scan);
rpc!(ScanIndex => (Standing, Scanned), Services(33, 34), since V7);

impl ScanIndex {
    pub(super) fn without_rows(kind: &GrainType, index: IndexId, range: Range, limit: usize) -> ScanIndex {
        ScanIndex(Scan {
            kind: kind.clone(),
            index,
            range,
            limit,
            with_rows: false,
        })
    }
}

/// With whether the rows are wanted.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadRecords(pub(super) GrainType, pub(super) Vec<GrainKey>, pub(super) bool);
rpc!(ReadRecords => (Standing, Option<Vec<Option<Held>>>), Services(34, 35), since V7);

#[derive(Serialize, Deserialize)]
pub(crate) struct ListChanges(pub(super) GrainType, pub(super) Option<Position>, pub(super) usize);
rpc!(ListChanges => (Standing, Option<Changed>), Services(35, 36), since V7);

/// Responds when there is a change after the position, or after this many milliseconds.
#[derive(Serialize, Deserialize)]
pub(crate) struct AwaitChange(pub(super) GrainType, pub(super) Position, pub(super) u64);
rpc!(AwaitChange => (), Services(36, 37), since V7);

#[derive(Serialize, Deserialize)]
pub(crate) struct CountRows(pub(super) GrainType);
rpc!(CountRows => (Standing, Option<TableStatus>), Services(37, 38), since V7);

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

/// The answers to one request.
pub(super) struct Round<T> {
    pub(super) topology: Arc<Topology>,
    /// The hosts that count, and their answers in the same order.
    pub(super) hosts: Vec<(HostId, Standing)>,
    pub(super) answers: Vec<T>,
    /// The answers of hosts that are still building.
    pub(super) unready: Vec<(HostId, Standing, T)>,
    /// The holders that were needed or asked, and have not answered.
    pub(super) silent: BTreeSet<HostId>,
    /// Why the first request has failed.
    pub(super) error: Option<String>,
}

/// Whom a round asks at first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// As few hosts as cover all slots, where that is easy to tell.
    Enough,
    /// All that appear alive.
    All,
}

impl<T> Round<T> {
    /// Returns false if the host has a newer topology.
    fn add(&mut self, host: HostId, response: Result<(Standing, T), RpcError>, is_ready: impl Fn(&T) -> bool) -> bool {
        let (standing, answer) = match response {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(%host, %error, "cannot read a host's rows");
                self.error.get_or_insert_with(|| error.to_string());
                return true;
            }
        };
        self.silent.remove(&host);
        if self.topology.is_outdated(&standing) {
            return false;
        }
        if is_ready(&answer) {
            self.hosts.push((host, standing));
            self.answers.push(answer);
        } else {
            self.unready.push((host, standing, answer));
        }
        true
    }

    /// The gaps of a round that does not cover all slots.
    pub(super) fn shortfall(&self) -> Gaps {
        Gaps {
            is_building: !self.unready.is_empty(),
            lacks_hosts: self.unready.is_empty(),
            error: self.error.clone(),
            ..Gaps::default()
        }
    }

    pub(super) fn quorums(&self) -> Quorums<'_> {
        Quorums::new(
            &self.topology,
            self.hosts.iter().map(|(host, it)| (*host, it)).collect(),
        )
    }
}

impl RowService {
    /// Sends a request to the holders. `request` also learns whether this host has the same rows, and so needs none.
    pub(super) async fn round<T, R: Rpc<Response = (Standing, T)>>(
        self: &Arc<Self>,
        (reach, deadline): (Reach, Instant),
        request: impl Fn(HostId, bool) -> R,
        is_ready: impl Fn(&T) -> bool,
    ) -> Result<Round<T>, CallFailure>
    where
        Self: Handler<R>,
    {
        loop {
            let topology = self.topology()?;
            let (first, mut spare) = self.whom_to_ask(&topology, reach);
            let (me, has_same) = (self.host.id, topology.is_uniform() && first.contains(&self.host.id));
            let ask = |host: HostId, is_first: bool| {
                let to = topology.config().map_or(me, |_| host);
                let request = request(host, is_first && has_same && to != me);
                async move { (host, self.host.request(self, to, request, RPC_TIMEOUT).await) }
            };
            let mut pending: FuturesUnordered<_> = first.iter().map(|host| ask(*host, true)).collect();
            let mut round = Round {
                topology: topology.clone(),
                hosts: Vec::new(),
                answers: Vec::new(),
                unready: Vec::new(),
                silent: first.into_iter().collect(),
                error: None,
            };
            let (hedge, mut is_outdated) = (Instant::now() + HEDGE, false);
            loop {
                let until = if Instant::now() < hedge {
                    hedge.min(deadline)
                } else {
                    deadline
                };
                if let Ok(Some((host, response))) = tokio::time::timeout_at(until, pending.next()).await {
                    is_outdated |= !round.add(host, response, &is_ready);
                }
                if !pending.is_empty() && Instant::now() < hedge.min(deadline) {
                    continue;
                }
                if round.quorums().covers_all() || Instant::now() >= deadline || pending.is_empty() && spare.is_empty()
                {
                    break;
                }
                round.silent.extend(&spare);
                pending.extend(spare.drain(..).map(|host| ask(host, false)));
            }
            // The answers from before a slot has moved are right for this topology, if they are enough.
            if !is_outdated || round.quorums().covers_all() || Instant::now() + INSTALLING_AGE >= deadline {
                return Ok(round);
            }
            tokio::time::sleep(INSTALLING_AGE).await;
        }
    }

    /// The holders to ask at once, and those to ask if that is not enough.
    fn whom_to_ask(&self, topology: &Topology, reach: Reach) -> (Vec<HostId>, Vec<HostId>) {
        let (me, alive) = (
            self.host.id,
            topology.config().and(self.host.cluster()).map(|it| it.others()),
        );
        let is_alive = |host: &HostId| *host == me || alive.as_ref().is_none_or(|alive| alive.contains(host));
        let (mut first, mut spare): (Vec<_>, Vec<_>) = topology.holders.iter().copied().partition(is_alive);
        if let Some(at) = first.iter().position(|host| *host == me)
            && reach == Reach::Enough
            && topology.is_uniform()
        {
            // Each host asks the next one, which spreads the work and keeps their caches warm.
            first.rotate_left(at);
            spare.extend(first.split_off(first.len().min(topology.holders.len() / 2 + 1)));
        }
        (first, spare)
    }

    /// Reads this host's rows, and says for which slots the result counts.
    pub(super) async fn answer<T: Send + 'static>(
        self: &Arc<Self>,
        kind: &GrainType,
        read: impl FnOnce(&dyn RowSource, &GrainType) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<(Standing, T), RpcError> {
        let installing = self.installing().await.map_err(RpcError::Refused)?;
        let answer = self.read(kind, read).await.map_err(RpcError::Refused)?;
        let topology = self.topology().map_err(RpcError::Refused)?;
        let sealed = self.host.cluster().map(|it| it.last_seal()).unwrap_or_default();
        let config = topology
            .config()
            .map(|it| (it.n.max(sealed), topology.moved.max(sealed)));
        Ok((Standing { config, installing }, answer))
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
        self.answer(&scan.kind.clone(), move |source, _| source.scan(&scan))
            .await
    }
}

impl Handler<ReadRecords> for RowService {
    async fn handle(
        self: &Arc<Self>,
        _: HostId,
        ReadRecords(kind, keys, with_rows): ReadRecords,
    ) -> RpcResult<ReadRecords> {
        self.answer(&kind, move |source, kind| source.read(kind, &keys, with_rows))
            .await
    }
}

impl Handler<ListChanges> for RowService {
    async fn handle(
        self: &Arc<Self>,
        _: HostId,
        ListChanges(kind, after, limit): ListChanges,
    ) -> RpcResult<ListChanges> {
        self.answer(&kind, move |source, kind| source.changes(kind, after, limit))
            .await
    }
}

impl Handler<CountRows> for RowService {
    async fn handle(self: &Arc<Self>, _: HostId, CountRows(kind): CountRows) -> RpcResult<CountRows> {
        self.answer(&kind, |source, kind| source.status(kind)).await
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
