//! Gives an uploaded module the generations of its row's properties.
//!
//! **Not here:** which properties are new (`granary_schema::compat::generations`), and the sample that finds undeclared changes
//! (`granary_services::deploy`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use granary_core::api::CallFailure;
use granary_core::id::{GrainName, GrainType, ModuleHash};
use granary_core::rows::generations::{Generations, generations_of};
use granary_schema::compat::generations::next;
use granary_storage::{Storage, StorageError};
use granary_wasm::{split_generations, with_generations};

use super::{Deployment, Modules};

/// Stored grains whose modules are compared with an upload.
const SEARCHED_GRAINS: usize = 256;
/// Those of them that are read for each module, because a row may be `null`.
const READ_GRAINS: usize = 4;

impl Modules {
    /// The generations that a deploy has given a module, if this host has it.
    pub async fn generations(&self, module: &ModuleHash) -> Option<Generations> {
        Some(split_generations(&self.bytes(module).await?).1)
    }

    /// The module that is stored for an upload, and its code. `changed` has the properties that were seen to differ.
    pub(super) async fn successor(
        &self,
        kind: &GrainType,
        given: &Bytes,
        changed: &BTreeSet<String>,
    ) -> Result<(Bytes, Arc<Deployment>), CallFailure> {
        let (current, upload) = (self.current(kind), given.slice_ref(split_generations(given).0));
        let inherited = current.as_ref().map(|it| it.contract.generations()).unwrap_or_default();
        // Mostly nothing is new, and this is the only module that is compiled.
        let module = Bytes::from(with_generations(&upload, &inherited));
        let hash = hash_of(&module);
        if let Some(current) = current.clone().filter(|it| it.module == hash) {
            return Ok((module, current));
        }
        let has_row = current.as_ref().is_none_or(|it| it.contract.row.is_some());
        if has_row
            && changed.is_empty()
            && let Some(known) = self.known(kind, (given, &upload)).await
        {
            return Ok((known.clone(), self.candidate(kind, known.into()).await?));
        }
        let candidate = self.candidate(kind, module.to_vec()).await?;
        // Not a counter: after a rollback, rows of the abandoned revision's generation are still around.
        let fresh = u32::from_le_bytes(std::array::from_fn(|at| hash.0[at]));
        let generations = current.map(|it| next(&it.contract, &candidate.contract, changed, fresh));
        let Some(generations) = generations.filter(|it| *it != inherited) else {
            return Ok((module, candidate));
        };
        let module = with_generations(&upload, &generations);
        Ok((module.clone().into(), self.candidate(kind, module).await?))
    }

    /// The module that an earlier deploy has made of the same upload. Using that again lets grains return to their earlier
    /// memories, and is the only way to load those whose module is lost.
    async fn known(&self, kind: &GrainType, (given, upload): (&Bytes, &Bytes)) -> Option<Bytes> {
        let mut earlier = BTreeSet::from_iter(self.history(kind).iter().map(|it| it.module));
        earlier.extend(self.shared.broken().get(kind).map(|broken| broken.current.module));
        if let Some(known) = [given, upload].into_iter().find(|it| earlier.contains(&hash_of(it))) {
            return Some(known.clone());
        }
        let (storage, kind, upload) = (self.shared.storage.clone(), kind.clone(), upload.clone());
        let current = self.current(&kind).map(|it| it.module);
        let search = move || {
            of_stored_grains(&*storage, &kind, current, &upload).unwrap_or_else(|error| {
                tracing::warn!(%kind, %error, "cannot compare an upload with the modules of stored grains");
                None
            })
        };
        let found = tokio::task::spawn_blocking(search).await;
        found.expect("storage doesn't panic").map(Bytes::from)
    }
}

/// A lost module's generations were lost with it, but its grains' rows have them.
fn of_stored_grains(
    storage: &dyn Storage,
    kind: &GrainType,
    current: Option<ModuleHash>,
    upload: &[u8],
) -> Result<Option<Vec<u8>>, StorageError> {
    let (mut reads, mut tried) = (BTreeMap::<ModuleHash, usize>::new(), BTreeSet::new());
    for key in storage.list_stored(kind, None, SEARCHED_GRAINS)?.keys {
        let grain = GrainName::new(kind.clone(), key);
        let module = storage
            .head(&grain)?
            .map(|it| it.head.module)
            .filter(|it| Some(*it) != current);
        let Some((module, reads)) = module.map(|it| (it, reads.entry(it).or_default())) else {
            continue;
        };
        *reads += 1;
        let stored = (*reads <= READ_GRAINS)
            .then(|| storage.load(&grain))
            .transpose()?
            .flatten();
        let generations = stored.and_then(|it| Some(generations_of(it.system.row()?.json.as_ref()?)));
        if let Some(generations) = generations.filter(|it| !it.is_empty() && tried.insert((module, it.clone()))) {
            let bytes = with_generations(upload, &generations);
            if hash_of(&bytes) == module {
                return Ok(Some(bytes));
            }
        }
    }
    Ok(None)
}

fn hash_of(module: &[u8]) -> ModuleHash {
    ModuleHash(*blake3::hash(module).as_bytes())
}
