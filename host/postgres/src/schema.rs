//! Creates the schema `granary`, and checks the server and the role.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;

const TABLES: &str = include_str!("schema/tables.sql");
const FUNCTIONS: &str = include_str!("schema/functions.sql");
/// The tables for rows, which are created on first use, each script with the names that it creates.
const ROW_TABLES: (&str, &str) = (
    include_str!("schema/row_tables.sql"),
    "granary.row_schema, granary.row_tables, granary.row_indexes, granary.rows, granary.row_entries, granary.row_unclaimed",
);
pub(crate) const ROW_BUILT: (&str, &str) = (include_str!("schema/row_built.sql"), "granary.row_built");
const ROW_FUNCTIONS: [&str; 3] = [
    include_str!("schema/rows.sql"),
    include_str!("schema/row_reads.sql"),
    include_str!("schema/row_upkeep.sql"),
];
/// The settings of the functions that access grains. The lock timeout keeps repeated requests from piling up on the
/// server behind one that waits for a standby.
const INDEX_PLANS: &str = "SET plan_cache_mode = force_generic_plan SET enable_seqscan = off \
    SET enable_bitmapscan = off SET enable_hashjoin = off SET enable_mergejoin = off SET jit = off \
    SET lock_timeout = '3s'";
const OLDEST_SERVER: i32 = 130_000;

/// Whether the tables for rows exist.
pub(crate) async fn has_rows(client: &Client) -> Result<bool, Error> {
    has_table(client, "row_schema").await
}

/// Not by `to_regclass`, whose cache may not yet show a table that was created while this host waited for a lock.
pub(crate) async fn has_table(client: &Client, name: &str) -> Result<bool, Error> {
    let exists = "SELECT FROM pg_tables WHERE schemaname = 'granary' AND tablename = $1";
    Ok(!client.query_typed(exists, &[(&name, Type::TEXT)]).await?.is_empty())
}

/// Creates the tables for rows, or fails if they exist. As one request it is one transaction, which no frozen host can
/// hold open.
pub(crate) async fn create_rows(client: &Client) -> Result<(), Error> {
    // The server would log the whole script with each refusal.
    let may = "SELECT has_schema_privilege('granary', 'CREATE') AND has_table_privilege('granary.grains', 'TRIGGER')";
    if !client.query_typed_one(may, &[]).await?.get::<_, bool>(0) {
        let why = "the role may not create the tables for rows: start one host as the owner of the schema granary";
        return Err(Error::Refused(why.to_owned()));
    }
    let start = include_str!("schema/row_start.sql").to_owned();
    let script = [granted(ROW_TABLES), granted(ROW_BUILT), row_functions(), start];
    client.batch_execute(&script.concat()).await?;
    tracing::info!("created the database's tables for rows");
    Ok(())
}

/// Creates tables with the privileges of `granary.grains`.
pub(crate) fn granted((script, names): (&str, &str)) -> String {
    script.to_owned() + &include_str!("schema/row_grants.sql").replace("{tables}", names)
}

pub(crate) fn functions() -> String {
    FUNCTIONS.replace("{index_plans}", INDEX_PLANS)
}

pub(crate) fn row_functions() -> String {
    ROW_FUNCTIONS.concat().replace("{index_plans}", INDEX_PLANS)
}

pub(crate) async fn create(client: &Client) -> Result<(), Error> {
    // `IF NOT EXISTS` would need the right to create a schema even if an administrator has done so.
    let exists = "SELECT FROM pg_namespace WHERE nspname = 'granary'";
    if client.query_typed(exists, &[]).await?.is_empty() {
        client.batch_execute("CREATE SCHEMA granary").await?;
    }
    let table = "CREATE TABLE granary.migrations (version int PRIMARY KEY, applied_at timestamptz DEFAULT now())";
    Ok(client
        .batch_execute(&format!("{table}; {TABLES}{}", functions()))
        .await?)
}

pub(crate) async fn check_rights(client: &Client) -> Result<(), Error> {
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

pub(crate) async fn check_server(client: &Client) -> Result<(), Error> {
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
