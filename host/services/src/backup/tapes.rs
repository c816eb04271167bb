//! A host's side of a recovery point: it opens, marks and reads its tape, and restates grains on it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_cluster::{Frozen, Handler, RpcError, RpcResult, rpc};
use granary_core::commit::Commit;
use granary_core::id::{GrainKey, GrainName, GrainType, HostId};
use granary_protocol::archive::Mark;
use granary_protocol::replication::body::Body;
use granary_storage::{Storage, StorageError};
use serde::{Deserialize, Serialize};

use super::{ArchiveStatus, BackupService};

/// How long a peer may take to answer [`GetArchiveStatus`].
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The reader of the continuous archive. Each backup has a random one.
pub(super) const ARCHIVE_READER: u64 = 0;
/// How long a host stays stopped if it is not released, because the host that stopped it has died.
pub(super) const FREEZE_LIMIT: Duration = Duration::from_secs(1);
/// How long a tape is kept for a backup that does not return.
const BACKUP_LEASE: Duration = Duration::from_secs(300);
/// Keys in one page of a base.
pub(super) const PAGE: usize = 2048;
/// Bytes of a tape in one response, and of the states after which a page of a base is cut short.
pub(super) const PAGE_BYTES: usize = 2 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) struct GetArchiveStatus;
rpc!(GetArchiveStatus => Option<ArchiveStatus>, Tapes(0, 0));

/// Keeps the tape from this mark on. The response is where reading starts.
#[derive(Serialize, Deserialize)]
pub(crate) struct OpenTape {
    pub(super) reader: u64,
    pub(super) mark: Option<Mark>,
}
rpc!(OpenTape => Mark, Tapes(1, 1));

#[derive(Serialize, Deserialize)]
pub(crate) struct CloseTape {
    pub(super) reader: u64,
}
rpc!(CloseTape => (), Tapes(2, 2));

/// Asks for the next keys of a type, including those of deleted grains, and whether there are more.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListStoredKeys {
    pub(super) kind: String,
    pub(super) after: Option<String>,
}
rpc!(ListStoredKeys => (Vec<String>, bool), Tapes(3, 3));

/// Puts these grains' states on the tape: all of them, or else about one page.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Restate {
    pub(super) grains: Vec<(String, String)>,
    pub(super) all: bool,
}
rpc!(Restate => Restated, Tapes(4, 4));

#[derive(Serialize, Deserialize)]
pub(crate) struct Restated {
    pub(super) count: usize,
    pub(super) bytes: usize,
    /// The tape's end before the first state.
    pub(super) from: Mark,
    /// The number of the host's configuration afterwards; `None` on a standalone host.
    pub(super) config: Option<u64>,
    /// Where the states are on the tape. Only a standalone host needs them, so they are not sent.
    #[serde(skip)]
    pub(super) offsets: Vec<u64>,
}

/// Stops the cluster task. The response is the tape's end and the number of the host's configuration.
#[derive(Serialize, Deserialize)]
pub(crate) struct FreezeTape {
    pub(super) token: u64,
}
rpc!(FreezeTape => (Mark, Option<u64>), Tapes(5, 5));

/// Ends a freeze. The response says whether the host was stopped all the time.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReleaseTape {
    pub(super) token: u64,
}
rpc!(ReleaseTape => bool, Tapes(6, 6));

/// The response is the next durable bytes, and the tape's end.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadTape {
    pub(super) reader: u64,
    pub(super) from: Mark,
}
rpc!(ReadTape => (Body, u64), Tapes(7, 7));

/// The freeze in progress, or the last one that was released, which must not start late.
#[derive(Debug, Default)]
pub(super) struct Freezer(Mutex<(u64, Option<Frozen>)>);

impl Handler<GetArchiveStatus> for BackupService {
    async fn handle(self: &Arc<Self>, _: HostId, _: GetArchiveStatus) -> RpcResult<GetArchiveStatus> {
        Ok(self.archive_status())
    }
}

impl Handler<OpenTape> for BackupService {
    async fn handle(self: &Arc<Self>, _: HostId, OpenTape { reader, mark }: OpenTape) -> RpcResult<OpenTape> {
        let lease = (reader != ARCHIVE_READER).then_some(BACKUP_LEASE);
        Ok(self.store.local().tape().open(reader, mark, self.tape_limit(), lease))
    }
}

impl Handler<CloseTape> for BackupService {
    async fn handle(self: &Arc<Self>, _: HostId, CloseTape { reader }: CloseTape) -> RpcResult<CloseTape> {
        self.store.local().tape().close(reader);
        Ok(())
    }
}

impl Handler<ListStoredKeys> for BackupService {
    async fn handle(self: &Arc<Self>, _: HostId, request: ListStoredKeys) -> RpcResult<ListStoredKeys> {
        let kind = GrainType::new(&request.kind).map_err(RpcError::refused)?;
        let after = request.after.as_deref().map(GrainKey::new);
        let after = after.transpose().map_err(RpcError::refused)?;
        let list = move |storage: &dyn Storage| storage.list_stored(&kind, after.as_ref(), PAGE);
        let listing = self.store.read(list).await.map_err(RpcError::refused)?;
        Ok((listing.keys.iter().map(ToString::to_string).collect(), listing.more))
    }
}

impl Handler<Restate> for BackupService {
    async fn handle(self: &Arc<Self>, _: HostId, Restate { grains, all }: Restate) -> RpcResult<Restate> {
        let grains: Option<Vec<_>> = grains.iter().map(|(kind, key)| grain_name(kind, key)).collect();
        let grains = grains.ok_or_else(|| RpcError::refused("invalid grain name"))?;
        let accepted = match self.host.cluster() {
            Some(cluster) => cluster.accepted(grains.iter().map(GrainName::id).collect()).await,
            None => Some(vec![None; grains.len()]),
        };
        let accepted = accepted.ok_or_else(shutting_down)?;
        let from = self.store.local().tape().end();
        let restate = move |storage: &dyn Storage| {
            let (mut offsets, mut bytes) = (Vec::new(), 0);
            for (grain, accepted) in grains.into_iter().zip(accepted) {
                let named = |error| match error {
                    StorageError::Corrupt(cause) => {
                        StorageError::Corrupt(format!("{grain}: {cause}; restore or delete that grain"))
                    }
                    other => other,
                };
                let image = match storage.load(&grain).map_err(named)? {
                    Some(mut stored) => {
                        // Accepting the same state under a higher ballot changes only the journal.
                        let again = accepted.filter(|accepted| accepted.hash == stored.head.hash);
                        stored.head.ballot = again.map_or(stored.head.ballot, |it| it.ballot.max(stored.head.ballot));
                        stored.to_commit(&grain)
                    }
                    None => Commit::absence(grain),
                };
                let (offset, size) = storage.tape().restate(&image);
                offsets.push(offset);
                bytes += size;
                if bytes >= PAGE_BYTES && !all {
                    break;
                }
            }
            Ok::<_, StorageError>((offsets, bytes))
        };
        let (offsets, bytes) = self.store.read(restate).await.map_err(RpcError::refused)?;
        Ok(Restated {
            count: offsets.len(),
            bytes,
            from,
            config: self.config_number(),
            offsets,
        })
    }
}

impl Handler<FreezeTape> for BackupService {
    async fn handle(self: &Arc<Self>, _: HostId, FreezeTape { token }: FreezeTape) -> RpcResult<FreezeTape> {
        let frozen = match self.host.cluster() {
            Some(cluster) => Some(cluster.freeze(FREEZE_LIMIT).await.ok_or_else(shutting_down)?),
            None => None,
        };
        let mark = self.store.local().tape().end();
        if self.freezer.replace(token, frozen).0 == token {
            self.freezer.replace(token, None);
            return Err(RpcError::refused("it was released before it stopped"));
        }
        Ok((mark, self.config_number()))
    }
}

impl Handler<ReleaseTape> for BackupService {
    async fn handle(self: &Arc<Self>, _: HostId, ReleaseTape { token }: ReleaseTape) -> RpcResult<ReleaseTape> {
        Ok(match self.freezer.replace(token, None) {
            (held, Some(frozen)) => frozen.release().await && held == token,
            (_, None) => self.host.cluster().is_none(),
        })
    }
}

impl Handler<ReadTape> for BackupService {
    async fn handle(self: &Arc<Self>, _: HostId, ReadTape { reader, from }: ReadTape) -> RpcResult<ReadTape> {
        let read = move |storage: &dyn Storage| {
            let bytes = storage.tape().read(reader, from, PAGE_BYTES)?;
            let end = storage.tape().end().offset;
            // A commit that a crash could take back is no vote.
            storage.settle().then(|| (bytes.into(), end))
        };
        let overflowed = || RpcError::refused("its buffer has overflowed");
        self.store.read(read).await.ok_or_else(overflowed)
    }
}

impl BackupService {
    fn config_number(&self) -> Option<u64> {
        Some(self.host.cluster()?.config().map_or(0, |config| config.n.0))
    }
}

impl Freezer {
    fn replace(&self, token: u64, frozen: Option<Frozen>) -> (u64, Option<Frozen>) {
        std::mem::replace(&mut *self.0.lock().expect("no panic under this lock"), (token, frozen))
    }
}

fn shutting_down() -> RpcError {
    RpcError::refused("it is shutting down")
}

pub(super) fn grain_name(kind: &str, key: &str) -> Option<GrainName> {
    Some(GrainName::new(GrainType::new(kind).ok()?, GrainKey::new(key).ok()?))
}
