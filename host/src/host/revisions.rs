//! How the hosts of a cluster come to have the same revisions. One host changes the agreed table and tells the others.
//! Each host asks another one every second whether it has missed something, and pulls modules by their hashes.
//!
//! A table that this release can't read is left alone. A host that took it for an empty one would write one in its
//! place that has a single type.
//!
//! **Not here:** the table's contents and how a module gets ready (`modules`), how a table is agreed on (`cluster`).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_cluster::{AgreedTable, Handle, Handler, Router, RpcResult, decode, encode, rpc, table_id};
use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{GrainType, HostId, ModuleHash, Revision};
use granary_protocol::format_level::FormatLevel;
use granary_runtime::modules::{Agreed, Consensus, ConsensusFuture, Modules, Table, TableEdit};
use granary_storage::SharedStore;
use serde::{Deserialize, Serialize};

/// How long an agreement may take.
const AGREE_PATIENCE: Duration = Duration::from_secs(10);
/// How long it may take to read the agreed table.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a deploy waits until another host is ready with a new revision; a late host catches up.
const PUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a host may take to send a module.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How often another host is asked for missed tables.
const CATCH_UP: Duration = Duration::from_secs(1);
/// How many of a type's newest revisions a shared store always keeps, as a data directory does.
const KEPT: usize = 64;

/// Asks for the table and its version, if that is above this one.
#[derive(Serialize, Deserialize)]
struct PollTable(u64);
rpc!(PollTable => Option<(u64, Vec<u8>)>, Revisions(0, 0));

/// Delivers a version of the table. The response says whether its modules are ready.
#[derive(Serialize, Deserialize)]
struct PushTable(u64, Vec<u8>);
rpc!(PushTable => bool, Revisions(1, 1));

#[derive(Serialize, Deserialize)]
struct GetModule(ModuleHash);
rpc!(GetModule => Option<Vec<u8>>, Revisions(2, 2));

/// Asks which revisions of a type the host keeps.
#[derive(Serialize, Deserialize)]
struct ListKept(GrainType);
rpc!(ListKept => Option<BTreeSet<Revision>>, Revisions(3, 3));

/// Asks for a revision's description, if it is the current one.
#[derive(Serialize, Deserialize)]
struct Describe(GrainType, Revision);
rpc!(Describe => Option<Vec<u8>>, Revisions(4, 4));

/// The agreed table, as far as this host has heard.
pub(super) struct Revisions {
    cluster: Handle,
    me: HostId,
    newest: Mutex<(u64, Vec<u8>)>,
    table: AgreedTable,
}

/// Keeps this host's modules as the agreed table says.
pub(super) struct Follower {
    revisions: Arc<Revisions>,
    modules: Modules,
    /// Modules that the shared store may have lost.
    unchecked: tokio::sync::Mutex<Vec<ModuleHash>>,
}

impl Revisions {
    pub(super) fn new(cluster: Handle, me: HostId) -> Arc<Revisions> {
        Arc::new(Revisions {
            table: AgreedTable::new(cluster.clone(), me, Table::NAME),
            cluster,
            me,
            newest: Mutex::default(),
        })
    }

    /// Takes a version of the table. Returns whether it's news.
    fn hear(&self, version: u64, table: Vec<u8>) -> bool {
        let mut newest = self.newest.lock().expect("no panic under this lock");
        let is_news = newest.0 < version;
        if is_news {
            *newest = (version, table);
        }
        is_news
    }

    fn newest(&self) -> (u64, Vec<u8>) {
        self.newest.lock().expect("no panic under this lock").clone()
    }

    fn others(&self) -> impl Iterator<Item = HostId> {
        self.cluster.members().into_iter().filter(|host| *host != self.me)
    }

    /// Changes the table, unless too few hosts answer in time.
    async fn edit_within(&self, timeout: Duration, change: TableEdit) -> Option<(u64, Vec<u8>)> {
        let edit = self.table.edit(timeout, move |bytes| changed(bytes, &change));
        self.cluster.observe_revisions(edit).await
    }

    /// The revisions to keep on a shared store, where hosts have only caches: the newest, and those that grains are on.
    async fn kept_in(&self, store: &dyn SharedStore, kind: GrainType) -> Option<BTreeSet<Revision>> {
        let (records, _) = table(&self.newest().1)?.row(&kind);
        let mut kept: BTreeSet<_> = records.iter().rev().take(KEPT).map(|record| record.revision).collect();
        if records.len() > KEPT {
            kept.extend(store.revisions_in_use(kind).await.ok()?);
        }
        Some(kept)
    }

    /// Frees a shared store of the modules that no revision names. After a failure, the next deploy does it.
    fn delete_unused_modules(&self, agreed: &Agreed) {
        if let Some(store) = self.cluster.shared_store() {
            let named = agreed.table.modules();
            tokio::spawn(store.retain_modules(table_id(Table::NAME), agreed.version, named));
        }
    }
}

impl Consensus for Revisions {
    fn edit(&self, change: TableEdit) -> ConsensusFuture<'_, Result<Agreed, CallFailure>> {
        Box::pin(async move {
            let edited = self.edit_within(AGREE_PATIENCE, change).await;
            let (version, bytes) = edited.ok_or_else(|| CallFailure {
                committed: Committed::Unknown,
                ..self.cluster.no_quorum(
                    "no quorum to update the revision table; run `granary ls` to see whether the change took effect",
                )
            })?;
            if self.hear(version, bytes.clone()) {
                let push = PushTable(version, bytes.clone());
                self.table.push(&self.cluster.members(), push, PUSH_TIMEOUT).await;
            }
            agreed(version, &bytes).inspect(|agreed| self.delete_unused_modules(agreed))
        })
    }

    fn read(&self) -> ConsensusFuture<'_, Result<Agreed, CallFailure>> {
        Box::pin(async move {
            // The others find out for themselves: one of them may be asking this host at this moment.
            let read = self.edit_within(READ_TIMEOUT, Arc::new(|_| None)).await;
            let (version, bytes) = read.ok_or_else(|| {
                self.cluster.no_quorum(
                    "no quorum to determine whether this type is deployed; try again when more hosts are reachable",
                )
            })?;
            self.hear(version, bytes.clone());
            agreed(version, &bytes)
        })
    }

    fn poll(&self, host: HostId, version: u64) -> ConsensusFuture<'_, Option<Agreed>> {
        Box::pin(async move {
            let polled = self.cluster.request(host, &PollTable(version), CATCH_UP).await;
            // The regular polls make up for a failure.
            let polled = polled.inspect_err(|error| tracing::debug!(%host, %error, "cannot poll the revision table"));
            let (version, bytes) = polled.ok()??;
            self.hear(version, bytes.clone());
            agreed(version, &bytes).ok()
        })
    }

    fn format_level(&self) -> FormatLevel {
        self.cluster.format_level()
    }

    fn last_absence(&self) -> u64 {
        self.cluster.last_absence().0
    }

    fn publish<'a>(&'a self, module: &'a [u8]) -> ConsensusFuture<'a, Result<(), CallFailure>> {
        Box::pin(async move {
            // Otherwise the other hosts fetch the module from this one.
            let Some(store) = self.cluster.shared_store() else {
                return Ok(());
            };
            store.put_module(module.to_vec()).await.map_err(|error| {
                tracing::warn!(%error, "cannot store a module");
                CallFailure::before(
                    Code::NoQuorum,
                    "cannot store the module in the database; see the host's log",
                )
            })
        })
    }

    fn fetch(&self, module: ModuleHash) -> ConsensusFuture<'_, Option<Vec<u8>>> {
        Box::pin(async move {
            if let Some(store) = self.cluster.shared_store() {
                let stored = store.module(module).await;
                let stored = stored
                    .inspect_err(|error| tracing::warn!(%error, "cannot read a module"))
                    .ok()?;
                // After a failover, only other hosts may have it.
                if stored.is_some() {
                    return stored;
                }
            }
            for host in self.others() {
                if let Ok(Some(bytes)) = self.cluster.request(host, &GetModule(module), FETCH_TIMEOUT).await {
                    return Some(bytes);
                }
            }
            None
        })
    }

    fn describe(&self, kind: &GrainType, revision: Revision) -> ConsensusFuture<'_, Option<Vec<u8>>> {
        let request = Describe(kind.clone(), revision);
        Box::pin(async move {
            let mut responses = self.cluster.request_all(self.others(), request, READ_TIMEOUT);
            while let Some(response) = responses.join_next().await {
                if let Ok((_, Ok(Some(document)))) = response {
                    return Some(document);
                }
            }
            None
        })
    }

    fn kept(&self, kind: &GrainType) -> ConsensusFuture<'_, Option<BTreeSet<Revision>>> {
        if let Some(store) = self.cluster.shared_store() {
            return Box::pin(self.kept_in(&**store, kind.clone()));
        }
        let request = ListKept(kind.clone());
        Box::pin(async move {
            let mut all = BTreeSet::new();
            for (_, kept) in self
                .cluster
                .request_all(self.others(), request, READ_TIMEOUT)
                .join_all()
                .await
            {
                all.extend(kept.ok()??);
            }
            Some(all)
        })
    }
}

impl Follower {
    pub(super) fn new(revisions: Arc<Revisions>, modules: Modules) -> Arc<Follower> {
        Arc::new(Follower {
            revisions,
            modules,
            unchecked: Default::default(),
        })
    }

    pub(super) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<PollTable>(self);
        router.add::<PushTable>(self);
        router.add::<GetModule>(self);
        router.add::<ListKept>(self);
        router.add::<Describe>(self);
    }

    /// Brings this host's earlier revisions into the table, then keeps up with the others until the task is dropped.
    pub(super) async fn run(self: Arc<Self>) {
        while let Err(failure) = self.begin().await {
            tracing::warn!(why = failure.detail, "no agreement on the revision table yet; retrying");
            tokio::time::sleep(CATCH_UP).await;
        }
        // Older revisions may take long to get here, and newer ones don't wait for them.
        tokio::join!(self.keep_up(), self.gather(), self.read_for_commits());
    }

    /// Reads the agreed table, and follows it. Returns false if it could not be read.
    pub(super) async fn refresh(&self) -> bool {
        let is_read = self.revisions.read().await.is_ok();
        self.follow().await;
        is_read && self.store_lost_modules().await
    }

    /// Stores the modules again that a failover of the database has lost. Returns false if that must be repeated.
    async fn store_lost_modules(&self) -> bool {
        let Some(link) = self.revisions.cluster.link() else {
            return true;
        };
        // Grains may have committed on the displaced revisions, and cannot be read without them.
        if let Some(lost) = link
            .take_displaced(table_id(Table::NAME))
            .and_then(|bytes| table(&bytes))
        {
            self.unchecked.lock().await.extend(lost.modules());
            if let Err(failure) = self.revisions.edit(Arc::new(move |table| table.restoring(&lost))).await {
                tracing::error!(why = failure.detail, "cannot store lost deploys again: repeat them");
            }
        }
        if link.take_loss() {
            let named = table(&self.revisions.newest().1).unwrap_or_default().modules();
            self.unchecked.lock().await.extend(named);
        }
        let mut unchecked = self.unchecked.lock().await;
        while let Some(module) = unchecked.last().copied() {
            let stored = async {
                match (link.store().module(module).await?, self.modules.bytes(&module).await) {
                    (None, Some(bytes)) => link.store().put_module(bytes).await,
                    _ => Ok(()),
                }
            };
            if let Err(error) = stored.await {
                tracing::warn!(%error, "cannot store a module again; will retry");
                return false;
            }
            unchecked.pop();
        }
        true
    }

    async fn begin(&self) -> Result<(), CallFailure> {
        let mine = match self.modules.table() {
            Ok(mine) => mine,
            Err(error) => {
                tracing::error!(%error, "cannot read this host's revisions");
                return Ok(());
            }
        };
        let change = move |table: &Table| (table.is_empty() && !mine.is_empty()).then(|| mine.clone());
        self.revisions.edit(Arc::new(change)).await.map(drop)
    }

    async fn keep_up(&self) {
        loop {
            self.follow().await;
            tokio::time::sleep(CATCH_UP).await;
            let (members, poll) = (self.revisions.cluster.members(), PollTable(self.revisions.newest().0));
            if let Some(Some((version, table))) = self.revisions.table.poll(&members, &poll, FETCH_TIMEOUT).await {
                self.revisions.hear(version, table);
            }
        }
    }

    /// Reads the table whenever commits wait for that, because this host may have been out of the cluster.
    async fn read_for_commits(&self) {
        loop {
            self.revisions.cluster.until_revisions_needed().await;
            // Only the version counts, so a table that this release cannot decode will do.
            while self.revisions.read().await.is_err_and(|it| it.code == Code::NoQuorum) {
                tracing::warn!("changes of rows are waiting for a quorum of the revision table");
            }
        }
    }

    async fn gather(&self) {
        loop {
            self.modules.fetch_missing().await;
            tokio::time::sleep(CATCH_UP).await;
        }
    }

    /// Makes this host have the newest table that it has heard of. Returns whether it has.
    async fn follow(&self) -> bool {
        let (version, bytes) = self.revisions.newest();
        if version == 0 {
            return true;
        }
        let followed = match agreed(version, &bytes) {
            Ok(agreed) => self.modules.adopt(&agreed).await,
            Err(failure) => Err(failure),
        };
        match followed {
            Ok(()) => true,
            Err(failure) => {
                tracing::warn!(
                    version,
                    why = failure.detail,
                    "a revision is not ready on this host yet"
                );
                false
            }
        }
    }
}

impl Handler<PollTable> for Follower {
    async fn handle(self: &Arc<Self>, _: HostId, PollTable(version): PollTable) -> RpcResult<PollTable> {
        Ok(Some(self.revisions.newest()).filter(|newest| newest.0 > version))
    }
}

impl Handler<PushTable> for Follower {
    async fn handle(self: &Arc<Self>, _: HostId, PushTable(version, table): PushTable) -> RpcResult<PushTable> {
        self.revisions.hear(version, table);
        Ok(self.follow().await)
    }
}

impl Handler<GetModule> for Follower {
    async fn handle(self: &Arc<Self>, _: HostId, GetModule(module): GetModule) -> RpcResult<GetModule> {
        Ok(self.modules.bytes(&module).await)
    }
}

impl Handler<ListKept> for Follower {
    async fn handle(self: &Arc<Self>, _: HostId, ListKept(kind): ListKept) -> RpcResult<ListKept> {
        Ok(self.modules.stored_revisions(&kind).await)
    }
}

impl Handler<Describe> for Follower {
    async fn handle(self: &Arc<Self>, _: HostId, Describe(kind, revision): Describe) -> RpcResult<Describe> {
        Ok(self.modules.description(&kind, revision))
    }
}

/// Applies a change to an encoded table, if it changes anything.
fn changed(bytes: &[u8], change: &TableEdit) -> Option<Vec<u8>> {
    let next = change(&table(bytes)?)?;
    Some(encode(&next).to_vec())
}

fn agreed(version: u64, bytes: &[u8]) -> Result<Agreed, CallFailure> {
    let table = table(bytes).ok_or_else(|| {
        let detail = "cannot read the revision table because a newer release wrote it: upgrade this host";
        CallFailure::before(Code::Internal, detail)
    })?;
    Ok(Agreed { version, table })
}

/// Decodes a table. No bytes stand for the one before the first.
fn table(bytes: &[u8]) -> Option<Table> {
    if bytes.is_empty() {
        return Some(Table::default());
    }
    decode(bytes)
}

#[cfg(test)]
mod tests {
    use granary_cluster::Rpc;
    use granary_runtime::modules::{EditTarget, TypeEdit};
    use granary_wire_schema::{WireSchema, rpcs};

    use super::*;

    /// A deploy of a type that the table doesn't have.
    fn deploy() -> TableEdit {
        let edits = [TypeEdit {
            kind: GrainType::new("new").unwrap(),
            from: Revision(0),
            to: EditTarget::Module(ModuleHash([1; 32])),
        }];
        Arc::new(move |table: &Table| table.edited(&edits, 5))
    }

    #[test]
    fn a_table_of_another_release_is_an_error_and_no_deploy_writes_over_it() {
        let first = changed(&[], &deploy()).unwrap();
        assert!(!agreed(1, &first).unwrap().table.is_empty());
        assert!(agreed(0, &[]).unwrap().table.is_empty(), "there's none yet");
        let newer = [&first[..], b"more"].concat();
        assert_eq!(changed(&newer, &deploy()), None);
        assert_eq!(agreed(2, &newer).unwrap_err().code, Code::Internal);
    }

    #[test]
    fn golden_the_revision_rpcs_have_their_recorded_formats() {
        rpcs!(
            WireSchema::default(),
            PollTable,
            PushTable,
            GetModule,
            ListKept,
            Describe
        )
        .check_rpcs("revisions");
    }
}
