//! Carries out the requests about blobs, and writes grains' puts to the store.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use granary_base::boxed;
use granary_base::clock::wall_millis;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, GrainType};
use granary_core::message::Envelope;
use granary_core::system::{BlobPage, BlobRequest, NamedBlob, SystemWork};
use granary_core::time::Time;
use granary_grain::blobs::fingerprint::{Fingerprint, Subject};
use granary_grain::blobs::host::Host;
use granary_grain::blobs::store::{Reply, Store};
use granary_grain::blobs::{puts, reading};
use granary_grain::deployed::Deployed;
use granary_grain::environment::{Clock, Pending};
use granary_runtime::activation::unavailable;
use granary_runtime::modules::Modules;
use granary_runtime::type_config::TypeConfigs;
use tokio::sync::Semaphore;

use super::fingerprint;
use super::store::{BlobConfig, ClusterStore};
use crate::local_host::LocalHost;

/// Grains whose puts a host writes at a time, each with 4 MiB at most.
const WRITERS: usize = 16;

/// What a host has seen of the store since it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct BlobCounts {
    /// Whether its last request has failed.
    pub is_failing: bool,
    /// Reads of a piece that was missing or damaged.
    pub damaged_reads: u64,
    /// Bytes of the pieces that it has written.
    pub written_bytes: u64,
}

#[derive(Debug)]
pub struct BlobService {
    pub(super) host: Arc<LocalHost>,
    pub(super) modules: Modules,
    pub(super) store: Arc<ClusterStore>,
    /// The grains whose puts this host is writing, or is about to.
    writing: Mutex<HashSet<GrainName>>,
    writers: Semaphore,
}

impl BlobService {
    pub(crate) fn new(
        host: &Arc<LocalHost>,
        modules: &Modules,
        configs: &Arc<TypeConfigs>,
        config: Option<BlobConfig>,
    ) -> Arc<BlobService> {
        let (parts, is_shared) = (&host.catalog.parts, config.as_ref().map(|config| config.is_shared));
        let store = Arc::new(ClusterStore::new(config, configs, &parts.store, &host.cluster));
        is_shared
            .into_iter()
            .for_each(|it| parts.set_blob_store(store.clone(), it));
        Arc::new(BlobService {
            host: host.clone(),
            modules: modules.clone(),
            store,
            writing: Mutex::default(),
            writers: Semaphore::new(WRITERS),
        })
    }

    /// The store's settings, if this host can use one.
    pub fn config(&self) -> Result<&BlobConfig, CallFailure> {
        self.store.config()
    }

    /// The store's objects, once it is known to be this cluster's.
    #[boxed]
    pub async fn objects(&self) -> Result<granary_archive::BlobStore, CallFailure> {
        self.store.open().await.cloned()
    }

    pub fn counts(&self) -> BlobCounts {
        BlobCounts {
            is_failing: self.store.is_failing.load(Ordering::Relaxed),
            damaged_reads: self.store.damaged_reads.load(Ordering::Relaxed),
            written_bytes: self.store.written_bytes.load(Ordering::Relaxed),
        }
    }

    /// Fails if this host has blobs that other hosts could not reach.
    pub fn check_shareable(&self) -> Result<(), String> {
        match self.store.config() {
            Ok(BlobConfig {
                url, is_shared: false, ..
            }) if self.store.is_in_use() => Err(format!(
                "its blobs are in its data directory. Stop it, run `granary blobs copy {url} LOCATION`, and start every host \
                 with `--blobs LOCATION`"
            )),
            _ => Ok(()),
        }
    }

    /// Before a type that uses blobs is deployed: fails without a store, and starts a new one unless this is a dry run.
    pub(crate) async fn prepare(&self, kind: &GrainType, is_dry_run: bool) -> Result<(), CallFailure> {
        let prepared = async {
            self.host.catalog.parts.blob_store()?;
            if is_dry_run { Ok(()) } else { self.store.start().await }
        };
        prepared.await.map_err(|failure| match failure.code {
            Code::EffectNotAllowed => CallFailure::before(
                Code::BadModule,
                format!("`{kind}` uses blobs or a log: {}", failure.detail),
            ),
            _ => failure,
        })
    }

    /// A page of the blobs whose names have this prefix and sort above `after`.
    #[boxed]
    pub async fn list(&self, grain: &GrainName, prefix: &str, after: &str) -> Result<BlobPage, CallFailure> {
        match self.store.is_in_use() {
            true => {
                self.as_host()
                    .ask(grain, BlobRequest::List(prefix.into(), after.into()))
                    .await
            }
            false => Ok(BlobPage::default()),
        }
    }

    /// Whether the revision of a type that this host runs uses blobs.
    pub fn is_used_by(&self, kind: &GrainType) -> bool {
        self.modules.current(kind).is_some_and(|it| it.uses_blobs())
    }

    /// Deletes a blob for an operator, or all whose names have a prefix. Returns their count.
    #[boxed]
    pub async fn delete(&self, grain: &GrainName, name: &str, is_prefix: bool) -> Result<u32, CallFailure> {
        let request = BlobRequest::Delete(name.into(), is_prefix);
        match self.store.is_in_use() {
            true => self.as_host().ask(grain, request).await,
            false => Ok(0),
        }
    }

    /// What is needed to read a blob, also after its deletion.
    #[boxed]
    pub async fn open(&self, grain: &GrainName, name: &str) -> Result<Option<NamedBlob>, CallFailure> {
        self.host.catalog.parts.blob_store()?;
        self.as_host().ask(grain, BlobRequest::Open(name.into())).await
    }

    /// Reads the start of a range, at most so many bytes, and removes that from the range.
    #[boxed]
    pub async fn read_next(
        &self,
        (owner, blob): (&GrainName, &NamedBlob),
        range: &mut Range<u64>,
        most: u64,
    ) -> Result<Vec<u8>, CallFailure> {
        let mut first = range.start..range.end.min(range.start + most);
        let bytes = reading::read_next(&*self.store, owner, blob, &mut first).await?;
        range.start = first.start;
        Ok(bytes)
    }

    /// For the functions of `granary_grain::blobs`.
    pub fn as_host(&self) -> &dyn Host {
        self
    }

    /// Writes a grain's puts in the background, unless this host is doing that.
    pub(crate) fn write_puts(self: &Arc<Self>, grain: &GrainName) {
        if !self.writing().insert(grain.clone()) {
            return;
        }
        let (this, grain) = (self.clone(), grain.clone());
        tokio::spawn(async move {
            while !this.host.calls.has_stopped_effects() {
                // Taken for each batch, so that one busy grain cannot keep a writer.
                let _writer = this.writers.acquire().await;
                // During an outage, the contents would travel from their grain in vain every two seconds.
                let write = async {
                    this.store.probe().await?;
                    puts::write_some(&*this, &grain).await
                };
                match write.await {
                    Ok(1..) => continue,
                    Ok(0) => {}
                    Err(failure) => tracing::debug!(%grain, %failure, "cannot write blobs; will retry"),
                }
                break;
            }
            this.writing().remove(&grain);
        });
    }

    fn writing(&self) -> std::sync::MutexGuard<'_, HashSet<GrainName>> {
        self.writing.lock().expect("no panic under this lock")
    }
}

impl Host for BlobService {
    fn store(&self) -> &dyn Store {
        &*self.store
    }

    fn note_failed_cleanup(&self, grain: &GrainName, failure: &CallFailure) {
        tracing::warn!(%grain, %failure, "cannot clean up after a failed transfer of a blob; that is made up for later");
    }

    fn request<'a>(&'a self, grain: &'a GrainName, request: BlobRequest) -> Reply<'a, Vec<u8>> {
        let calls = &self.host.calls;
        match request {
            BlobRequest::List(..) => Box::pin(calls.peek_request(grain, SystemWork::Blobs(request))),
            _ => Box::pin(calls.system_request(grain, SystemWork::Blobs(request))),
        }
    }

    fn call(&self, call: Envelope) -> Reply<'_, Vec<u8>> {
        Box::pin(async { self.host.calls.serve(call).await.result })
    }

    fn current<'a>(&'a self, kind: &'a GrainType) -> Reply<'a, Arc<Deployed>> {
        Box::pin(async { Ok(self.modules.find(kind).await?.deployed()?.deployed().clone()) })
    }

    fn fingerprint(&self) -> Reply<'_, Option<(Subject, Fingerprint)>> {
        let unknown = |error: &dyn std::fmt::Display| {
            let detail = format!("cannot tell whether this host runs on a copy: {error}");
            CallFailure::before(Code::Internal, detail)
        };
        Box::pin(async move {
            if let Some(database) = self.host.catalog.parts.store.shared_store() {
                let identity = database.identity().await;
                let identity = identity.map_err(|error| unavailable(&error).unwrap_or_else(|| unknown(&error)))?;
                let found = fingerprint::of_database(&database.location(), &identity);
                return Ok(Some((Subject::Database, found)));
            }
            let config = self.config()?.clone();
            let found = tokio::task::spawn_blocking(move || fingerprint::of_directory(&config)).await;
            let found = found.map_err(|it| unknown(&it))?.map_err(|it| unknown(&it))?;
            Ok(Some((Subject::Directory(self.host.id), found)))
        })
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the kernel's random numbers are there once the system has started");
    }
}

impl Clock for BlobService {
    fn time(&self) -> Time {
        self.host.now()
    }

    fn wall_ms(&self) -> u64 {
        wall_millis()
    }

    fn sleep(&self, duration: Duration) -> Pending<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}
