//! Checks the server at a host's start, and creates or migrates the schema `granary`.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;

/// Migration N brings the schema to version N + 1. Released ones never change. Hosts of the previous release keep
/// running during an upgrade, so a migration must leave their statements working.
const MIGRATIONS: [&str; 1] = [concat!(
    include_str!("schema/tables.sql"),
    include_str!("schema/functions.sql")
)];
/// The tables for rows, which are created on first use, each with their names: those that 0.4.0 has, and those added since.
const ROW_TABLES: (&str, &str) = (
    include_str!("schema/row_tables.sql"),
    "granary.row_schema, granary.row_tables, granary.row_indexes, granary.rows, granary.row_entries, granary.row_unclaimed",
);
const NEWER_ROW_TABLES: (&str, &str) = (include_str!("schema/row_built.sql"), "granary.row_built");
/// Hosts of 0.4.0 call these too, so their signatures never change.
const ROW_FUNCTIONS: [&str; 3] = [
    include_str!("schema/rows.sql"),
    include_str!("schema/row_reads.sql"),
    include_str!("schema/row_upkeep.sql"),
];
/// Waits for the commits that run the old functions. The first lock holds up no commit, and makes an autovacuum give way.
const AWAIT_COMMITS: &str = "SET LOCAL lock_timeout = '2s'; LOCK granary.grains IN SHARE UPDATE EXCLUSIVE MODE; \
    SET LOCAL lock_timeout = '500ms'; LOCK granary.grains IN SHARE MODE";
/// The version in `granary.row_schema`.
const ROWS_VERSION: i32 = 1;
/// The settings of the functions that access grains. The lock timeout keeps repeated requests from piling up on the
/// server behind one that waits for a standby.
const INDEX_PLANS: &str = "SET plan_cache_mode = force_generic_plan SET enable_seqscan = off \
    SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET jit = off \
    SET lock_timeout = '3s'";
/// Serializes the migrations of hosts that start together. The key is `granary` in ASCII.
const LOCK: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '30s'; \
    SELECT pg_advisory_xact_lock(29117685391454841)";
const OLDEST_SERVER: i32 = 130_000;

/// Makes the database ready for this release, and logs the settings that endanger it.
pub(crate) async fn prepare(client: &Client) -> Result<(), Error> {
    check_server(client).await?;
    if version(client).await? < MIGRATIONS.len() {
        client.batch_execute(LOCK).await?;
        for (done, migration) in MIGRATIONS.iter().enumerate().skip(version(client).await?) {
            if done == 0 {
                create(client).await?;
            }
            client
                .batch_execute(&migration.replace("{index_plans}", INDEX_PLANS))
                .await?;
            let record = format!("INSERT INTO granary.migrations (version) VALUES ({})", done + 1);
            client.batch_execute(&record).await?;
            tracing::info!(version = done + 1, "migrated the database schema");
        }
        client.batch_execute("COMMIT").await?;
    }
    check_rights(client).await?;
    allow_publications(client).await
}

/// Whether the tables for rows exist.
pub(crate) async fn has_rows(client: &Client) -> Result<bool, Error> {
    let exists = "SELECT FROM pg_tables WHERE schemaname = 'granary' AND tablename = 'row_schema'";
    if client.query_typed(exists, &[]).await?.is_empty() {
        return Ok(false);
    }
    let newest = "SELECT coalesce(max(version), 0) FROM granary.row_schema";
    match client.query_typed_one(newest, &[]).await?.get::<_, i32>(0) {
        ROWS_VERSION => Ok(true),
        version => Err(Error::Refused(format!(
            "its tables for rows have version {version}, but this release only knows version {ROWS_VERSION}: use the \
             release that wrote them"
        ))),
    }
}

/// Creates them, or fails if they exist. As one request it is one transaction, which no frozen host can hold open.
pub(crate) async fn create_rows(client: &Client) -> Result<(), Error> {
    // The server would log the whole script with each refusal.
    let may = "SELECT has_schema_privilege('granary', 'CREATE') AND has_table_privilege('granary.grains', 'TRIGGER')";
    if !client.query_typed_one(may, &[]).await?.get::<_, bool>(0) {
        let why = "the role may not create the tables for rows: start one host as the owner of the schema granary";
        return Err(Error::Refused(why.to_owned()));
    }
    let start = include_str!("schema/row_start.sql").to_owned();
    let script = [granted(ROW_TABLES), granted(NEWER_ROW_TABLES), row_functions(), start];
    client.batch_execute(&script.concat()).await?;
    tracing::info!("created the database's tables for rows");
    Ok(())
}

/// Brings tables for rows that 0.4.0 has created up to date, in one transaction. It fails if another host does so at the
/// same time. The version stays, because hosts of both releases work with either set of functions.
pub(crate) async fn update_rows(client: &Client) -> Result<(), Error> {
    let state = "SELECT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'granary' AND tablename = 'row_built'), \
        has_schema_privilege('granary', 'CREATE') AND pg_has_role(relowner, 'USAGE') \
        FROM pg_class WHERE oid = 'granary.rows'::regclass";
    let state = client.query_typed_one(state, &[]).await?;
    if state.get(0) {
        return Ok(());
    }
    if !state.get::<_, bool>(1) {
        let why = "the role may not update the functions for rows, so long transactions still delay lookups and the \
            change feed: start one host as the owner of granary.rows";
        return Err(Error::Refused(why.to_owned()));
    }
    let functions = row_functions().replace("CREATE FUNCTION", "CREATE OR REPLACE FUNCTION");
    let script = [&granted(NEWER_ROW_TABLES), &functions, AWAIT_COMMITS];
    client.batch_execute(&script.concat()).await?;
    tracing::info!("updated the database's functions for rows");
    Ok(())
}

/// Creates tables with the privileges of `granary.grains`.
fn granted((script, names): (&str, &str)) -> String {
    script.to_owned() + &include_str!("schema/row_grants.sql").replace("{tables}", names)
}

fn row_functions() -> String {
    ROW_FUNCTIONS.concat().replace("{index_plans}", INDEX_PLANS)
}

/// A publication of all tables makes every update of a table without a key fail. This is no migration, because hosts of
/// earlier releases refuse a newer schema.
async fn allow_publications(client: &Client) -> Result<(), Error> {
    let lacks_identity = "SELECT FROM pg_class WHERE oid = 'granary.cluster'::regclass AND relreplident = 'd'";
    if client.query_typed(lacks_identity, &[]).await?.is_empty() {
        return Ok(());
    }
    // Heartbeats queue behind the wait for this lock.
    let statement = "ALTER TABLE granary.cluster REPLICA IDENTITY FULL";
    if let Err(error) = client
        .batch_execute(&format!("SET LOCAL lock_timeout = '500ms'; {statement}"))
        .await
    {
        let error = Error::from(error);
        tracing::warn!(%error, "a publication of all tables would stop the cluster; as the schema's owner, run: {statement}");
    }
    Ok(())
}

async fn version(client: &Client) -> Result<usize, Error> {
    // Not `to_regclass`, whose cache may not yet show a table that was created while this host waited for the lock.
    let exists = "SELECT FROM pg_tables WHERE schemaname = 'granary' AND tablename = 'migrations'";
    if client.query_typed(exists, &[]).await?.is_empty() {
        return Ok(0);
    }
    let newest = "SELECT coalesce(max(version), 0) FROM granary.migrations";
    let version = client.query_typed_one(newest, &[]).await?.get::<_, i32>(0) as usize;
    if version > MIGRATIONS.len() {
        return Err(Error::Refused(format!(
            "its schema has version {version}, but this release only knows version {}: use the newer release that \
             wrote it",
            MIGRATIONS.len()
        )));
    }
    Ok(version)
}

async fn create(client: &Client) -> Result<(), Error> {
    // `IF NOT EXISTS` would need the right to create a schema even if an administrator has done so.
    let exists = "SELECT FROM pg_namespace WHERE nspname = 'granary'";
    if client.query_typed(exists, &[]).await?.is_empty() {
        client.batch_execute("CREATE SCHEMA granary").await?;
    }
    let table = "CREATE TABLE granary.migrations (version int PRIMARY KEY, applied_at timestamptz DEFAULT now())";
    Ok(client.batch_execute(table).await?)
}

async fn check_rights(client: &Client) -> Result<(), Error> {
    let missing = "SELECT p.name || ' on granary.' || c.relname FROM pg_class c, unnest($1) AS p (name) \
        WHERE c.relnamespace = 'granary'::regnamespace AND c.relname <> 'migrations' AND CASE c.relkind \
            WHEN 'r' THEN NOT has_table_privilege(c.oid, p.name) \
            WHEN 'S' THEN p.name = 'UPDATE' AND NOT has_sequence_privilege(c.oid, 'USAGE, UPDATE') END";
    let rights = ["SELECT", "INSERT", "UPDATE", "DELETE"];
    match client
        .query_typed(missing, &[(&&rights[..], Type::TEXT_ARRAY)])
        .await?
        .first()
    {
        Some(row) => Err(Error::Refused(format!(
            "the role lacks the privilege {}: grant it, or connect as the schema's owner",
            row.get::<_, &str>(0)
        ))),
        None => Ok(()),
    }
}

async fn check_server(client: &Client) -> Result<(), Error> {
    let settings = "SELECT current_setting('server_version_num')::int, current_setting('fsync'), \
        current_setting('full_page_writes'), current_setting('synchronous_commit'), current_setting('autovacuum'), \
        current_setting('synchronous_standby_names'), EXISTS (SELECT FROM pg_stat_replication)";
    let row = client.query_typed_one(settings, &[]).await?;
    if row.get::<_, i32>(0) < OLDEST_SERVER {
        return Err(Error::Refused("PostgreSQL 13 or later is required".to_owned()));
    }
    let setting = |at: usize| row.get::<_, &str>(at);
    for (at, name, danger) in [
        (1, "fsync", "a power failure can corrupt the database"),
        (2, "full_page_writes", "a power failure can corrupt the database"),
        (
            3,
            "synchronous_commit",
            "a crash of the database loses acknowledged calls",
        ),
        (4, "autovacuum", "the database grows with every commit"),
    ] {
        if setting(at) == "off" {
            tracing::warn!("the database has {name} = off: {danger}");
        }
    }
    if row.get::<_, bool>(6) && (setting(5).is_empty() || setting(3) == "local") {
        tracing::warn!(
            "the database replicates asynchronously: a failover loses acknowledged calls; set synchronous_standby_names"
        );
    }
    Ok(())
}
