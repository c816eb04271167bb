//! Reads of grains that need no ownership: states, heads and listings.

use std::collections::HashMap;
use std::sync::Arc;

use granary_core::id::{GrainKey, GrainName, GrainType};
use granary_protocol::replication::messages::CommitHash;
use granary_storage::{Before, Listing, StorageError, Stored, StoredGrains, StoredHead};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use crate::chunk::Folded;
use crate::error::Error;
use crate::load::load;
use crate::pool::Class;
use crate::rows::{self, position};
use crate::statement::argument;
use crate::store::Postgres;

impl Postgres {
    /// Waits for a request. Must not be called from an asynchronous task.
    pub(crate) fn block_on<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        self.pool.runtime.block_on(request)
    }

    fn folded(&self, grain: &GrainName) -> Result<Option<Folded>, Error> {
        let ids = [grain.id().0];
        let work = move |client: Arc<Client>| async move { load(&client, &ids, false).await };
        let found = self.block_on(self.pool.run(Class::Other, work))?;
        found.into_iter().next().map_or(Ok(None), |loaded| loaded.folded)
    }
}

impl StoredGrains for Postgres {
    fn load(&self, grain: &GrainName) -> Result<Option<Stored>, StorageError> {
        Ok(self.folded(grain)?.map(|folded| folded.stored))
    }

    fn load_before(&self, grain: &GrainName) -> Result<Option<Before>, StorageError> {
        Ok(self.folded(grain)?.and_then(|folded| folded.before))
    }

    fn heads(&self, grains: &[GrainName]) -> Result<Vec<Option<StoredHead>>, StorageError> {
        let ids: Vec<Vec<u8>> = grains.iter().map(|grain| grain.id().0.to_vec()).collect();
        let statement = "SELECT id, seq, hash, revision, state, head FROM granary.grains WHERE id = ANY ($1)";
        let found = self.block_on(self.query(statement, vec![argument(ids.clone(), Type::BYTEA_ARRAY)]))?;
        let by_id: HashMap<&[u8], &Row> = found.iter().map(|row| (row.get("id"), row)).collect();
        let head = |id: &Vec<u8>| by_id.get(&id[..]).map_or(Ok(None), |row| rows::head(row));
        Ok(ids.iter().map(head).collect::<Result<_, _>>()?)
    }

    fn list(
        &self,
        kind: &GrainType,
        prefix: &str,
        after: Option<&GrainKey>,
        limit: usize,
    ) -> Result<Listing, StorageError> {
        // The next key after another has a zero byte appended, and no byte of UTF-8 is 0xff.
        let next = after.map(|after| [after.as_str().as_bytes(), &[0]].concat());
        let from = next.unwrap_or_default().max(prefix.into());
        let arguments = vec![
            argument(kind.to_string(), Type::TEXT),
            argument(from, Type::BYTEA),
            argument([prefix.as_bytes(), &[0xff]].concat(), Type::BYTEA),
            argument(i64::try_from(limit).unwrap_or(i64::MAX).saturating_add(1), Type::INT8),
        ];
        // Materialized, so that the few busy vacancies are not searched among all of the type's keys.
        let statement = "WITH busy AS MATERIALIZED (SELECT kind, key FROM granary.grains WHERE state = 2 AND due_ms = 0) \
            SELECT *, false FROM granary.list($1, $2, $3, $4) \
            UNION ALL SELECT key, true FROM busy WHERE kind = $1 AND key >= $2 AND key < $3 ORDER BY 1";
        let mut listing = Listing::default();
        for row in self.block_on(self.query(statement, arguments))? {
            match row.get(1) {
                true => listing.busy_vacancies.push(rows::key(row.get(0))?),
                false if listing.keys.len() < limit => listing.keys.push(rows::key(row.get(0))?),
                false => listing.more = true,
            }
        }
        Ok(listing)
    }

    fn vacancies(&self, limit: usize) -> Result<Vec<(GrainName, CommitHash)>, StorageError> {
        let statement = "SELECT kind, key, hash FROM granary.grains WHERE state = 2 LIMIT $1";
        let found = self.block_on(self.query(statement, vec![argument(limit as i64, Type::INT8)]))?;
        let vacancy = |row| Ok((rows::name(row)?, rows::bytes16(row, "hash")?));
        Ok(found.iter().map(vacancy).collect::<Result<_, Error>>()?)
    }

    fn with_dead_letters(&self, from: Option<&GrainName>, limit: usize) -> Result<Vec<GrainName>, StorageError> {
        let statement = "SELECT kind, key FROM granary.grains WHERE has_dead_letters AND (kind, key) >= ($1, $2) \
            ORDER BY kind, key LIMIT $3";
        let (kind, key) = position(from);
        let arguments = vec![
            argument(kind, Type::TEXT),
            argument(key, Type::BYTEA),
            argument(limit as i64, Type::INT8),
        ];
        let found = self.block_on(self.query(statement, arguments))?;
        Ok(found.iter().map(rows::name).collect::<Result<_, _>>()?)
    }
}
