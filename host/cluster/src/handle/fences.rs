//! Stores this host's [fences](granary_protocol::rows::check), and tells the cluster task about the table of revisions.
//!
//! The fences have a file of their own, because the indexes may be discarded and rebuilt at any time.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};

use granary_base::boxed;
use granary_core::id::GrainType;
use granary_protocol::cluster::{Input, RowFences};
use granary_protocol::configuration::config::ConfigNumber;

use super::Handle;
use crate::transport::quic::{AuthorityError, mirror};

const FILE: &str = "row-fences";

pub(super) struct StoredFences {
    directory: PathBuf,
    /// What the file has.
    fences: Mutex<RowFences>,
    /// Held during a change.
    changing: Mutex<()>,
}

impl StoredFences {
    pub(super) fn open(directory: PathBuf) -> io::Result<StoredFences> {
        let fences = mirror::read(&directory, FILE, |_, _| false).map_err(|error| match error {
            AuthorityError::Damaged => io::Error::other(format!(
                "cluster/{FILE} and its mirror are damaged: make sure that every removed host has stopped, and delete both"
            )),
            error => io::Error::other(error),
        })?;
        Ok(StoredFences {
            directory,
            fences: Mutex::new(fences.unwrap_or_default()),
            changing: Mutex::default(),
        })
    }

    pub(super) fn get(&self) -> MutexGuard<'_, RowFences> {
        self.fences.lock().expect("no panic under this lock")
    }
}

impl Handle {
    /// Durably has this host's replicas refuse the new rows of a type that are below this version of the table of revisions.
    #[boxed]
    pub async fn raise_row_fence(&self, kind: GrainType, version: u64) -> io::Result<()> {
        self.change_fences(move |fences| {
            let fence = fences.entry(kind).or_default();
            *fence = version.max(*fence);
        })
        .await
    }

    /// The last configuration in or before which this process may not have been a member; 0 if there is none.
    pub fn last_absence(&self) -> ConfigNumber {
        ConfigNumber(self.counts.last_absence.load(Ordering::SeqCst))
    }

    /// Returns once commits wait for [`Handle::observe_revisions`].
    #[boxed]
    pub async fn until_revisions_needed(&self) {
        self.counts.needs_revisions.notified().await;
    }

    /// Runs a quorum's read or edit of the table of revisions, and takes note of the version that it returns.
    pub async fn observe_revisions<T>(&self, read: impl Future<Output = Option<(u64, T)>>) -> Option<(u64, T)> {
        let (after, before) = (self.last_absence(), self.fences.get().map(|it| it.get().clone()));
        let (version, table) = read.await?;
        self.tell(Input::TableVersion { after, version });
        // No row could pass a fence from before `granary recover` took the table back.
        if let Some(before) = before.filter(|it| it.values().any(|fence| *fence > version)) {
            let lowered = self.change_fences(move |fences| {
                let unchanged = fences
                    .iter_mut()
                    .filter(|(kind, fence)| before.get(*kind) == Some(fence));
                unchanged.for_each(|(_, fence)| *fence = version.min(*fence));
            });
            if let Err(error) = lowered.await {
                tracing::error!(%error, "cannot lower the fences of unique indexes: this host refuses new rows");
            }
        }
        Some((version, table))
    }

    /// Repairs the file from memory, and returns its name if it was damaged. Waits for the disk.
    pub(crate) fn verify_fences(&self) -> Result<Option<&'static str>, AuthorityError> {
        let Some(stored) = self.fences.get() else {
            return Ok(None);
        };
        let _changing = stored.changing.lock().expect("no panic under this lock");
        let fences = stored.get().clone();
        Ok((!fences.is_empty() && mirror::verify(&stored.directory, FILE, &fences)?).then_some(FILE))
    }

    async fn change_fences(&self, change: impl FnOnce(&mut RowFences) + Send + 'static) -> io::Result<()> {
        let handle = self.clone();
        let changed = tokio::task::spawn_blocking(move || {
            let stored = handle
                .fences
                .get()
                .ok_or_else(|| io::Error::other("the cluster task has not started"))?;
            let _changing = stored.changing.lock().expect("no panic under this lock");
            let mut fences = stored.get().clone();
            change(&mut fences);
            if fences != *stored.get() {
                mirror::keep(&stored.directory, FILE, &fences).map_err(io::Error::other)?;
                stored.get().clone_from(&fences);
                handle.tell(Input::RowFences(fences));
            }
            Ok(())
        });
        changed.await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handle::channel_to_task;

    #[tokio::test]
    async fn a_fence_outlasts_a_restart_and_damage_and_only_a_later_read_lowers_it() {
        let (directory, kind) = (tempfile::tempdir().unwrap(), GrainType::new("t").unwrap());
        let open = || StoredFences::open(directory.path().to_owned());
        let stored = || open().unwrap().get()[&kind];
        let (handle, _inbox) = channel_to_task();
        handle.fences.get_or_init(|| open().unwrap());
        for version in [9, 5] {
            handle.raise_row_fence(kind.clone(), version).await.unwrap();
            assert_eq!(stored(), 9);
        }
        let overtaken = async { Some((8, handle.raise_row_fence(kind.clone(), 10).await)) };
        handle.observe_revisions(overtaken).await;
        assert_eq!(stored(), 10);
        handle.observe_revisions(async { Some((8, ())) }).await;
        assert_eq!(stored(), 8);

        std::fs::write(directory.path().join(FILE), [0xff]).unwrap();
        assert_eq!(stored(), 8);
        std::fs::write(directory.path().join("row-fences-mirror"), [0xff]).unwrap();
        assert!(open().is_err_and(|error| error.to_string().contains(FILE)));
        assert_eq!((handle.verify_fences().unwrap(), stored()), (Some(FILE), 8));
        assert_eq!(handle.verify_fences().unwrap(), None);
    }
}
