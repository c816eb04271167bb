//! How a host gets its identity from a shared store. The store has the certificate authority, so whoever can read it can
//! join, and the first host to write it founds the cluster.
//!
//! The data directory is only a cache, but one that belongs to one cluster. A marker file names that cluster.

use std::io::ErrorKind;
use std::path::Path;

use granary_protocol::configuration::config::ClusterId;
use granary_protocol::format_level::FormatLevel;
use granary_storage::{SharedStore, Storage, StorageError};

use crate::addresses::resolve;
use crate::agreed::table_id;
use crate::entry::{Entered, has_state, random, was_cluster_member};
use crate::error::MemberError;
use crate::format;
use crate::handle::FOLDER;
use crate::transport::quic::{Authority, AuthorityError, Identity, Origin, keep_bytes};
use crate::wire::{decode, encode};

const MARKER: &str = "database";
const TABLE: &str = "granary: the certificate authority";

/// Whether a data directory belongs to a host that keeps its state in a shared store.
pub fn has_shared_store(data: &Path) -> bool {
    data.join(FOLDER).join(MARKER).exists()
}

/// Returns a new identity for this start, and the store's addresses, which tell the interface to advertise.
pub(crate) async fn enter(
    data: &Path,
    local: &dyn Storage,
    store: &dyn SharedStore,
    supported: FormatLevel,
) -> Result<Entered, MemberError> {
    let folder = data.join(FOLDER);
    let failed = |error| MemberError::File(folder.join(MARKER), error);
    let marked = match std::fs::read_to_string(folder.join(MARKER)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => Some(read.map_err(failed)?),
    };
    if marked.is_none() && (was_cluster_member(data) || has_state(data, local)?) {
        return Err(MemberError::HasEmbeddedState);
    }
    let authority = authority(store, marked.is_none(), supported).await?;
    let cluster = authority.cluster.to_string();
    match marked {
        Some(marked) if marked != cluster => return Err(MemberError::OtherDatabase),
        Some(_) => {}
        None => keep_bytes(&folder, MARKER, cluster.as_bytes()).map_err(failed)?,
    }
    let met = match store.server() {
        Some(server) => resolve(&server).await.unwrap_or_default(),
        None => Vec::new(),
    };
    Ok(Entered {
        identity: Identity::of(&authority, local.host(), Origin::Joined)?,
        met: Some(met),
    })
}

/// The level that the store records, which is raised to the baseline. Releases up to 0.4.0 record none.
pub(crate) async fn format_level(store: &dyn SharedStore, supported: FormatLevel) -> Result<FormatLevel, MemberError> {
    let table = table_id(format::TABLE);
    let level = loop {
        let (version, bytes) = store.table(table).await?;
        match bytes.and_then(|bytes| decode::<FormatLevel>(&bytes)) {
            Some(level) if level >= FormatLevel::BASELINE => break level,
            // This fails if another host was faster, whose level is then read.
            _ => {
                store
                    .replace_table(table, version, encode(&FormatLevel::BASELINE).to_vec())
                    .await?
            }
        };
    };
    if !level.admits(supported) {
        let why = format!(
            "the database is at cluster format level {level}, but this release only supports up to level {supported}"
        );
        return Err(StorageError::NewerRelease(why).into());
    }
    Ok(level)
}

async fn authority(store: &dyn SharedStore, may_found: bool, supported: FormatLevel) -> Result<Authority, MemberError> {
    let table = table_id(TABLE);
    loop {
        let (version, bytes) = store.table(table).await?;
        if let Some(bytes) = bytes {
            return Ok(decode(&bytes).ok_or(AuthorityError::Damaged)?);
        }
        if !may_found {
            return Err(MemberError::OtherDatabase);
        }
        // First, so that no host finds a new cluster without its level. This fails if another founder was faster.
        store
            .replace_table(table_id(format::TABLE), 0, encode(&supported).to_vec())
            .await?;
        let authority = Authority::found(ClusterId(random()?))?;
        if store.replace_table(table, version, encode(&authority).to_vec()).await? {
            tracing::info!(cluster = %authority.cluster, "created a new cluster");
        }
    }
}
