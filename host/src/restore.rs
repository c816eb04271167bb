//! Restores a backup into an unused PostgreSQL database.
//!
//! **Not here:** restoring into a data directory (`granary_archive`).

use granary_archive::{Archive, ArchiveError, RecoveryPoint, Restored};
use granary_cluster::{encode, table_id};
use granary_postgres::Restore;
use granary_runtime::modules::Table;
use granary_runtime::type_config::TypeConfigs;

use crate::config::DatabaseConfig;

/// Like [`Archive::restore`]. After an error, the database has no data.
pub async fn into_database(
    archive: &Archive,
    point: &RecoveryPoint,
    url: &DatabaseConfig,
    type_config: &[u8],
    mut progress: impl FnMut(u64, u64, u64),
) -> Result<Restored, ArchiveError> {
    let failed = |error| ArchiveError::Store(format!("cannot restore into {url}: {error}"));
    let catalog = archive.catalog(point).await?;
    let (records, currents) = catalog.types()?;
    let mut images = archive.images(point, &catalog).await?;

    let mut restore = Restore::begin(url).await.map_err(failed)?;
    for record in &records {
        restore
            .put_module(&archive.module(&record.module).await?)
            .await
            .map_err(failed)?;
    }
    let revisions = encode(&Table::of(&records, &currents));
    for (name, bytes) in [(Table::NAME, &revisions[..]), (TypeConfigs::TABLE, type_config)] {
        restore.put_table(table_id(name), bytes).await.map_err(failed)?;
    }
    while let Some(image) = images.next(&mut progress).await? {
        restore.put_grain(image).await.map_err(failed)?;
    }
    restore.finish().await.map_err(failed)?;
    Ok(images.restored())
}
