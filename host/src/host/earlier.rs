//! Keeps the data directory of 0.5.0 or an earlier release unchanged while other hosts of that release are running.
//!
//! Opening the directory raises its version. A host that did so first could neither join its cluster nor go back to its
//! previous binary.

use granary_cluster::check_peer_releases;
use granary_storage::is_earlier_directory;

use super::database;
use crate::config::HostConfig;

/// Fails if the directory is of an earlier release and must not be opened yet.
pub(super) async fn check_upgrade(config: &HostConfig) -> Result<(), String> {
    let Some(cluster) = config.cluster.as_ref().filter(|_| is_earlier_directory(&config.data)) else {
        return Ok(());
    };
    match &config.database {
        // Opening the database upgrades its schema, which fails while an earlier host has a heartbeat.
        Some(url) => database::open(url, cluster, false).await.map(drop),
        None => check_peer_releases(&config.data, cluster).await,
    }
}
