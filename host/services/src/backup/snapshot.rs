//! A backup from a shared store: the images of one snapshot, a page per batch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use granary_archive::{Batch, Catalog, Entry};
use granary_base::clock::wall_millis;
use granary_protocol::archive::{Base, Progress};
use granary_storage::{SharedStore, Snapshot};
use tokio::time::Instant;

use super::tapes::grain_name;
use super::{BackupCursor, BackupService};

/// How long a snapshot is kept for a client that does not return. The store cannot clean up meanwhile.
const LEASE: Duration = Duration::from_secs(120);
/// Backups at a time, each of which takes a connection to the store.
const SESSIONS_LIMIT: usize = 4;

/// The open snapshots by reader, each with its last use.
#[derive(Debug, Default)]
pub(super) struct Sessions(Mutex<BTreeMap<u64, (Arc<Session>, Instant)>>);

#[derive(Debug)]
struct Session {
    snapshot: Arc<dyn Snapshot>,
    time_ms: u64,
    catalog: Catalog,
}

impl Sessions {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (Arc<Session>, Instant)>> {
        self.0.lock().expect("no panic under this lock")
    }

    fn keep(self: &Arc<Self>, reader: u64, session: Arc<Session>) {
        self.lock().insert(reader, (session, Instant::now()));
        let sessions = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(LEASE).await;
            sessions.lock().retain(|_, (_, used)| used.elapsed() < LEASE);
        });
    }
}

impl BackupService {
    /// Collects the next batch. If this host does not have the cursor's snapshot any more, the backup starts over.
    pub(super) async fn back_up_snapshot(
        &self,
        store: &dyn SharedStore,
        cursor: BackupCursor,
    ) -> Result<(Vec<u8>, BackupCursor), String> {
        let sessions = &self.snapshots;
        // Taken out, so that a snapshot whose connection has failed is not used again.
        let open = sessions.lock().remove(&cursor.reader);
        let starts_base = open.is_none();
        let (reader, session, after) = match open {
            Some((session, _)) => (cursor.reader, session, cursor.progress.base.and_then(|base| base.after)),
            None => {
                let reader = getrandom::u64().map_err(|error| error.to_string())? >> 11 | 1;
                (reader, Arc::new(self.open_snapshot(store).await?), None)
            }
        };
        let after = after.and_then(|(kind, key)| grain_name(&kind, &key));
        let images = session
            .snapshot
            .images(after)
            .await
            .map_err(|error| error.to_string())?;
        let last = images
            .last()
            .map(|(name, _)| (name.kind.to_string(), name.key.to_string()));
        let entry = |(_, image): (_, Vec<u8>)| Entry {
            time_ms: session.time_ms,
            rank: None,
            commit: image.into(),
        };
        let batch = Batch {
            time_ms: session.time_ms,
            follows_gap: starts_base,
            starts_base,
            ends_base: last.is_none(),
            entries: images.into_iter().map(entry).collect(),
            catalog: session.catalog.clone(),
            modules: self
                .modules_of(&mut session.catalog.clone(), &cursor.modules, &BTreeSet::new())
                .await?,
        };
        if !batch.ends_base {
            sessions.keep(reader, session);
        }
        let mut progress = Progress::default();
        progress.base = Some(Base {
            after: last,
            ..Base::default()
        });
        let next = BackupCursor {
            reader,
            progress,
            modules: BTreeSet::new(),
        };
        Ok((batch.encode(), next))
    }

    async fn open_snapshot(&self, store: &dyn SharedStore) -> Result<Session, String> {
        if self.snapshots.lock().len() >= SESSIONS_LIMIT {
            return Err(format!("{SESSIONS_LIMIT} backups are already running on this host"));
        }
        let time_ms = wall_millis();
        let snapshot = store.snapshot().await.map_err(|error| error.to_string())?;
        // Read afterwards, so that it has the revision of every grain in the snapshot.
        let catalog = self.catalog_with(&BTreeSet::new(), true).await?;
        Ok(Session {
            snapshot,
            time_ms,
            catalog,
        })
    }
}
