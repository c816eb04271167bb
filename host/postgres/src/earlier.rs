//! Upgrades a database or a dump of 0.5.0 or earlier, whose schema has version 1.
//!
//! Hosts of those releases read the version only at their start, so one may wake up from a pause after the upgrade.
//! Version 2 therefore renames every table and function that they write to by name (`earlier/fence.sql`). The server
//! resolves names again after such a change, also for prepared statements, and nothing depends on the session.
//!
//! Two parts may be missing from version 1, because later releases added them without raising it:
//!
//! - `granary.row_built` and the functions that use it, where 0.4.0 created the tables for rows,
//! - the replica identity of `granary.cluster`.

use granary_protocol::format_level::FULL_STOP_UPGRADE;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::error::Error;
use crate::schema::{self, ROW_BUILT};

/// The hosts whose heartbeat has not expired, which takes 5 s. A dump from a server whose clock was ahead has heartbeats
/// in the future, and those must not block the upgrade until then.
const LIVE_HOSTS: &str = "SELECT encode(host, 'hex') || ' at ' || address FROM granary.hosts \
    WHERE seen_at BETWEEN clock_timestamp() - interval '5 s' AND clock_timestamp() + interval '5 s' ORDER BY host";
/// Waits for open transactions that have written, and holds back heartbeats and commits. The timeout outlasts the second
/// after which an autovacuum gives way.
const LOCK_WRITERS: &str = "SET LOCAL lock_timeout = '2s'; LOCK granary.hosts, granary.grains IN EXCLUSIVE MODE";
const LACKS_REPLICA_IDENTITY: &str =
    "SELECT FROM pg_class WHERE oid = 'granary.cluster'::regclass AND relreplident = 'd'";

/// Brings version 1 to the current version, within the caller's transaction. Fails with [`Error::UpgradeBlocked`] while
/// an older host runs.
pub(crate) async fn upgrade(client: &Client) -> Result<(), Error> {
    // First without locks, which would hold up the hosts that are still running.
    refuse_live_hosts(client).await?;
    client.batch_execute(LOCK_WRITERS).await.map_err(explained)?;
    refuse_live_hosts(client).await?;

    let (mut script, mut functions) = (String::new(), schema::functions());
    // Before the fence, which updates that table.
    if !client.query_typed(LACKS_REPLICA_IDENTITY, &[]).await?.is_empty() {
        script += "ALTER TABLE granary.cluster REPLICA IDENTITY FULL;\n";
    }
    script += include_str!("earlier/fence.sql");
    if schema::has_rows(client).await? {
        script += "LOCK granary.row_tables, granary.row_indexes, granary.rows IN EXCLUSIVE MODE;\n";
        if !schema::has_table(client, "row_built").await? {
            script += &schema::granted(ROW_BUILT);
        }
        functions += &schema::row_functions();
    }
    // Replacing a function keeps its owner and privileges.
    script += &functions.replace("CREATE FUNCTION", "CREATE OR REPLACE FUNCTION");
    client.batch_execute(&script).await.map_err(explained)
}

/// Whether the database has version 1, and a host or a restore has used it.
pub(crate) async fn holds_cluster(client: &Client) -> Result<bool, Error> {
    let used = "SELECT FROM granary.tables LIMIT 1";
    Ok(schema::has_table(client, "tables").await? && !client.query_typed(used, &[]).await?.is_empty())
}

async fn refuse_live_hosts(client: &Client) -> Result<(), Error> {
    let found = client.query_typed(LIVE_HOSTS, &[]).await?;
    if found.is_empty() {
        return Ok(());
    }
    let hosts = Vec::from_iter(found.iter().map(|row| row.get::<_, &str>(0))).join(", ");
    Err(Error::UpgradeBlocked(format!(
        "hosts of 0.5.0 or earlier are still using it ({hosts}), and cannot run beside this release: {FULL_STOP_UPGRADE}"
    )))
}

fn explained(error: tokio_postgres::Error) -> Error {
    match error.as_db_error().map(|error| (error.code(), error.message())) {
        Some((&SqlState::LOCK_NOT_AVAILABLE | &SqlState::T_R_DEADLOCK_DETECTED, _)) => Error::UpgradeBlocked(
            "its schema must be upgraded, but another session, such as pg_dump or a paused host, has locked a table \
             in the schema granary: wait for that transaction, or end it"
                .to_owned(),
        ),
        Some((&SqlState::INSUFFICIENT_PRIVILEGE, message)) => Error::Refused(format!(
            "its schema must be upgraded, which this role may not do ({message}): first start one host as the owner \
             of the schema granary and of everything in it"
        )),
        _ => error.into(),
    }
}
