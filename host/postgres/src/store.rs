//! The database as a cluster's shared store: members, tables, modules and due grains.

use std::sync::Arc;

use granary_base::boxed;
use granary_core::id::{GrainId, GrainType, HostId, ModuleHash, Revision};
use granary_protocol::configuration::config::Member;
use granary_protocol::shared::{Request, Response};
use granary_storage::{
    DueGrain, Enrolled, Heartbeat, Roster, RowSource, SharedStore, Snapshot, StoreFuture, StoreIdentity,
};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use crate::compaction::Compactor;
use crate::config::Config;
use crate::error::Error;
use crate::grains::Session;
use crate::indexes::Indexes;
use crate::pool::{Class, Pool, Stats};
use crate::snapshot::Transaction;
use crate::statement::{Argument, argument, query};
use crate::{migration, rows};

/// A PostgreSQL database with Granary's schema.
pub struct Postgres {
    pub(crate) pool: Arc<Pool>,
    pub(crate) indexes: Arc<Indexes>,
    compactor: Arc<Compactor>,
}

impl Postgres {
    /// Connects, checks the server, and creates or migrates the schema.
    #[boxed]
    pub async fn open(config: &Config) -> Result<Postgres, Error> {
        let (pool, compactor) = (Pool::start(config)?, Arc::new(Compactor::default()));
        let indexes = Arc::new(Indexes::default());
        let probed = indexes.clone();
        let prepare = |client: Arc<Client>| async move {
            migration::prepare(&client).await?;
            probed.probe(&client).await
        };
        pool.run(Class::Other, prepare).await?;
        let compacting = compactor.clone().run(Arc::downgrade(&pool));
        pool.runtime
            .spawn(granary_base::threads::task("compaction", compacting));
        let upkeep = indexes.clone().keep_up(Arc::downgrade(&pool));
        pool.runtime.spawn(granary_base::threads::task("indexes", upkeep));
        Ok(Postgres {
            pool,
            indexes,
            compactor,
        })
    }

    /// Counters for metrics.
    pub fn stats(&self) -> &Stats {
        &self.pool.stats
    }

    pub(crate) fn query(
        &self,
        statement: &'static str,
        arguments: Vec<Argument>,
    ) -> impl Future<Output = Result<Vec<Row>, Error>> + Send + use<> {
        self.pool
            .run(Class::Other, move |client| query(client, statement, arguments))
    }

    /// Runs a statement and converts its rows.
    fn request<T>(
        &self,
        statement: &'static str,
        arguments: Vec<Argument>,
        convert: impl FnOnce(&[Row]) -> Result<T, Error> + Send + 'static,
    ) -> StoreFuture<T> {
        let found = self.query(statement, arguments);
        Box::pin(async move { Ok(convert(&found.await?)?) })
    }
}

impl SharedStore for Postgres {
    fn location(&self) -> String {
        self.pool.config.to_string()
    }

    fn server(&self) -> Option<String> {
        self.pool.config.address.clone()
    }

    fn identity(&self) -> StoreFuture<StoreIdentity> {
        let statement = "SELECT oid || '-' || 'granary.grains'::regclass::oid, \
            extract(epoch FROM pg_postmaster_start_time())::text FROM pg_database WHERE datname = current_database()";
        self.request(statement, Vec::new(), |found| {
            let column = |at: usize| found.first().map(|row| row.get(at)).unwrap_or_default();
            Ok(StoreIdentity {
                origin: column(0),
                started: column(1),
            })
        })
    }

    fn is_behind(&self, grain: GrainId) -> bool {
        self.compactor.is_behind(grain)
    }

    fn execute(&self, host: HostId, incarnation: u32, request: Arc<Request>) -> StoreFuture<Response> {
        let (pool, compactor, indexes) = (self.pool.clone(), self.compactor.clone(), self.indexes.clone());
        let response = self.pool.run(Class::Ownership, move |client| async move {
            let session = Session {
                client: &client,
                host,
                incarnation,
                compactor: &compactor,
                indexes: &indexes,
                stats: &pool.stats,
                server_ms: pool.clock.now_ms(),
            };
            session.execute(&request).await
        });
        Box::pin(async move { Ok(response.await?) })
    }

    fn heartbeat(&self, heartbeat: Heartbeat) -> StoreFuture<Roster> {
        let Enrolled {
            member,
            incarnation,
            address,
        } = heartbeat.host;
        let (me, statement) = (
            member.host,
            "SELECT *, (extract(epoch FROM clock_timestamp()) * 1000)::bigint AS o_now_ms \
             FROM granary.heartbeat_v2($1, $2, $3, $4, $5, $6, $7, $8, $9)",
        );
        let arguments = vec![
            argument(me.0.to_vec(), Type::BYTEA),
            argument(i64::from(incarnation), Type::INT8),
            argument(address.to_string(), Type::TEXT),
            argument(i64::from(member.weight), Type::INT8),
            argument(member.zone, Type::TEXT),
            argument(heartbeat.is_member, Type::BOOL),
            argument(heartbeat.is_first, Type::BOOL),
            argument(heartbeat.expires.map(|time| time.as_millis() as i64), Type::INT8),
            argument(heartbeat.version as i64, Type::INT8),
        ];
        let found = (self.pool).run(Class::Heartbeat, move |client| query(client, statement, arguments));
        let pool = self.pool.clone();
        Box::pin(async move {
            let found = found.await?;
            found.first().inspect(|row| pool.clock.set(row.get("o_now_ms")));
            Ok(roster(&found, me)?)
        })
    }

    fn table(&self, table: GrainId) -> StoreFuture<(u64, Option<Vec<u8>>)> {
        let statement = "SELECT version, bytes FROM granary.metadata WHERE id = $1";
        self.request(statement, vec![argument(table.0.to_vec(), Type::BYTEA)], |found| {
            let table = |row| (rows::number(row, "version"), Some(row.get("bytes")));
            Ok(found.first().map_or((0, None), table))
        })
    }

    fn replace_table(&self, table: GrainId, version: u64, bytes: Vec<u8>) -> StoreFuture<bool> {
        let statement = "INSERT INTO granary.metadata AS t VALUES ($1, $2 + 1, $3) \
            ON CONFLICT (id) DO UPDATE SET version = $2 + 1, bytes = $3 WHERE t.version = $2 RETURNING version";
        let arguments = vec![
            argument(table.0.to_vec(), Type::BYTEA),
            argument(version as i64, Type::INT8),
            argument(bytes, Type::BYTEA),
        ];
        self.request(statement, arguments, |found| Ok(!found.is_empty()))
    }

    fn put_module(&self, bytes: Vec<u8>) -> StoreFuture<()> {
        let hash = argument(blake3::hash(&bytes).as_bytes().to_vec(), Type::BYTEA);
        self.request(PUT_MODULE, vec![hash, argument(bytes, Type::BYTEA)], |_| Ok(()))
    }

    fn module(&self, module: ModuleHash) -> StoreFuture<Option<Vec<u8>>> {
        let statement = "SELECT bytes FROM granary.wasm_modules WHERE hash = $1";
        self.request(statement, vec![argument(module.0.to_vec(), Type::BYTEA)], |found| {
            Ok(found.first().map(|row| row.get(0)))
        })
    }

    fn retain_modules(&self, table: GrainId, version: u64, named: Vec<ModuleHash>) -> StoreFuture<()> {
        let statement = "DELETE FROM granary.wasm_modules WHERE hash <> ALL ($3) AND stored_at < now() - interval '1 hour' \
            AND EXISTS (SELECT FROM granary.metadata WHERE id = $1 AND version = $2)";
        let named = Vec::from_iter(named.iter().map(|module| module.0.to_vec()));
        let arguments = vec![
            argument(table.0.to_vec(), Type::BYTEA),
            argument(version as i64, Type::INT8),
            argument(named, Type::BYTEA_ARRAY),
        ];
        self.request(statement, arguments, |_| Ok(()))
    }

    fn revisions_in_use(&self, kind: GrainType) -> StoreFuture<Vec<Revision>> {
        let statement = "SELECT DISTINCT revision FROM granary.grains WHERE kind = $1 AND state > 0";
        self.request(statement, vec![argument(kind.to_string(), Type::TEXT)], |found| {
            Ok(found
                .iter()
                .map(|row| Revision(rows::number(row, "revision") as u32))
                .collect())
        })
    }

    fn due(&self, by_ms: u64, owners: Vec<HostId>, after: Option<(u64, GrainId)>) -> StoreFuture<Vec<DueGrain>> {
        let (after_ms, after_id) = after.map_or((-1, Vec::new()), |(due_ms, id)| (due_ms as i64, id.0.to_vec()));
        let arguments = vec![
            argument(by_ms as i64, Type::INT8),
            argument(
                Vec::from_iter(owners.iter().map(|host| host.0.to_vec())),
                Type::BYTEA_ARRAY,
            ),
            argument(after_ms, Type::INT8),
            argument(after_id, Type::BYTEA),
        ];
        let due = |row: &Row| {
            let (due_ms, mut agenda) = (
                rows::number(row, "due_ms"),
                rows::head(row)?.and_then(|head| head.agenda).unwrap_or_default(),
            );
            if !agenda.is_sending {
                // Earlier than the head says, if its host's clock was ahead.
                agenda.next_due_ms = Some(due_ms);
            }
            Ok(DueGrain {
                name: rows::name(row)?,
                position: (due_ms, GrainId(rows::bytes16(row, "id")?)),
                hash: rows::bytes16(row, "hash")?,
                agenda,
            })
        };
        let statement = "SELECT * FROM granary.due($1, $2, $3, $4)";
        self.request(statement, arguments, move |found| found.iter().map(due).collect())
    }

    fn rows(&self) -> &dyn RowSource {
        self
    }

    fn snapshot(&self) -> StoreFuture<Arc<dyn Snapshot>> {
        let pool = self.pool.clone();
        Box::pin(async move {
            let transaction = Transaction::begin(pool.dedicated().await?).await?;
            Ok(Arc::new(transaction) as Arc<dyn Snapshot>)
        })
    }
}

/// Deploying a module again repairs a damaged one.
pub(crate) const PUT_MODULE: &str = "INSERT INTO granary.wasm_modules VALUES ($1, $2) \
    ON CONFLICT (hash) DO UPDATE SET bytes = $2, stored_at = now()";

fn roster(found: &[Row], me: HostId) -> Result<Roster, Error> {
    let mut roster = Roster::default();
    for row in found {
        (roster.version, roster.tables) = (rows::number(row, "o_version"), rows::number(row, "o_tables"));
        let Some(Ok(address)) = row.get::<_, Option<&str>>("o_address").map(str::parse) else {
            continue;
        };
        let member = Member {
            host: HostId(rows::bytes16(row, "o_host")?),
            weight: rows::number(row, "o_weight") as u32,
            zone: row.get("o_zone"),
        };
        if member.host == me {
            roster.epoch = Some(rows::number(row, "o_epoch"));
        }
        roster.hosts.push(Enrolled {
            member,
            incarnation: rows::number(row, "o_incarnation") as u32,
            address,
        });
    }
    Ok(roster)
}

impl std::fmt::Debug for Postgres {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Postgres").field(&self.pool.config).finish()
    }
}
