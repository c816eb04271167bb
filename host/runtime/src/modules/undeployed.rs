//! Code that runs without being deployed: the module of a dry run, and a revision's module without its save check.

use std::sync::Arc;

use granary_base::boxed;
use granary_core::api::CallFailure;
use granary_core::id::{GrainType, ModuleHash, Revision};
use granary_storage::ModuleRecord;
use granary_wasm::{Module, without_save_check};

use super::{Contract, Deployment, Modules, TypeRevisions, deployment};

impl Modules {
    /// Validates and compiles a module as [`deploy`](Self::deploy) does, but stores nothing.
    #[boxed]
    pub async fn candidate(&self, kind: &GrainType, bytes: Vec<u8>) -> Result<Arc<Deployment>, CallFailure> {
        let module = ModuleHash(*blake3::hash(&bytes).as_bytes());
        let (code, contract) = self.shared.prepare(module, bytes, Contract::read_new).await?;
        let revisions = self.shared.revisions(kind);
        let revision = revisions.map_or(Revision(1), |revisions| match revisions.current() {
            current if current.module == module => current.revision,
            _ => revisions.next(),
        });
        let record = ModuleRecord {
            kind: kind.clone(),
            revision,
            module,
            at_ms: 0,
            follows: Revision(0),
        };
        Ok(Arc::new(deployment(record, code, contract)))
    }

    /// The code for a memory image from an archive or another cluster. `bytes` is awaited only if the module is not
    /// loaded. Nothing is stored, and the revision number need not be one of this type's.
    pub async fn of_image(
        &self,
        revisions: &TypeRevisions,
        (revision, module): (Revision, ModuleHash),
        bytes: impl Future<Output = Result<Vec<u8>, CallFailure>>,
    ) -> Result<Arc<Deployment>, CallFailure> {
        let current = revisions.current();
        if current.module == module {
            return Ok(current);
        }
        if let Some(found) = revisions.older().await.find(revision, module) {
            return Ok(found);
        }
        // Without the lock, so that a slow bucket delays no grain that is on an older revision.
        let (code, contract) = self.shared.prepare(module, bytes.await?, Contract::read).await?;
        let record = revisions.record(revision).filter(|record| record.module == module);
        let record = record.unwrap_or(ModuleRecord {
            kind: revisions.kind().clone(),
            revision,
            module,
            at_ms: 0,
            follows: Revision(0),
        });
        let deployment = Arc::new(deployment(record, code, contract));
        revisions.older().await.keep(deployment.clone());
        Ok(deployment)
    }

    /// The code of a revision that was built with the SDK of release 8bdc53f, with its round-trip check disabled.
    /// It is compiled on first use.
    pub(crate) async fn without_save_check(&self, of: &Deployment) -> Option<Arc<Module>> {
        let compile = || async {
            let bytes = self.shared.pull(of.module).await?;
            let patched = tokio::task::spawn_blocking(move || without_save_check(&bytes));
            let Some(bytes) = patched.await.ok().flatten() else {
                return Ok(None);
            };
            let module = ModuleHash(*blake3::hash(&bytes).as_bytes());
            let (code, _) = self.shared.prepare(module, bytes, Contract::read).await?;
            Ok::<_, CallFailure>(Some(code))
        };
        let compiled = of.without_save_check.get_or_try_init(compile).await;
        let compiled = compiled.inspect_err(
            |failure| tracing::error!(revision = ?of, %failure, "cannot compile a module without its save check"),
        );
        compiled.ok()?.clone()
    }
}
