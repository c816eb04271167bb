//! Answers lookups and the change feed from the database. Each is one statement, and so sees one moment.

use std::sync::Arc;

use granary_core::id::{GrainKey, GrainType};
use granary_protocol::rows::check::{CheckState, CheckUpdate, first_number};
use granary_protocol::rows::feed::{Changed, Position};
use granary_protocol::rows::layout::{IndexId, Layout};
use granary_protocol::rows::page::{Entry, Found, HostPage, Reason};
use granary_protocol::rows::record::{Content, Stamp};
use granary_storage::{
    Held, IndexState, LACKING_KEYS, RESPONSE_BYTES, RowSource, Scan, Scanned, StorageError, TableStatus,
};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::edits::{ROW, UNKNOWN, module_number};
use super::{ids, index_ids, number, table_of};
use crate::error::Error;
use crate::rows::{self, damaged};
use crate::statement::{Argument, argument};
use crate::store::Postgres;

/// Records that one call of [`RowSource::outdated`] looks at.
const OUTDATED_RECORDS: usize = 2000;
/// A server that has gone back to a snapshot of its disk reuses transaction IDs, and shows no sign of that but a new start.
/// So consumers get a list's number mixed with the time of the start. That leaves the lowest bit, which keeps it from
/// being 0.
const CHANGES: &str = "SELECT o_list # start AS o_list, o_next, o_keys, o_unread_ms, o_is_lost \
    FROM (SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1e6)::bigint << 1 AS start) server, \
    granary.changed_rows_v2($1, $2, CASE WHEN $3 = 0 THEN 0 ELSE $3 # start END, $4, $5)";

impl Postgres {
    /// Runs a statement whose arguments are the type, its first revision, and `more`. Returns no rows for a type that
    /// is not defined.
    fn ask(
        &self,
        kind: &GrainType,
        statement: &'static str,
        more: impl FnOnce(&Layout) -> Vec<Argument>,
    ) -> Result<Vec<Row>, Error> {
        let Some(layout) = self.indexes.layout(kind) else {
            return Ok(Vec::new());
        };
        // If `define` has failed, the reader should learn why.
        self.block_on(self.indexes.announce(&self.pool, kind))?;
        let mut arguments = table_of(kind, &layout);
        arguments.extend(more(&layout));
        self.block_on(self.query(statement, arguments))
    }
}

impl RowSource for Postgres {
    fn define(&self, kind: &GrainType, layout: Option<Arc<Layout>>) -> Result<(), StorageError> {
        self.indexes.define(kind, layout);
        Ok(self.block_on(self.indexes.announce(&self.pool, kind))?)
    }

    fn scan(&self, scan: &Scan) -> Result<Scanned, StorageError> {
        let layout = self.indexes.layout(&scan.kind);
        // The entries of intents are wanted values, which need neither a definition nor a build.
        let is_of_intents = scan.index == IndexId::INTENTS;
        if layout.is_none_or(|layout| layout.index(scan.index).is_none() && !is_of_intents) {
            return Ok(Scanned::default());
        }
        let more = vec![
            number(scan.index.0.cast_signed()),
            argument(scan.range.start.clone(), Type::BYTEA),
            argument(scan.range.end.clone(), Type::BYTEA),
            argument(scan.range.is_descending, Type::BOOL),
            count(scan.limit),
            argument(scan.with_rows, Type::BOOL),
            count(RESPONSE_BYTES),
            count(LACKING_KEYS),
        ];
        let statement = "SELECT * FROM granary.scan_rows($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)";
        let mut scanned = Scanned::default();
        if let Some((last, entries)) = self.ask(&scan.kind, statement, |_| more)?.split_last() {
            scanned.page = HostPage {
                found: entries.iter().map(found).collect::<Result<_, _>>()?,
                has_more: last.get("o_has_more"),
            };
            scanned.index = index_state(last)?;
        }
        if !scanned.index.is_built && !is_of_intents {
            self.indexes.hurry(&scan.kind);
        }
        Ok(scanned)
    }

    fn read(
        &self,
        kind: &GrainType,
        keys: &[GrainKey],
        with_rows: bool,
    ) -> Result<Option<Vec<Option<Held>>>, StorageError> {
        // No grain has the empty key. Its row tells an empty request from a table that is not loaded.
        let asked = keys.iter().map(|key| key.as_str().as_bytes().to_vec());
        let more = vec![
            argument(Vec::from_iter([Vec::new()].into_iter().chain(asked)), Type::BYTEA_ARRAY),
            argument(with_rows, Type::BOOL),
            count(RESPONSE_BYTES),
        ];
        let found = self.ask(kind, "SELECT * FROM granary.read_rows($1, $2, $3, $4, $5)", |_| more)?;
        let all = |(_, rest): (&Row, &[Row])| rest.iter().map(|row| held(row, with_rows)).collect::<Result<_, _>>();
        Ok(found.split_first().map(all).transpose()?)
    }

    fn changes(
        &self,
        kind: &GrainType,
        after: Option<Position>,
        limit: usize,
    ) -> Result<Option<Changed>, StorageError> {
        let place = after.filter(|it| it.list != 0).unwrap_or_default().after;
        let more = vec![
            argument(after.map(|it| it.list.cast_signed()), Type::INT8),
            ids(vec![place.0.cast_signed(), place.1.cast_signed()]),
            count(limit),
        ];
        let found = self.ask(kind, CHANGES, |_| more)?;
        Ok(found.first().map(changed).transpose()?)
    }

    fn status(&self, kind: &GrainType) -> Result<Option<TableStatus>, StorageError> {
        let more = |layout: &Layout| {
            let indexes = ids([vec![0], index_ids(layout)].concat());
            vec![number(module_number(layout.module)), indexes, count(LACKING_KEYS)]
        };
        let found = self.ask(kind, "SELECT * FROM granary.count_rows($1, $2, $3, $4, $5)", more)?;
        let mut status = None::<TableStatus>;
        for row in &found {
            let state = IndexState {
                lacking: rows::number(row, "o_lacking_count"),
                ..index_state(row)?
            };
            let status = status.get_or_insert_default();
            (status.rows, status.outdated) = (rows::number(row, "o_rows"), rows::number(row, "o_outdated"));
            let index = IndexId(rows::number(row, "o_index"));
            status.indexes.insert(index, (state, rows::number(row, "o_unbuilt")));
        }
        Ok(status)
    }

    fn outdated(
        &self,
        kind: &GrainType,
        after: Option<&GrainKey>,
    ) -> Result<(Vec<GrainKey>, Option<GrainKey>), StorageError> {
        let after = argument(after.map_or("", GrainKey::as_str).as_bytes().to_vec(), Type::BYTEA);
        let more = |layout: &Layout| vec![number(module_number(layout.module)), after, count(OUTDATED_RECORDS)];
        let found = self.ask(kind, "SELECT * FROM granary.outdated_rows($1, $2, $3, $4, $5)", more)?;
        let Some(row) = found.first() else {
            return Ok(Default::default());
        };
        let keys = row.get::<_, Vec<&[u8]>>("o_keys").into_iter().map(rows::key);
        let last = row.get::<_, Option<&[u8]>>("o_last").map(rows::key);
        Ok((keys.collect::<Result<_, _>>()?, last.transpose()?))
    }

    fn update_check(&self, kind: &GrainType, index: IndexId, update: CheckUpdate) -> Result<(), StorageError> {
        let (statement, more) = match update {
            CheckUpdate::Begin { number, fence } => (
                "SELECT granary.begin_check_v2($1, $2, $3, $4, $5)",
                vec![index.0, number, fence],
            ),
            CheckUpdate::Void(version) => {
                let void = self
                    .indexes
                    .void_checks(&self.pool, kind, index, first_number(version + 1));
                return Ok(self.block_on(void)?);
            }
            // All hosts read the same state, so only a result can be news.
            CheckUpdate::Learn(state) => (
                "SELECT granary.pass_check_v2($1, $2, $3, $4)",
                vec![index.0, state.passed],
            ),
        };
        self.ask(kind, statement, |_| {
            more.iter().map(|it| number(it.cast_signed())).collect()
        })?;
        Ok(())
    }
}

/// At least 1, and small enough for a loop in PL/pgSQL.
fn count(limit: usize) -> Argument {
    number(limit.clamp(1, 1 << 30) as i64)
}

fn stamp(version: i64) -> Stamp {
    Stamp {
        id: version.to_le_bytes(),
        ballot: [0; 8],
    }
}

/// The columns `o_json` and `o_shape`.
fn json(row: &Row) -> Result<Option<(Arc<str>, u32)>, Error> {
    let Some(bytes) = row.get::<_, Option<&[u8]>>("o_json") else {
        return Ok(None);
    };
    let json = std::str::from_utf8(bytes).map_err(|_| damaged("json"))?;
    Ok(Some((json.into(), rows::number(row, "o_shape") as u32)))
}

fn found(row: &Row) -> Result<Found, Error> {
    Ok(Found {
        entry: Entry {
            bytes: row.get("o_entry"),
            key_at: row.get::<_, i32>("o_key_at") as usize,
        },
        stamp: stamp(row.get("o_version")),
        reason: match row.get("o_is_wanted") {
            true => Reason::Wanted,
            false => Reason::Row(json(row)?),
        },
    })
}

fn index_state(row: &Row) -> Result<IndexState, Error> {
    let lacking: Vec<&[u8]> = row.get("o_lacking");
    let keys = lacking.iter().take(LACKING_KEYS).map(|key| rows::key(key));
    let check = row.get::<_, Option<Vec<i64>>>("o_check").unwrap_or_default();
    let [begun, passed, first] = <[i64; 3]>::try_from(check).unwrap_or_default().map(i64::cast_unsigned);
    Ok(IndexState {
        is_defined: true,
        is_built: row.get("o_is_built"),
        lacking: lacking.len() as u64,
        lacking_keys: keys.collect::<Result<_, _>>()?,
        check: CheckState {
            begun,
            passed,
            first,
            is_marked: row.get("o_is_marked"),
        },
    })
}

fn held(row: &Row, with_rows: bool) -> Result<Option<Held>, Error> {
    let Some(content) = row.get::<_, Option<i16>>("o_content") else {
        return Ok(None);
    };
    let is_wanting: bool = row.get("o_is_wanting");
    let whole = match json(row)? {
        Some((json, shape)) => Content::Row(json, shape),
        None if content == UNKNOWN => Content::Unknown,
        None => Content::None,
    };
    Ok(Some(Held {
        stamp: stamp(row.get("o_version")),
        is_empty: !is_wanting && content != UNKNOWN && content != ROW,
        content: with_rows.then_some(whole),
    }))
}

fn changed(row: &Row) -> Result<Changed, Error> {
    let [change, tie] = row.get::<_, Vec<i64>>("o_next")[..] else {
        return Err(damaged("change"));
    };
    let keys = row.get::<_, Option<Vec<&[u8]>>>("o_keys").unwrap_or_default();
    Ok(Changed {
        keys: keys.into_iter().map(rows::key).collect::<Result<_, _>>()?,
        next: Position {
            list: rows::number(row, "o_list"),
            after: (change.cast_unsigned(), tie.cast_unsigned()),
        },
        unread_ms: row.get::<_, Option<i64>>("o_unread_ms").map(i64::cast_unsigned),
        is_lost: row.get("o_is_lost"),
    })
}
