//! The background task that loads new tables, builds and drops indexes, and keeps this host's layouts in use.
//!
//! Every step is a short transaction that any host may take or repeat. The rules are in `schema/row_upkeep.sql`.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};
use std::time::Duration;

use granary_core::id::{GrainId, GrainType, ModuleHash};
use granary_protocol::rows::layout::Layout;
use granary_storage::{DELETION_KEPT_MS, DELETIONS_KEPT};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use super::edits::{Edit, Edits, entries};
use super::{Indexes, UNPOISONED, ids, index_ids, number, request, table_of};
use crate::error::Error;
use crate::load::{load, off_thread};
use crate::pool::{Class, Pool};
use crate::rows;
use crate::statement::argument;

/// Well within the time after which `granary.is_unused` lets other hosts drop an index.
const ROUND: Duration = Duration::from_secs(5);
/// Between two looks at a type that another host works on.
const WAIT: Duration = Duration::from_millis(250);
/// After a round without work, so that readers of an unbuilt index cannot keep the task spinning.
const PAUSE: Duration = Duration::from_millis(20);
/// By then a host has been told of every type that exists.
const OLD_AFTER: Duration = Duration::from_secs(3600);
/// Appends to these grains wait for the transaction.
const BATCH_ROWS: i64 = 256;
const BATCH_BYTES: u64 = 8 << 20;

struct Upkeep {
    indexes: Arc<Indexes>,
    /// Tells this host from others.
    worker: i64,
    started: Instant,
    /// When each type is looked at next. `None` stands for the dropped tables.
    due: BTreeMap<Option<GrainType>, Instant>,
    /// The last failure that was logged.
    failure: String,
}

/// A table, and this host's layout for it.
struct Table {
    id: i64,
    kind: GrainType,
    layout: Arc<Layout>,
}

impl Indexes {
    /// Runs until the pool is gone.
    pub(crate) async fn keep_up(self: Arc<Self>, pool: Weak<Pool>) {
        let mut upkeep = Upkeep {
            indexes: self.clone(),
            worker: RandomState::new().hash_one(0).cast_signed(),
            started: Instant::now(),
            due: BTreeMap::new(),
            failure: String::new(),
        };
        while let Some(pool) = pool.upgrade() {
            let next = upkeep.round(&pool).await;
            drop(pool);
            if next > Instant::now() {
                sleep(PAUSE).await;
                let _ = timeout_at(next, self.wake.notified()).await;
            }
        }
    }
}

impl Upkeep {
    /// Takes one step for everything that is due, and returns when the next is.
    async fn round(&mut self, pool: &Arc<Pool>) -> Instant {
        let now = Instant::now();
        let urgent = std::mem::take(&mut *self.indexes.urgent());
        self.due.extend(urgent.into_iter().map(|kind| (Some(kind), now)));
        let kinds = Vec::from_iter(self.indexes.definitions.read().expect(UNPOISONED).keys().cloned());
        for kind in kinds.into_iter().map(Some).chain([None]) {
            if self.due.get(&kind).is_some_and(|due| *due > now) {
                continue;
            }
            let outcome = match &kind {
                Some(kind) => self.tend(pool, kind).await,
                None => self.sweep(pool).await,
            };
            let pause = outcome.unwrap_or_else(|error| {
                self.report(&error);
                Duration::from_secs(1)
            });
            self.due.insert(kind, Instant::now() + pause);
        }
        self.due.values().copied().min().unwrap_or(now + ROUND)
    }

    fn report(&mut self, error: &Error) {
        if !error.is_transient() && self.failure != error.to_string() {
            self.failure = error.to_string();
            tracing::warn!(%error, "cannot maintain indexes in the database");
        }
    }

    /// Returns how long the type can be left alone.
    async fn tend(&self, pool: &Arc<Pool>, kind: &GrainType) -> Result<Duration, Error> {
        self.indexes.announce(pool, kind).await?;
        let definition = self.indexes.definition(kind).filter(|it| it.is_announced);
        let Some((is_settled, Some(layout))) = definition.map(|it| (it.is_settled(), it.layout)) else {
            return Ok(ROUND);
        };
        let mut arguments = table_of(kind, &layout);
        arguments.extend([
            ids(index_ids(&layout)),
            argument(is_settled, Type::BOOL),
            number(self.worker),
            number(DELETION_KEPT_MS.cast_signed()),
            number(DELETIONS_KEPT.cast_signed()),
        ]);
        let statement = "SELECT * FROM granary.next_chore_v2(granary.use_rows_v2($1, $2, $3, $4), $3, $5, $6, $7)";
        let found = request(pool, statement, arguments).await?;
        let Some(chore) = found.first() else { return Ok(ROUND) };
        let table = || Table {
            id: chore.get("o_tab"),
            kind: kind.clone(),
            layout,
        };
        match chore.get("o_chore") {
            "load" => {
                let (table, after) = (table(), chore.get("o_loaded_to"));
                pool.run(Class::Other, move |client| table.load(client, after)).await?;
                Ok(Duration::ZERO)
            }
            "index" => {
                let table = table();
                let written = pool.run(Class::Other, move |client| table.index(client)).await?;
                Ok(if written > 0 { Duration::ZERO } else { PAUSE })
            }
            "again" => Ok(Duration::ZERO),
            "wait" => Ok(WAIT),
            _ => Ok(ROUND),
        }
    }

    /// Removes the tables of types that no longer have a row.
    async fn sweep(&self, pool: &Arc<Pool>) -> Result<Duration, Error> {
        if !self.indexes.is_installed() {
            return Ok(ROUND);
        }
        let (mut without, mut known) = (Vec::new(), Vec::new());
        for (kind, definition) in &*self.indexes.definitions.read().expect(UNPOISONED) {
            known.push(kind.to_string());
            if definition.layout.is_none() && definition.is_settled() {
                without.push(kind.to_string());
            }
        }
        let arguments = vec![
            argument(without, Type::TEXT_ARRAY),
            argument(known, Type::TEXT_ARRAY),
            argument(self.started.elapsed() >= OLD_AFTER, Type::BOOL),
        ];
        let found = request(pool, "SELECT granary.sweep_rows_v2($1, $2, $3)", arguments).await?;
        let has_more = found.first().is_some_and(|row| row.get(0));
        Ok(if has_more { PAUSE } else { ROUND })
    }
}

impl Table {
    /// Gives the next grains after a key their records.
    async fn load(self, client: Arc<Client>, after: Vec<u8>) -> Result<(), Error> {
        let arguments: [(&(dyn ToSql + Sync), Type); 4] = [
            (&self.id, Type::INT8),
            (&self.kind.as_str(), Type::TEXT),
            (&after, Type::BYTEA),
            (&BATCH_ROWS, Type::INT8),
        ];
        let statement = "SELECT * FROM granary.unloaded_grains($1, $2, $3, $4)";
        let grains = client.query_typed(statement, &arguments).await?;
        let (edits, taken) = self.read(&client, &grains).await?;
        let is_all = taken == grains.len() && taken < BATCH_ROWS as usize;
        let last: Option<&[u8]> = grains[..taken].last().filter(|_| !is_all).map(|row| row.get("key"));
        let (id, layout) = (self.id, self.layout);
        let encode = move || {
            let mut all = Edits::default();
            edits.iter().for_each(|(id, edit)| all.push(*id, edit, Some(&layout)));
            all
        };
        let edits = off_thread(encode).await?;
        let mut arguments: Vec<(&(dyn ToSql + Sync), Type)> =
            vec![(&id, Type::INT8), (&after, Type::BYTEA), (&last, Type::BYTEA)];
        arguments.extend(edits.arguments());
        let statement = "SELECT granary.load_rows_v2($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13)";
        client.query_typed(statement, &arguments).await?;
        Ok(())
    }

    /// The rows of as many of these grains as fit into a batch, and how many that are.
    async fn read(&self, client: &Client, grains: &[Row]) -> Result<(BTreeMap<GrainId, Edit>, usize), Error> {
        let (mut edits, mut with_effects, mut bytes, mut taken) = (BTreeMap::new(), Vec::new(), 0, 0);
        for grain in grains {
            if bytes >= BATCH_BYTES {
                break;
            }
            taken += 1;
            if grain.get("has_record") || rows::number(grain, "revision") < self.layout.since.0.into() {
                continue;
            }
            // A damaged grain must not keep the others out of the index. It is listed as lacking a row.
            let (id, head) = (rows::bytes16(grain, "id")?, rows::head(grain).ok().flatten());
            let edit = Edit {
                exists: head.as_ref().is_none_or(|head| !head.vacant),
                module: head.as_ref().map_or(ModuleHash([0; 32]), |head| head.head.module),
                row: None,
            };
            edits.insert(GrainId(id), edit);
            // A row is among a grain's effects, which give it an agenda.
            if head.is_some_and(|head| head.agenda.is_some()) {
                with_effects.push(id);
                bytes += rows::size(grain);
            }
        }
        if !with_effects.is_empty() {
            for grain in load(client, &with_effects, false).await? {
                let failed = |error: &Error| tracing::error!(%error, "cannot read a grain's row");
                if let Ok(Some(folded)) = grain.folded.inspect_err(failed)
                    && let Some(edit) = edits.get_mut(&GrainId(grain.id))
                {
                    edit.row = folded.stored.system.row().cloned();
                }
            }
        }
        Ok((edits, taken))
    }

    /// Brings some rows into this host's indexes, and out of dropped ones. Returns how many.
    async fn index(self, client: Arc<Client>) -> Result<i64, Error> {
        let (id, indexes) = (self.id, index_ids(&self.layout));
        let arguments: [(&(dyn ToSql + Sync), Type); 3] = [
            (&id, Type::INT8),
            (&indexes, Type::INT8_ARRAY),
            (&BATCH_ROWS, Type::INT8),
        ];
        let statement = "SELECT * FROM granary.stale_rows($1, $2, $3)";
        let stale = client.query_typed(statement, &arguments).await?;
        let keys: Vec<Vec<u8>> = stale.iter().map(|row| row.get("o_key")).collect();
        let versions: Vec<i64> = stale.iter().map(|row| row.get("o_version")).collect();
        let unique = self.layout.indexes.iter().filter(|index| index.is_unique);
        let unique = Vec::from_iter(unique.map(|index| index.id.0.cast_signed()));
        let encode = move || {
            let of = |row: &Row| entries(&String::from_utf8_lossy(row.get("o_json")), Some(&self.layout)).0;
            Vec::from_iter(stale.iter().map(of))
        };
        let entries = off_thread(encode).await?;
        let arguments: [(&(dyn ToSql + Sync), Type); 6] = [
            (&id, Type::INT8),
            (&indexes, Type::INT8_ARRAY),
            (&keys, Type::BYTEA_ARRAY),
            (&versions, Type::INT8_ARRAY),
            (&entries, Type::TEXT_ARRAY),
            (&unique, Type::INT8_ARRAY),
        ];
        let statement = "SELECT granary.index_rows_v2($1, $2, $3, $4, $5, $6)";
        Ok(client.query_typed_one(statement, &arguments).await?.get(0))
    }
}
