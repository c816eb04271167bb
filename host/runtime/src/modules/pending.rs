//! Revisions that other hosts already run and this host is still fetching or compiling.
//!
//! Such a host keeps serving on the revision that it has. Calls from the others are made for the new revision, and
//! converting their arguments takes only its description, which a peer can supply without any compiling.
//!
//! **Not here:** making a revision ready (`following`), converting arguments (`activation::jobs::translate`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use granary_base::boxed;
use granary_core::api::CallFailure;
use granary_core::id::{GrainType, Revision};
use granary_schema::description::Contract;

use super::{Modules, TypeRevisions};

/// How long to remember that no peer supplied a description, so that a stream of calls does not become one of RPCs.
const ASK_AGAIN: Duration = Duration::from_millis(500);
/// How long turns wait for a description that they can do without.
const PROMPT: Duration = Duration::from_millis(250);

/// When peers were asked for a description, and the result.
type Fetched = (Instant, Option<Arc<Contract>>);

#[derive(Default)]
pub(super) struct Pending {
    /// Locked during a fetch, so that concurrent calls share it.
    contracts: tokio::sync::Mutex<BTreeMap<(GrainType, Revision), Fetched>>,
    /// The last result of [`Modules::prompt_contract`] for each type, which takes no wait for another type's fetch.
    described: Mutex<BTreeMap<GrainType, (Revision, Arc<Contract>)>>,
    /// Set while a fetch takes longer than [`PROMPT`].
    is_slow: AtomicBool,
    /// Since when a type's current revision is being made ready. Types are compiled one at a time.
    compiling_since: Mutex<Option<Instant>>,
    /// The types that were deployed when this host started without any.
    awaited: OnceLock<Vec<GrainType>>,
}

/// Marks the host as compiling until it is dropped.
pub(super) struct Compiling<'a>(&'a Pending);

impl Pending {
    pub(super) fn begin_compiling(&self) -> Compiling<'_> {
        *self.compiling_since.lock().expect("no panic under this lock") = Some(Instant::now());
        Compiling(self)
    }
}

impl Drop for Compiling<'_> {
    fn drop(&mut self) {
        *self.0.compiling_since.lock().expect("no panic under this lock") = None;
    }
}

impl Modules {
    /// Asks the cluster for its types, so that a new host is not ready before it has compiled them. Later deploys do not
    /// count, because they would make all hosts unready at once.
    #[boxed]
    pub async fn await_deployed_types(&self) {
        if let Some(peers) = self.shared.agreement.get()
            && let Ok(agreed) = peers.read().await
        {
            self.shared.pending.awaited.get_or_init(|| agreed.table.kinds());
        }
    }

    /// Whether an awaited type is still to be compiled. One that has failed does not hold up the others.
    pub fn is_warming_up(&self) -> bool {
        let mut awaited = self.shared.pending.awaited.get().into_iter().flatten();
        awaited.any(|kind| self.shared.revisions(kind).is_none() && !self.shared.failed().contains_key(kind))
    }

    /// For how long this host has been fetching or compiling a revision that is current in its cluster.
    pub fn compiling_for(&self) -> Option<Duration> {
        let since = self.shared.pending.compiling_since.lock();
        since.expect("no panic under this lock").map(|since| since.elapsed())
    }

    /// The description of a type's current revision, for a host that does not run it yet.
    pub fn description(&self, kind: &GrainType, revision: Revision) -> Option<Vec<u8>> {
        let current = self.current(kind).filter(|current| current.revision == revision)?;
        serde_json::to_vec(&current.contract.description).ok()
    }

    /// The contract of a revision that this host does not have yet, if a peer supplies it.
    pub(crate) async fn pending_contract(
        &self,
        revisions: &TypeRevisions,
        revision: Revision,
    ) -> Option<Arc<Contract>> {
        let peers = self.shared.agreement.get()?;
        let key = (revisions.kind().clone(), revision);
        let mut contracts = self.shared.pending.contracts.lock().await;
        match contracts.get(&key) {
            Some((at, contract)) if contract.is_some() || at.elapsed() < ASK_AGAIN => return contract.clone(),
            _ => {}
        }
        let document = peers.describe(revisions.kind(), revision).await;
        let contract = document.and_then(|document| Contract::read(&document).ok().map(Arc::new));
        contracts.retain(|(kind, revision), _| self.revisions(kind).is_ok_and(|of| of.is_pending(*revision)));
        contracts.insert(key, (Instant::now(), contract.clone()));
        contract
    }

    /// Like [`Modules::pending_contract`], but waits only for the first [`PROMPT`] of each fetch.
    pub(super) async fn prompt_contract(
        &self,
        revisions: &Arc<TypeRevisions>,
        revision: Revision,
    ) -> Option<Arc<Contract>> {
        let described = || self.shared.pending.described.lock().expect("no panic under this lock");
        let kind = revisions.kind();
        if let Some((_, contract)) = described().get(kind).filter(|(it, _)| *it == revision) {
            return Some(contract.clone());
        }
        if self.shared.pending.is_slow.load(Ordering::Relaxed) {
            return None;
        }
        let (modules, revisions) = (self.clone(), revisions.clone());
        let mut fetch = Box::pin(async move { modules.pending_contract(&revisions, revision).await });
        if let Ok(contract) = tokio::time::timeout(PROMPT, &mut fetch).await {
            described().extend(contract.clone().map(|it| (kind.clone(), (revision, it))));
            return contract;
        }
        let shared = self.shared.clone();
        shared.pending.is_slow.store(true, Ordering::Relaxed);
        tokio::spawn(async move {
            // Later callers find the result in the cache.
            fetch.await;
            shared.pending.is_slow.store(false, Ordering::Relaxed);
        });
        None
    }

    /// Waits until this host has a revision that others already run.
    pub(crate) async fn wait_for(&self, revisions: &TypeRevisions, revision: Revision) -> Result<(), CallFailure> {
        self.shared.catch_up(revisions, revision).await
    }
}
