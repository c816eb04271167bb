//! Raises the cluster's format level, and tells other hosts of it. The rule is in `granary_protocol`.
//!
//! The level is an agreed table. Each host also writes it to a file before using it, so that it never falls across a
//! restart. A host at the highest level that it supports sends nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use granary_core::id::HostId;
use granary_protocol::configuration::config::ClusterId;
use granary_protocol::format_level::{self, FormatLevel};
use granary_storage::StorageError;
use serde::{Deserialize, Serialize};

use super::agreed::AgreedTable;
use super::error::MemberError;
use super::handle::{FOLDER, Handle};
use super::transport::quic::{Quic, keep_bytes};
use super::wire::{decode, encode};
use crate::{Handler, Router, RpcResult, rpc};

/// The file in the cluster's directory: the cluster's id and its level, on one line.
const FILE: &str = "format-level";
/// The name of the agreed table.
pub(crate) const TABLE: &str = "granary: the format level";
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
const AGREE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between rounds while the level is below what this host supports.
const POLL: Duration = Duration::from_millis(500);

/// Both the request and the response.
#[derive(Serialize, Deserialize)]
struct FormatStatus {
    /// The agreed level, as far as the sender knows.
    level: FormatLevel,
    supported: FormatLevel,
}
rpc!(FormatStatus => FormatStatus, Format);

/// This host's view of the format level.
pub(super) struct Format {
    quic: Arc<Quic>,
    handle: Handle,
    table: AgreedTable,
    folder: PathBuf,
    supported: FormatLevel,
    /// Held while the file is written.
    writing: tokio::sync::Mutex<()>,
}

impl Format {
    /// Reads the stored level. The cluster is known to be at `least`, for example because this host founds it.
    pub(super) fn open(
        data: &Path,
        (quic, handle): (Arc<Quic>, Handle),
        supported: FormatLevel,
        least: FormatLevel,
    ) -> Result<Arc<Format>, MemberError> {
        let (folder, cluster) = (data.join(FOLDER), quic.cluster());
        let level = raise_stored(&folder, cluster, supported, least)?;
        let format = Format {
            table: AgreedTable::new(handle.clone(), quic.me(), TABLE),
            quic,
            handle,
            folder,
            supported,
            writing: tokio::sync::Mutex::default(),
        };
        format.publish(level);
        Ok(Arc::new(format))
    }

    pub(super) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<FormatStatus>(self);
    }

    /// Runs until the level is the highest that this host supports.
    pub(super) async fn run(self: Arc<Self>) {
        while !self.is_settled() {
            let members = self.handle.members();
            if format_level::coordinator(&members) == Some(self.quic.me()) {
                self.raise().await;
            } else if let Some(status) = self.table.poll(&members, &self.status(), RPC_TIMEOUT).await {
                self.adopt(status.level).await;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Asks a few live hosts for the level, so that a new member knows it before it serves.
    pub(super) async fn catch_up(&self) {
        if !self.is_settled() {
            let others = self.handle.others();
            self.exchange(&others.iter().copied().take(3).collect()).await;
        }
        // With a shared store, the hosts of an earlier release may all be gone, and so cannot tell what their data needs.
        if !self.is_settled() && self.handle.link().is_some() {
            self.raise().await;
        }
    }

    async fn raise(&self) {
        let supported = self.exchange(&self.hosts()).await;
        // The hosts are listed again: one that has joined meanwhile has not answered.
        let Some(next) = format_level::next(self.handle.format_level(), &self.hosts(), &supported) else {
            return;
        };
        let change = move |bytes: &[u8]| (decode(bytes) < Some(next)).then(|| encode(&next).to_vec());
        let agreed = self.table.edit(AGREE_TIMEOUT, change).await;
        if let Some(level) = agreed.and_then(|(_, bytes)| decode(&bytes)) {
            self.adopt(level).await;
            self.exchange(&self.hosts()).await;
        }
    }

    /// Exchanges levels with `hosts`. Returns what this host and those that answered support.
    async fn exchange(&self, hosts: &BTreeSet<HostId>) -> BTreeMap<HostId, FormatLevel> {
        let mut supported = BTreeMap::from([(self.quic.me(), self.supported)]);
        for (host, status) in self.table.push(hosts, self.status(), RPC_TIMEOUT).await {
            self.adopt(status.level).await;
            supported.insert(host, status.supported);
        }
        supported
    }

    /// Takes a level that the cluster has agreed on.
    async fn adopt(&self, level: FormatLevel) {
        let _writing = self.writing.lock().await;
        // A host that is too old for the level is refused by its peers, and must not write newer formats meanwhile.
        if level <= self.handle.format_level() || !level.admits(self.supported) {
            return;
        }
        let (folder, cluster) = (self.folder.clone(), self.quic.cluster());
        let written = tokio::task::spawn_blocking(move || write(&folder, cluster, level)).await;
        match written.map_err(std::io::Error::other).and_then(|written| written) {
            Ok(()) => {
                self.publish(level);
                tracing::info!(%level, "the cluster's format level has risen");
            }
            Err(error) => tracing::error!(%error, "cannot write cluster/{FILE}"),
        }
    }

    fn publish(&self, level: FormatLevel) {
        self.quic.set_format_level(level);
        self.handle.set_format_level(level);
    }

    fn is_settled(&self) -> bool {
        self.handle.format_level() >= self.supported
    }

    fn status(&self) -> FormatStatus {
        FormatStatus {
            level: self.handle.format_level(),
            supported: self.supported,
        }
    }

    /// The members, and the live hosts that are about to become members.
    fn hosts(&self) -> BTreeSet<HostId> {
        &self.handle.members() | &self.handle.others()
    }
}

impl Handler<FormatStatus> for Format {
    async fn handle(self: &Arc<Self>, _: HostId, theirs: FormatStatus) -> RpcResult<FormatStatus> {
        self.adopt(theirs.level).await;
        Ok(self.status())
    }
}

/// Returns the stored level, after raising it to `least`.
fn raise_stored(
    folder: &Path,
    cluster: ClusterId,
    supported: FormatLevel,
    least: FormatLevel,
) -> Result<FormatLevel, MemberError> {
    match read(folder, supported)? {
        // A standalone host may have joined another cluster since it wrote the file.
        Some((id, level)) if id == cluster.to_string() && level >= least => Ok(level),
        _ => {
            write(folder, cluster, least).map_err(|error| MemberError::File(folder.join(FILE), error))?;
            Ok(least)
        }
    }
}

/// Returns the stored cluster id and level. Fails if the level is above `supported`.
pub(super) fn read(folder: &Path, supported: FormatLevel) -> Result<Option<(String, FormatLevel)>, StorageError> {
    let path = folder.join(FILE);
    let bytes = match std::fs::read(&path) {
        Ok(bytes) => bytes,
        // A file in place of a directory is reported by whatever opens that directory.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
        Err(error) => return Err(std::io::Error::new(error.kind(), format!("{}: {error}", path.display())).into()),
    };
    let text = String::from_utf8_lossy(&bytes);
    let fields = text.trim_end().split_once(' ');
    let Some((cluster, Ok(level))) = fields.map(|(cluster, level)| (cluster, level.parse().map(FormatLevel))) else {
        tracing::warn!(file = %path.display(), "ignoring a damaged file; the format level will be learned again");
        return Ok(None);
    };
    if !level.admits(supported) {
        return Err(StorageError::NewerRelease(format!(
            "{} records cluster format level {level}, but this release only supports up to level {supported}",
            path.display()
        )));
    }
    Ok(Some((cluster.to_owned(), level)))
}

fn write(folder: &Path, cluster: ClusterId, level: FormatLevel) -> std::io::Result<()> {
    keep_bytes(folder, FILE, format!("{cluster} {level}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use granary_wire_schema::WireSchema;

    use super::*;

    #[test]
    fn the_level_is_read_back_and_a_newer_one_is_refused() {
        let (folder, cluster) = (tempfile::tempdir().unwrap(), ClusterId([7; 16]));
        assert_eq!(read(folder.path(), FormatLevel::NEWEST).unwrap(), None);
        write(folder.path(), cluster, FormatLevel::NEWEST).unwrap();
        let stored = Some((cluster.to_string(), FormatLevel::NEWEST));
        assert_eq!(read(folder.path(), FormatLevel::NEWEST).unwrap(), stored);
        write(folder.path(), cluster, FormatLevel(FormatLevel::NEWEST.0 + 1)).unwrap();
        assert!(matches!(
            read(folder.path(), FormatLevel::NEWEST),
            Err(StorageError::NewerRelease(_))
        ));
        std::fs::write(folder.path().join(FILE), b"\xff").unwrap();
        assert_eq!(read(folder.path(), FormatLevel::NEWEST).unwrap(), None);
    }

    #[test]
    fn the_level_of_an_earlier_release_is_raised_at_the_start_and_a_later_one_is_kept() {
        let (folder, cluster) = (tempfile::tempdir().unwrap(), ClusterId([7; 16]));
        let (baseline, supported) = (FormatLevel::BASELINE, FormatLevel(6));
        for (stored, raised) in [(None, 5), (Some(1), 5), (Some(4), 5), (Some(6), 6)] {
            if let Some(level) = stored {
                write(folder.path(), cluster, FormatLevel(level)).unwrap();
            }
            let level = raise_stored(folder.path(), cluster, supported, baseline).unwrap();
            assert_eq!(level, FormatLevel(raised));
            assert_eq!(
                read(folder.path(), supported).unwrap(),
                Some((cluster.to_string(), level))
            );
        }
        let other = raise_stored(folder.path(), ClusterId([8; 16]), supported, baseline);
        assert_eq!(other.unwrap(), baseline, "the file is of another cluster");
    }

    #[test]
    fn golden_forms_of_format_requests_are_those_that_other_hosts_know() {
        WireSchema::default().with::<FormatStatus>().check("format");
    }
}
