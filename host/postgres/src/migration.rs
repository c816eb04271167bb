//! Brings the schema `granary` to this release's version at a host's start.

use tokio_postgres::Client;

use crate::error::Error;
use crate::{earlier, schema};

/// The version in `granary.migrations`. Hosts read it only at their start.
const VERSION: i32 = 2;
/// Serializes the migrations of hosts that start together. The key is `granary` in ASCII.
const LOCK: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '30s'; \
    SELECT pg_advisory_xact_lock(29117685391454841)";

/// Makes the database ready for this release, and logs the settings that endanger it.
pub(crate) async fn prepare(client: &Client) -> Result<(), Error> {
    schema::check_server(client).await?;
    if version(client).await? < VERSION {
        client.batch_execute(LOCK).await?;
        // Another host may have done the work while this one waited for the lock.
        let found = version(client).await?;
        if found < VERSION {
            match found {
                0 => schema::create(client).await?,
                _ => earlier::upgrade(client).await?,
            }
            let record = format!("INSERT INTO granary.migrations (version) VALUES ({VERSION})");
            client.batch_execute(&record).await?;
            tracing::info!(version = VERSION, "migrated the database schema");
        }
        client.batch_execute("COMMIT").await?;
    }
    schema::check_rights(client).await
}

/// The schema's version, or 0 if there is no schema. Fails if it is newer than ours.
async fn version(client: &Client) -> Result<i32, Error> {
    if !schema::has_table(client, "migrations").await? {
        return Ok(0);
    }
    let newest = "SELECT coalesce(max(version), 0) FROM granary.migrations";
    let version = client.query_typed_one(newest, &[]).await?.get(0);
    if version > VERSION {
        return Err(Error::Refused(format!(
            "its schema has version {version}, but this release only knows version {VERSION}: use the newer release \
             that wrote it"
        )));
    }
    Ok(version)
}
