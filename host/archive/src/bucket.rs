//! The objects of one archive: their names, sealing, and errors that say what to check.

use std::error::Error;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};

use crate::seal::{seal, unseal};
use crate::{ArchiveError, Key, Options, location};

/// The newest format that this release reads, and the one that it writes.
const FORMAT: u32 = 1;
const HEADER: &str = "granary-archive.json";

/// The only object that is neither compressed nor encrypted.
#[derive(Serialize, Deserialize)]
struct Header {
    format: u32,
    key_id: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    store: Arc<dyn ObjectStore>,
    pub(crate) url: Arc<str>,
    pub(crate) key: Option<Key>,
    pub(crate) requests: Arc<AtomicU64>,
}

impl Bucket {
    pub(crate) fn new(url: &str, options: &Options, creates: bool) -> Result<Bucket, ArchiveError> {
        Ok(Bucket {
            store: location::open(url, options, creates)?,
            url: url.into(),
            key: options.key.clone(),
            requests: Arc::default(),
        })
    }

    /// Checks the format and the key. Returns false if there is no archive.
    pub(crate) async fn check_header(&self) -> Result<bool, ArchiveError> {
        let Some(bytes) = self.get(HEADER).await? else {
            // A missing bucket looks like a missing object, but cannot be listed.
            return self.is_empty().await.map(|_| false);
        };
        let header: Header = serde_json::from_slice(&bytes).map_err(|error| ArchiveError::damaged(HEADER, error))?;
        if header.format > FORMAT {
            return Err(ArchiveError::Newer(header.format));
        }
        let problem = match (header.key_id, self.key.as_ref().map(Key::id)) {
            (stored, given) if stored == given => return Ok(true),
            (None, _) => "is not encrypted: leave out --archive-key-file, or choose a new location",
            (_, None) => "is encrypted: pass its key with --archive-key-file",
            _ => "is encrypted with another key than that in --archive-key-file",
        };
        Err(ArchiveError::Key(format!("{} {problem}", self.url)))
    }

    /// Starts an archive. Fails if the location holds anything, which retention might later delete.
    pub(crate) async fn create(&self) -> Result<(), ArchiveError> {
        if !self.is_empty().await? {
            let message = format!("{} is not empty: choose a new directory or prefix", self.url);
            return Err(ArchiveError::Invalid(message));
        }
        let header = Header {
            format: FORMAT,
            key_id: self.key.as_ref().map(Key::id),
        };
        self.put(HEADER, serde_json::to_vec(&header).expect("a header is JSON"))
            .await
    }

    async fn is_empty(&self) -> Result<bool, ArchiveError> {
        let first = self.counted().list(None).next().await.transpose();
        Ok(first.map_err(|error| self.failed("list", "", &error))?.is_none())
    }

    /// The names in a directory, in ascending order.
    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<String>, ArchiveError> {
        let objects = self.counted().list(Some(&Path::from(directory)));
        let names = objects.map_ok(|object| object.location.to_string()).try_collect().await;
        let mut names: Vec<String> = names.map_err(|error| self.failed("list", directory, &error))?;
        names.sort_unstable();
        Ok(names)
    }

    pub(crate) async fn put(&self, name: &str, bytes: Vec<u8>) -> Result<(), ArchiveError> {
        let put = self.counted().put(&Path::from(name), bytes.into()).await;
        put.map(drop).map_err(|error| self.failed("write", name, &error))
    }

    pub(crate) async fn put_sealed(&self, name: &str, raw: &[u8]) -> Result<(), ArchiveError> {
        self.put(name, seal(self.key.as_ref(), name, raw)).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        match async { self.counted().get(&Path::from(name)).await?.bytes().await }.await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed("read", name, &error)),
        }
    }

    pub(crate) async fn get_sealed(&self, name: &str) -> Result<Option<Vec<u8>>, ArchiveError> {
        let sealed = self.get(name).await?;
        sealed
            .map(|sealed| unseal(self.key.as_ref(), name, &sealed))
            .transpose()
    }

    pub(crate) async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, ArchiveError> {
        let path = Path::from(name);
        let error = match self.counted().get_range(&path, range.clone()).await {
            Ok(bytes) if bytes.len() as u64 == range.end - range.start => return Ok(bytes),
            Ok(_) => return Err(ArchiveError::damaged(name, "the object is truncated")),
            Err(object_store::Error::NotFound { .. }) => return Err(missing(name)),
            Err(error) => error,
        };
        // A range that starts beyond the end is a generic error.
        match self.counted().head(&path).await {
            Ok(object) if object.size < range.end => Err(ArchiveError::damaged(name, "the object is truncated")),
            _ => Err(self.failed("read", name, &error)),
        }
    }

    /// Deletes objects, in batches where the store has them.
    pub(crate) async fn delete(&self, names: Vec<String>) -> Result<(), ArchiveError> {
        if names.is_empty() {
            return Ok(());
        }
        let paths = futures_util::stream::iter(names).map(|name| Ok(Path::from(name)));
        let mut deleted = self.counted().delete_stream(paths.boxed());
        while let Some(outcome) = deleted.next().await {
            match outcome {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed("delete from", "", &error)),
            }
        }
        Ok(())
    }

    fn counted(&self) -> &dyn ObjectStore {
        self.requests.fetch_add(1, Ordering::Relaxed);
        &*self.store
    }

    fn failed(&self, verb: &str, name: &str, error: &object_store::Error) -> ArchiveError {
        let mut cause = error.to_string();
        if let Some(root) = std::iter::successors(error.source(), |&error| error.source()).last()
            && !cause.contains(&root.to_string())
        {
            cause = format!("{cause}: {root}");
        }
        // The library gives a failed listing no kind of its own.
        let is_denied = ["401 Unauthorized", "403 Forbidden"]
            .iter()
            .any(|status| cause.contains(status));
        let advice = match (cause.contains("NoSuchBucket"), is_denied, verb) {
            (true, ..) => "the bucket does not exist",
            (_, true, "read" | "list") => "access denied; check the credentials, the region and the bucket's policy",
            (_, true, _) => "access denied; the credentials may be read-only",
            _ => "the request failed",
        };
        let url = self.url.trim_end_matches('/');
        ArchiveError::Store(format!("cannot {verb} {url}/{name}: {advice} ({cause})"))
    }
}

pub(crate) fn missing(name: &str) -> ArchiveError {
    ArchiveError::damaged(name, "the object is missing")
}
