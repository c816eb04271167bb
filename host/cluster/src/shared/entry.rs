//! How a host gets its identity from a shared store. The store has the certificate authority, so whoever can read it can
//! join, and the first host to write it founds the cluster.
//!
//! The data directory is only a cache, but one that belongs to one cluster. A marker file names that cluster.

use std::io::ErrorKind;
use std::path::Path;

use granary_protocol::configuration::config::ClusterId;
use granary_storage::{SharedStore, Storage};

use crate::addresses::resolve;
use crate::agreed::table_id;
use crate::entry::{Entered, has_state, random, was_cluster_member};
use crate::error::MemberError;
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
pub(crate) async fn enter(data: &Path, local: &dyn Storage, store: &dyn SharedStore) -> Result<Entered, MemberError> {
    let folder = data.join(FOLDER);
    let failed = |error| MemberError::File(folder.join(MARKER), error);
    let marked = match std::fs::read_to_string(folder.join(MARKER)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => Some(read.map_err(failed)?),
    };
    if marked.is_none() && (was_cluster_member(data) || has_state(data, local)?) {
        return Err(MemberError::HasEmbeddedState);
    }
    let authority = authority(store, marked.is_none()).await?;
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

async fn authority(store: &dyn SharedStore, may_found: bool) -> Result<Authority, MemberError> {
    let table = table_id(TABLE);
    loop {
        let (version, bytes) = store.table(table).await?;
        if let Some(bytes) = bytes {
            return Ok(decode(&bytes).ok_or(AuthorityError::Damaged)?);
        }
        if !may_found {
            return Err(MemberError::OtherDatabase);
        }
        let authority = Authority::found(ClusterId(random()?))?;
        if store.replace_table(table, version, encode(&authority).to_vec()).await? {
            tracing::info!(cluster = %authority.cluster, "created a new cluster");
        }
    }
}
