//! How this host keeps up with the revisions that the hosts of its cluster have agreed on.
//!
//! Each type follows the newest version of the agreed table that this host has heard of, one after the other. For that
//! a type needs the module of its current revision. If nobody who has the module answers, or this host is too small for
//! it, the type is tried again later. The other types are served meanwhile. Modules of older revisions, which grains
//! may have and a rollback may lead to, come afterwards.
//!
//! A host that was away can't know what it has missed. So it asks before the first call of a type, and when somebody
//! names a revision newer than all it knows. Until then no grain is upgraded: the other hosts may have left the
//! revision that is current here.
//!
//! A module comes by its hash from any host that has it, and is checked against that hash. This host validates and
//! compiles it like an uploaded one. Machine code never comes from another host.
//!
//! **Not here:** how the table changes (`agreed`), how hosts ask each other (`host/revisions.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainType, ModuleHash, Revision};
use granary_schema::description::Contract;
use granary_storage::{ModuleRecord, StorageError};

use super::table::{Agreed, Consensus};
use super::{Deployment, Modules, Shared, TypeRevisions, deployment};

/// The pause between questions about unknown types. A deploy tells all hosts, so only one that is cut off meanwhile
/// doesn't know. The same pause follows a failed try to make a type ready here.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// How far this host has followed the table of revisions that its cluster has agreed on.
#[derive(Default)]
pub(super) struct Following {
    /// The newest version that this host has heard of: no type goes back behind that.
    newest: Mutex<Arc<Agreed>>,
    /// When the other hosts were last asked for a call, and the outcome.
    asked: tokio::sync::Mutex<Option<(Instant, Result<(), CallFailure>)>>,
    /// Held while revisions are written as the table says.
    writing: tokio::sync::Mutex<()>,
    /// Types that could not be made ready: for which version, when, and why.
    failed: Mutex<BTreeMap<GrainType, (u64, Instant, CallFailure)>>,
    /// Older revisions that this host doesn't keep yet.
    absent: Mutex<VecDeque<ModuleRecord>>,
}

impl Modules {
    /// Lets the cluster decide on revisions from now on. Called once, while no deploy is going on.
    pub fn set_consensus(&self, agree: Arc<dyn Consensus>) {
        let _ = self.shared.agreement.set(agree);
        self.shared.by_type().values().for_each(|revisions| revisions.doubt(1));
    }

    /// Brings this host to the agreed version, or to a newer one that it has heard of. Returns the first failure, after
    /// all types have had their turn.
    pub async fn adopt(&self, agreed: &Agreed) -> Result<(), CallFailure> {
        let shared = &self.shared;
        // A host that has just started doesn't know the version of its revisions. A version that somebody has sent late
        // mustn't take it back.
        if self.adopted() == 0
            && let Some(by) = shared.agreement.get()
        {
            shared.hear(by.read().await?);
        }
        shared.hear(agreed.clone());
        let mut kinds: BTreeSet<GrainType> = shared.newest().table.kinds().into_iter().collect();
        kinds.extend(self.all().iter().map(|current| current.kind.clone()));
        let mut all = Ok(());
        for kind in kinds {
            all = all.and(shared.follow(&kind).await);
        }
        all
    }

    /// Gets missing modules of older revisions from the other hosts. Stops at the first that nobody can give now.
    pub async fn fetch_missing(&self) {
        let shared = &self.shared;
        loop {
            let Some(record) = shared.absent().pop_front() else {
                return;
            };
            if let Err(failure) = shared.keep(&record).await {
                tracing::debug!(kind = %record.kind, revision = record.revision.0, %failure, "an older revision is not yet available on this host");
                shared.absent().push_back(record);
                return;
            }
        }
    }

    /// A type's revisions, as the hosts have agreed on them. A new host, or one that was away, asks for them first.
    pub async fn find(&self, kind: &GrainType) -> Result<Arc<TypeRevisions>, CallFailure> {
        let known = self.revisions(kind);
        let again = match &known {
            // A type that has followed the table before serves on its revision while the next one compiles.
            Ok(revisions) if !revisions.is_in_doubt() || revisions.version() > 0 => return known,
            // Once: readers of an old copy on a host that has lost the others mustn't wait for them each time.
            Ok(_) => Duration::MAX,
            Err(_) => ASK_AGAIN,
        };
        // Boxed: every call's future would have room for it otherwise, and is copied several times.
        let followed = Box::pin(async {
            self.shared.ask(again, |_| false).await?;
            self.shared.follow(kind).await
        });
        let followed = followed.await;
        // Without anything newer the old revisions are served. No grain is upgraded to them, and nothing is written
        // without the others.
        self.revisions(kind)
            .map_err(|missing| followed.err().unwrap_or(missing))
    }

    /// [`find`](Self::find) for somebody who has heard of this version of the table. Only a host behind that version
    /// asks the others.
    pub async fn find_as_of(&self, kind: &GrainType, version: u64) -> Result<Arc<TypeRevisions>, CallFailure> {
        let is_known = |newest: &Agreed| newest.version >= version;
        self.shared.ask(Duration::ZERO, is_known).await?;
        self.shared.follow(kind).await?;
        self.revisions(kind)
    }

    /// The newest version of the agreed table that this host has heard of; 0 before the first.
    pub fn adopted(&self) -> u64 {
        self.shared.newest().version
    }

    /// A module's bytes, for a host that doesn't have them.
    pub async fn bytes(&self, module: &ModuleHash) -> Option<Vec<u8>> {
        self.shared.stored(*module).await.ok().flatten()
    }

    /// The revisions of a type that this host keeps.
    pub async fn stored_revisions(&self, kind: &GrainType) -> Option<BTreeSet<Revision>> {
        self.shared.kept(kind).await.ok()
    }
}

impl Shared {
    pub(super) fn newest(&self) -> Arc<Agreed> {
        self.following.newest.lock().expect("no panic under this lock").clone()
    }

    /// Takes note of a version that the hosts have agreed on.
    pub(super) fn hear(&self, agreed: Agreed) {
        let mut newest = self.following.newest.lock().expect("no panic under this lock");
        if newest.version < agreed.version {
            *newest = Arc::new(agreed);
        }
    }

    pub(super) fn failed(&self) -> MutexGuard<'_, BTreeMap<GrainType, (u64, Instant, CallFailure)>> {
        self.following.failed.lock().expect("no panic under this lock")
    }

    fn absent(&self) -> MutexGuard<'_, VecDeque<ModuleRecord>> {
        self.following.absent.lock().expect("no panic under this lock")
    }

    /// Asks the other hosts what is agreed on, unless this host knows enough or has asked less than `again` ago. A host
    /// alone has nobody to ask.
    async fn ask(&self, again: Duration, is_enough: impl Fn(&Agreed) -> bool) -> Result<(), CallFailure> {
        let Some(by) = self.agreement.get() else { return Ok(()) };
        if is_enough(&self.newest()) {
            return Ok(());
        }
        // One at a time, and not again at once: strange names mustn't keep the hosts busy.
        let mut asked = self.following.asked.lock().await;
        if is_enough(&self.newest()) {
            return Ok(());
        }
        if let Some((at, answer)) = &*asked
            && at.elapsed() < again
        {
            return answer.clone();
        }
        let answer = by.read().await.map(|agreed| self.hear(agreed));
        *asked = Some((Instant::now(), answer.clone()));
        answer
    }

    /// Follows the other hosts when somebody has a newer revision of a type than this host knows. Until then no grain
    /// is upgraded to the revision that is current here.
    pub(super) async fn catch_up(
        self: &Arc<Self>,
        revisions: &TypeRevisions,
        revision: Revision,
    ) -> Result<(), CallFailure> {
        if !revisions.is_pending(revision) || self.agreement.get().is_none() {
            return Ok(());
        }
        let is_known = |newest: &Agreed| newest.table.has_revision(revisions.kind(), revision);
        let newest = self.newest();
        revisions.doubt(newest.version + u64::from(!is_known(&newest)));
        self.ask(Duration::ZERO, is_known).await?;
        self.follow(revisions.kind()).await
    }

    /// Brings a type to the newest version of the table.
    pub(super) async fn follow(self: &Arc<Self>, kind: &GrainType) -> Result<(), CallFailure> {
        let newest = self.newest();
        // Callers of unknown types needn't wait for others that are being made ready.
        if !newest.table.has(kind) || self.is_at(kind, newest.version) {
            let revisions = self.revisions(kind).filter(|_| newest.version > 0);
            revisions.inspect(|revisions| revisions.settle(newest.version));
            return Ok(());
        }
        let _writing = self.following.writing.lock().await;
        // Other types had their turn before, and the table may have changed: no type goes back.
        let newest = self.newest();
        if self.is_at(kind, newest.version) {
            return Ok(());
        }
        if let Some((version, at, failure)) = self.failed().get(kind)
            && *version == newest.version
            && at.elapsed() < ASK_AGAIN
        {
            return Err(failure.clone());
        }
        let followed = self.follow_to(kind, &newest).await;
        match &followed {
            Ok(()) => self.failed().remove(kind),
            Err(failure) => {
                let failed = (newest.version, Instant::now(), failure.clone());
                self.failed().insert(kind.clone(), failed)
            }
        };
        followed
    }

    fn is_at(&self, kind: &GrainType, version: u64) -> bool {
        self.revisions(kind)
            .is_some_and(|revisions| revisions.version() >= version)
    }

    async fn follow_to(self: &Arc<Self>, kind: &GrainType, agreed: &Agreed) -> Result<(), CallFailure> {
        let (records, current) = agreed.table.row(kind);
        let record = records.iter().find(|record| record.revision == current);
        let record = record.ok_or_else(|| {
            let detail = format!("the current revision {} of `{kind}` is unknown to this host", current.0);
            CallFailure::before(Code::Internal, detail)
        })?;
        let revisions = self.revisions(kind);
        let known = revisions.as_ref().map(|revisions| revisions.current());
        let current = match known.filter(|known| (known.revision, known.module) == (record.revision, record.module)) {
            Some(known) => known,
            None => self.make_current(record).await?,
        };
        let is_known = |record: &ModuleRecord| revisions.as_ref().is_some_and(|revisions| revisions.has(record));
        let absent = records
            .iter()
            .filter(|record| record.revision != current.revision && !is_known(record));
        self.absent().extend(absent.cloned());
        match revisions {
            Some(revisions) => revisions.follow(current, records, agreed.version),
            None => {
                let revisions = TypeRevisions::new(current, records);
                revisions.settle(agreed.version);
                self.broken().remove(kind);
                self.by_type().insert(kind.clone(), Arc::new(revisions));
            }
        }
        Ok(())
    }

    /// Makes a revision ready before writing that it's current: one that can't run here is refused.
    async fn make_current(self: &Arc<Self>, record: &ModuleRecord) -> Result<Arc<Deployment>, CallFailure> {
        let _compiling = self.pending.begin_compiling();
        let bytes = self.pull(record.module).await?;
        let (code, contract) = self.prepare(record.module, bytes, Contract::read).await?;
        self.write(record, record.revision).await?;
        let ModuleRecord {
            kind, revision, module, ..
        } = record;
        tracing::info!(%kind, revision = revision.0, %module, "switched to the cluster's current revision");
        Ok(Arc::new(deployment(record.clone(), code, contract)))
    }

    /// Keeps a revision that isn't current, unless the type's revisions have changed since it was found absent.
    async fn keep(self: &Arc<Self>, record: &ModuleRecord) -> Result<(), CallFailure> {
        let revisions = self.revisions(&record.kind).filter(|revisions| revisions.has(record));
        let Some(revisions) = revisions else { return Ok(()) };
        self.pull(record.module).await?;
        let _writing = self.following.writing.lock().await;
        self.write(record, revisions.current().revision).await
    }

    /// Writes down a new revision, and which one is current.
    async fn write(self: &Arc<Self>, record: &ModuleRecord, current: Revision) -> Result<(), CallFailure> {
        let (shared, record) = (self.clone(), record.clone());
        self.store(move || {
            let storage = &shared.storage;
            let is_new = !storage.revisions()?.contains(&record);
            if is_new {
                storage.put_revision(&record)?;
            }
            // A new revision is current already.
            if !is_new || record.revision != current {
                storage.switch(&record.kind, current)?;
            }
            Ok(())
        })
        .await
    }

    /// The revisions of a type that storage has.
    pub(super) async fn kept(self: &Arc<Self>, kind: &GrainType) -> Result<BTreeSet<Revision>, StorageError> {
        let storage = self.storage.clone();
        let read = tokio::task::spawn_blocking(move || storage.revisions());
        let records = read.await.expect("storage doesn't panic")?;
        let of_type = records.iter().filter(|record| record.kind == *kind);
        Ok(of_type.map(|record| record.revision).collect())
    }

    /// A module's bytes: this host's, or another host's, which are kept.
    pub(super) async fn pull(self: &Arc<Self>, module: ModuleHash) -> Result<Vec<u8>, CallFailure> {
        let here = self.stored(module).await;
        if let Ok(Some(bytes)) = here {
            return Ok(bytes);
        }
        let Some(by) = self.agreement.get() else {
            let why = here
                .err()
                .map_or("the module file is missing".to_owned(), |error| error.to_string());
            return Err(CallFailure::before(Code::Internal, why));
        };
        let fetched = by.fetch(module).await;
        let sound = fetched.filter(|bytes| blake3::hash(bytes) == module.0);
        // Hosts with the module may be back soon.
        let bytes = sound.ok_or_else(|| {
            let detail = format!("no reachable host has module {module}");
            CallFailure::before(Code::NoQuorum, detail)
        })?;
        let (shared, kept) = (self.clone(), bytes.clone());
        self.store(move || shared.storage.put_module(&kept).map(drop)).await?;
        Ok(bytes)
    }
}
