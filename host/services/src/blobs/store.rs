//! The blob store as this host reaches it. It is opened on first use, and only if it is the cluster's.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use granary_archive::{ArchiveError, BlobStore, Options};
use granary_cluster::Handle;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainId, GrainKey, GrainName, GrainType};
use granary_core::system::{Blob, BlobKey};
use granary_grain::blobs::fingerprint::Subject;
use granary_grain::blobs::limits::PIECE_BYTES;
use granary_grain::blobs::store::{Directory, Piece, Record, Reply, Store, no_store};
use granary_runtime::activation::{GrainStore, not_admitted};
use granary_runtime::type_config::TypeConfigs;
use tokio::sync::OnceCell;

use super::cache::{Cache, SMALL};

/// Where a host keeps the contents of blobs.
#[derive(Clone, Debug)]
pub struct BlobConfig {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub url: String,
    /// Credentials.
    pub options: Options,
    /// How long the pieces of a deleted blob stay.
    pub retention: Duration,
    /// Whether the operator has chosen the location. Otherwise it is in the data directory, which no cluster can use.
    pub is_shared: bool,
    /// The host's data directory.
    pub data: PathBuf,
}

impl BlobConfig {
    /// Two days more than an archive keeps by default.
    pub const RETENTION: Duration = Duration::from_secs(9 * 24 * 3600);

    /// Whether the store lies in the data directory, chosen or not, so that writes must leave the disk's reserve.
    pub fn is_in_data(&self) -> bool {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        !self.url.contains("://") && absolute(Path::new(&self.url)).starts_with(absolute(&self.data))
    }
}

#[derive(Debug)]
pub(super) struct ClusterStore {
    config: Option<BlobConfig>,
    configs: Arc<TypeConfigs>,
    grains: GrainStore,
    cluster: Arc<OnceLock<Handle>>,
    opened: OnceCell<BlobStore>,
    cache: Mutex<Cache>,
    pub(super) is_failing: AtomicBool,
    last_error: Mutex<String>,
    pub(super) damaged_reads: AtomicU64,
    pub(super) written_bytes: AtomicU64,
}

impl ClusterStore {
    pub(super) fn new(
        config: Option<BlobConfig>,
        configs: &Arc<TypeConfigs>,
        grains: &GrainStore,
        cluster: &Arc<OnceLock<Handle>>,
    ) -> ClusterStore {
        ClusterStore {
            config,
            configs: configs.clone(),
            grains: grains.clone(),
            cluster: cluster.clone(),
            opened: OnceCell::new(),
            cache: Mutex::default(),
            is_failing: false.into(),
            last_error: Mutex::default(),
            damaged_reads: 0.into(),
            written_bytes: 0.into(),
        }
    }

    pub(super) fn config(&self) -> Result<&BlobConfig, CallFailure> {
        let usable = self
            .config
            .as_ref()
            .filter(|it| it.is_shared || self.cluster.get().is_none());
        usable.ok_or_else(no_store)
    }

    /// Whether a type that uses blobs has ever been deployed.
    pub(super) fn is_in_use(&self) -> bool {
        self.configs.blob_store_id().is_some()
    }

    /// Makes the location the cluster's store, unless that has one. An outage of that one holds up no deploy.
    pub(super) async fn start(&self) -> Result<(), CallFailure> {
        self.configs.confirm().await?;
        if self.is_in_use() {
            return Ok(());
        }
        let BlobConfig { url, options, .. } = self.config()?;
        let start = async {
            let store = BlobStore::open(url, options, true)?;
            let Some(id) = store.id().await? else {
                let id = format!(
                    "{:016x}",
                    getrandom::u64().map_err(|it| ArchiveError::Store(it.to_string()))?
                );
                return store.create(&id).await.map(|()| id);
            };
            // Nothing else means that an earlier attempt was interrupted.
            let is_new = store.directories("").await?.is_empty() && store.list("").await?.len() == 1;
            let foreign = format!("{url} is the blob store of another cluster: give --blobs a new directory or prefix");
            is_new.then_some(id).ok_or(ArchiveError::Invalid(foreign))
        };
        let id = start.await.map_err(|error| match error {
            ArchiveError::Store(_) => CallFailure::before(Code::Overloaded, format!("--blobs: {error}")),
            _ => CallFailure::before(Code::EffectNotAllowed, error.to_string()),
        })?;
        self.configs.set_blob_store_id(id).await
    }

    /// Gives an empty location the cluster's ID, after the store was lost or left out of a restore.
    pub(super) async fn replace_if_empty(&self) -> Result<(), CallFailure> {
        let BlobConfig { url, options, .. } = self.config()?;
        let id = self.id().await?;
        let replace = async {
            let store = BlobStore::open(url, options, true)?;
            match store.id().await? {
                Some(_) => Ok(()),
                None => store.create(&id).await,
            }
        };
        let replaced = replace.await;
        replaced.map_err(|error| CallFailure::before(Code::EffectNotAllowed, error.to_string()))
    }

    pub(super) async fn open(&self) -> Result<&BlobStore, CallFailure> {
        let open = async || {
            let (config, id) = (self.config().inspect_err(|it| self.fail(it))?, self.id().await?);
            let store = BlobStore::open(&config.url, &config.options, false).map_err(|it| self.failure(it))?;
            self.verify(&store, &id).await.map(|()| store)
        };
        self.opened.get_or_try_init(open).await
    }

    /// Fails unless the location is still the cluster's store. A directory may have been unmounted.
    pub(super) async fn check(&self) -> Result<(), CallFailure> {
        self.verify(self.open().await?, &self.id().await?).await
    }

    /// Fails while an outage lasts.
    pub(super) async fn probe(&self) -> Result<(), CallFailure> {
        match self.is_failing.load(Ordering::Relaxed) {
            true => self.check().await,
            false => Ok(()),
        }
    }

    async fn id(&self) -> Result<String, CallFailure> {
        if !self.is_in_use() {
            self.configs.confirm().await?;
        }
        let detail = "no type that uses blobs has been deployed";
        (self.configs.blob_store_id()).ok_or_else(|| CallFailure::before(Code::EffectNotAllowed, detail))
    }

    async fn verify(&self, store: &BlobStore, id: &str) -> Result<(), CallFailure> {
        let verify = async {
            let foreign = format!(
                "{} is not this cluster's blob store: give all hosts the same --blobs. If the store is lost, run `granary \
                 blobs adopt` to start again with an empty one",
                self.config.as_ref().map_or("", |it| &it.url)
            );
            (store.id().await?.as_deref() == Some(id))
                .then_some(())
                .ok_or(ArchiveError::Invalid(foreign))
        };
        self.noted(verify.await)
    }

    fn noted<T>(&self, result: Result<T, ArchiveError>) -> Result<T, CallFailure> {
        if result.is_ok() && self.is_failing.swap(false, Ordering::Relaxed) {
            tracing::info!("the blob store works again");
        }
        result.map_err(|error| self.failure(error))
    }

    /// Guests pass errors on to end users, so the location and the server's words are only logged.
    fn failure(&self, error: ArchiveError) -> CallFailure {
        if let ArchiveError::Damaged(problem) = error {
            tracing::error!(problem, "the blob store is damaged");
            self.damaged_reads.fetch_add(1, Ordering::Relaxed);
            return CallFailure::before(
                Code::Internal,
                "a piece of the blob is missing or damaged; see the host's log",
            );
        }
        self.fail(&error);
        CallFailure::before(Code::Overloaded, "the blob store is unavailable; see the host's log")
    }

    /// The cause of the current outage, for operators.
    pub(super) fn error(&self) -> Option<String> {
        let last = || self.last_error.lock().expect("no panic under this lock").clone();
        self.is_failing.load(Ordering::Relaxed).then(last)
    }

    fn fail(&self, error: &dyn std::fmt::Display) {
        *self.last_error.lock().expect("no panic under this lock") = error.to_string();
        match self.is_failing.swap(true, Ordering::Relaxed) {
            true => tracing::debug!(%error, "cannot use the blob store"),
            false => tracing::error!(%error, "cannot use the blob store"),
        }
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().expect("no panic under this lock")
    }

    async fn read_piece(
        &self,
        owner: &GrainName,
        blob: &Blob,
        index: u32,
        range: Range<u64>,
    ) -> Result<Vec<u8>, CallFailure> {
        let len = PIECE_BYTES.min(blob.size.saturating_sub(u64::from(index) * PIECE_BYTES));
        let read = self
            .open()
            .await?
            .read_piece(owner, (blob.id, index), (blob.key, len), range);
        match read.await {
            // A directory that has been unmounted has lost nothing.
            Err(error @ ArchiveError::Damaged(_)) => self.check().await.and_then(|()| Err(self.failure(error))),
            read => self.noted(read),
        }
    }
}

impl Store for ClusterStore {
    fn write<'a>(&'a self, owner: &'a GrainName, piece: Piece, key: BlobKey, bytes: Vec<u8>) -> Reply<'a, ()> {
        Box::pin(async move {
            let (config, store, len) = (self.config()?, self.open().await?, bytes.len() as u64);
            if config.is_in_data() {
                self.grains.local().admit().map_err(|error| not_admitted(&error))?;
            }
            // The write would succeed below an empty mount point, and be hidden once the directory is mounted again.
            if store.is_directory() {
                self.check().await?;
            }
            self.noted(store.write_piece(owner, (piece.blob, piece.index), key, bytes).await)?;
            self.written_bytes.fetch_add(len, Ordering::Relaxed);
            Ok(())
        })
    }

    fn read<'a>(&'a self, owner: &'a GrainName, blob: &'a Blob, index: u32, range: Range<u64>) -> Reply<'a, Vec<u8>> {
        Box::pin(async move {
            if blob.size > SMALL {
                return self.read_piece(owner, blob, index, range).await;
            }
            let cached = self.cache().get(blob.id);
            let whole = match cached {
                Some(whole) => whole,
                None => self.read_piece(owner, blob, 0, 0..blob.size).await?.into(),
            };
            self.cache().insert(blob.id, whole.clone());
            Ok(whole[range.start as usize..range.end as usize].to_vec())
        })
    }

    fn directories(&self) -> Reply<'_, Vec<Directory>> {
        Box::pin(async {
            let (store, mut all) = (self.open().await?, Vec::new());
            let kinds = self.noted(store.directories("").await)?;
            for kind in kinds.iter().filter_map(|kind| GrainType::new(kind).ok()) {
                let grains = self.noted(store.directories(kind.as_str()).await)?;
                let ids = grains.iter().filter_map(|it| u128::from_str_radix(it, 16).ok());
                all.extend(ids.map(|id| Directory {
                    kind: kind.clone(),
                    grain: GrainId(id.to_be_bytes()),
                }));
            }
            Ok(all)
        })
    }

    fn pieces<'a>(&'a self, directory: &'a Directory) -> Reply<'a, Vec<Piece>> {
        Box::pin(async move {
            let (store, directory) = (self.open().await?, directory.to_string());
            self.noted(store.tidy(&directory).await)?;
            let names = self.noted(store.list(&directory).await)?;
            let pieces = names.iter().filter_map(|name| BlobStore::parse_piece(name));
            Ok(pieces.map(|(blob, index)| Piece { blob, index }).collect())
        })
    }

    fn owner<'a>(&'a self, directory: &'a Directory, piece: Piece) -> Reply<'a, Option<GrainKey>> {
        Box::pin(async move { self.noted(self.open().await?.owner(&piece_name(directory, piece)).await) })
    }

    fn delete<'a>(&'a self, directory: &'a Directory, pieces: Vec<Piece>) -> Reply<'a, ()> {
        let names = pieces.into_iter().map(|piece| piece_name(directory, piece)).collect();
        Box::pin(async move { self.noted(self.open().await?.delete(names).await) })
    }

    fn record(&self, record: Record) -> Reply<'_, Option<Vec<u8>>> {
        Box::pin(async move {
            Ok(self
                .noted(self.open().await?.get(&record_name(&record)).await)?
                .map(Vec::from))
        })
    }

    fn set_record(&self, record: Record, bytes: Option<Vec<u8>>) -> Reply<'_, ()> {
        Box::pin(async move {
            let (store, name) = (self.open().await?, record_name(&record));
            self.noted(match bytes {
                Some(bytes) => store.put(&name, bytes).await,
                None => store.delete(vec![name]).await,
            })
        })
    }
}

fn piece_name(directory: &Directory, piece: Piece) -> String {
    BlobStore::piece_name((&directory.kind, directory.grain), piece.blob, piece.index)
}

fn record_name(record: &Record) -> String {
    match record {
        Record::Control => "control.json".to_owned(),
        Record::Stop => "stop.json".to_owned(),
        Record::Fingerprint(Subject::Directory(host)) => format!("fingerprint-{host}.json"),
        Record::Fingerprint(Subject::Database) => "fingerprint-database.json".to_owned(),
        Record::Report => "report.json".to_owned(),
        Record::Unused(directory) => format!("{directory}/unused.json"),
    }
}
