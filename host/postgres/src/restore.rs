//! Fills an unused database from a backup, in one transaction.
//!
//! **Not here:** rows, which the first host loads from the grains' states, as it does for any type without a table.

use std::sync::Arc;

use granary_base::boxed;
use granary_core::commit::Commit;
use granary_core::id::{Ballot, GrainId};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::config::Config;
use crate::error::Error;
use crate::pool::{Class, Pool};
use crate::rows::{self, Heads};
use crate::store::{PUT_MODULE, Postgres};
use crate::{chunk, earlier};

const BATCH_GRAINS: usize = 4096;
const BATCH_BYTES: usize = 8 << 20;

/// A restore in progress. If it is dropped before [`Restore::finish`], the database stays empty.
pub struct Restore {
    client: Client,
    /// Drives the connection.
    _database: Postgres,
    heads: Heads,
    kinds: Vec<String>,
    keys: Vec<Vec<u8>>,
    bytes: usize,
}

impl Restore {
    /// Fails if a host or a restore has ever used the database. Hosts that start meanwhile wait.
    #[boxed]
    pub async fn begin(config: &Config) -> Result<Restore, Error> {
        let used = || {
            let why = "it already holds a cluster: restore into a new database, or stop its hosts and drop the schema granary";
            Error::Refused(why.to_owned())
        };
        // Opening would upgrade the schema, and a refused restore must not lock the database's own hosts out.
        let probe = |client: Arc<Client>| async move { earlier::holds_cluster(&client).await };
        if Pool::start(config)?.run(Class::Other, probe).await? {
            return Err(used());
        }
        let database = Postgres::open(config).await?;
        let client = database.pool.clone().dedicated().await?;
        let begin = "BEGIN; SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0; \
            LOCK granary.metadata";
        client.batch_execute(begin).await?;
        if !client
            .query_typed("SELECT FROM granary.metadata", &[])
            .await?
            .is_empty()
        {
            return Err(used());
        }
        Ok(Restore {
            client,
            _database: database,
            heads: Heads::default(),
            kinds: Vec::new(),
            keys: Vec::new(),
            bytes: 0,
        })
    }

    /// Stores a module.
    #[boxed]
    pub async fn put_module(&self, bytes: &[u8]) -> Result<(), Error> {
        let hash = blake3::hash(bytes).as_bytes().to_vec();
        self.client
            .query_typed(PUT_MODULE, &[(&hash, Type::BYTEA), (&bytes, Type::BYTEA)])
            .await?;
        Ok(())
    }

    /// Stores the first version of a table.
    #[boxed]
    pub async fn put_table(&self, table: GrainId, bytes: &[u8]) -> Result<(), Error> {
        let (statement, id) = ("INSERT INTO granary.metadata VALUES ($1, 1, $2)", &table.0[..]);
        self.client
            .query_typed(statement, &[(&id, Type::BYTEA), (&bytes, Type::BYTEA)])
            .await?;
        Ok(())
    }

    /// Stores a grain from a commit that copies its whole state.
    #[boxed]
    pub async fn put_grain(&mut self, mut image: Commit) -> Result<(), Error> {
        // The old ballot could be above those of this database's sequence.
        image.ballot = Ballot::LEAST;
        let encoded = chunk::encoded(&image);
        let summary = Commit::summary(&encoded).map_err(|error| Error::Corrupt(error.to_string()))?;
        let (hash, state) = (image.head([0; 16]).hash, rows::state_after(&summary));
        (self.heads).push(image.grain.id(), hash, &summary, state, chunk::encode([&encoded[..]]));
        self.kinds.push(image.grain.kind.to_string());
        self.keys.push(image.grain.key.as_str().into());
        self.bytes += encoded.len();
        if self.keys.len() >= BATCH_GRAINS || self.bytes >= BATCH_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    /// Makes everything durable and visible.
    #[boxed]
    pub async fn finish(mut self) -> Result<(), Error> {
        self.flush().await?;
        Ok(self
            .client
            .batch_execute("ANALYZE granary.grains, granary.chunks; COMMIT")
            .await?)
    }

    async fn flush(&mut self) -> Result<(), Error> {
        let statement = "WITH i AS (SELECT * FROM unnest($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11) \
                AS i (id, hash, seq, revision, state, due_ms, has_dead_letters, head, chunk, kind, key) \
            ), images AS (INSERT INTO granary.chunks (id, seq, bytes) SELECT id, seq, chunk FROM i) \
            INSERT INTO granary.grains \
                (ballot, id, kind, key, hash, seq, revision, state, due_ms, has_dead_letters, head, image_seq, image_bytes) \
            SELECT 0, id, kind, key, hash, seq, revision, state, due_ms, has_dead_letters, head, seq, length(chunk) FROM i";
        let heads = std::mem::take(&mut self.heads);
        let (kinds, keys) = (std::mem::take(&mut self.kinds), std::mem::take(&mut self.keys));
        self.bytes = 0;
        let names = [(&kinds as _, Type::TEXT_ARRAY), (&keys as _, Type::BYTEA_ARRAY)];
        heads.query(&self.client, statement, &names).await?;
        Ok(())
    }
}

impl std::fmt::Debug for Restore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Restore").finish_non_exhaustive()
    }
}
