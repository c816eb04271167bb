//! A synced table and its row in the state table, which always change in one transaction.
//!
//! Each transaction first locks the state row. It applies a batch only if the row is as it was before the batch was
//! requested, so of several syncs of one table, none can write a row that is older than the stored one.
//!
//! A scan is a mark and sweep. It has a number, every write marks its row with that, and the scan's last transaction
//! deletes the rows with another mark.

use std::fmt;
use std::time::{Duration, Instant};

use granary_api::rows::Changes;
use serde::Deserialize;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::Revision;
use super::batch::Batch;
use super::database::{Database, identifier};
use super::layout::{self, Column, NAME_LIMIT, OWN_COLUMNS, Properties};
use crate::output::note;
use crate::{Failure, escape};

/// In the schema of the synced table.
const STATE_TABLE: &str = "granary_sync";
const STATE_COLUMNS: &str = "table_name text PRIMARY KEY, type text NOT NULL, revision bigint, cursor text, \
                             scanning boolean NOT NULL DEFAULT false, lag_ms bigint, current_at timestamptz, \
                             updated_at timestamptz, columns jsonb NOT NULL DEFAULT '[]', \
                             scan bigint NOT NULL DEFAULT 0, version bigint NOT NULL DEFAULT 0, generation text, \
                             deploys bigint[] NOT NULL DEFAULT '{}'";
/// Serializes the creation of tables, before there is a state row to lock. The number is "granarys" in ASCII.
const LOCK_CREATION: &str = "SELECT pg_advisory_xact_lock(7454127459960781171)";
/// The generation changes when values are lost. `TRUNCATE` gives a table a new file, as does creating it again, and a
/// dropped column stays in the catalog even if another one takes its name.
const RELATION: &str = "SELECT c.relfilenode || '/' || (SELECT count(*) FROM pg_attribute \
                        WHERE attrelid = c.oid AND attisdropped), ARRAY(SELECT attname::text FROM pg_attribute \
                        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) \
                        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                        WHERE n.nspname::text = $1 AND c.relname = $2::name";

/// The views, indexes, policies and other objects that use some columns. A view does so through its rule.
const DEPENDENTS: &str = "SELECT a.attname::text, string_agg(DISTINCT coalesce(\
                          pg_describe_object('pg_class'::regclass, r.ev_class, 0), \
                          pg_describe_object(d.classid, d.objid, d.objsubid)), ', ') FROM pg_depend d \
                          JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid) \
                          LEFT JOIN pg_rewrite r ON d.classid = 'pg_rewrite'::regclass AND r.oid = d.objid \
                          WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = $1::regclass \
                          AND a.attname::text = ANY ($2) GROUP BY 1 ORDER BY 1";

/// The value of `--table`.
#[derive(Clone)]
pub(super) struct TableName {
    schema: Option<String>,
    name: String,
}

pub(super) struct Table<'a> {
    database: &'a Database,
    properties: &'a Properties,
    schema: String,
    name: &'a str,
    state: State,
}

/// The part of the state row that a batch depends on.
#[derive(Default, Deserialize, PartialEq)]
struct State {
    #[serde(rename = "type")]
    kind: String,
    cursor: Option<String>,
    scanning: bool,
    columns: Vec<Column>,
    scan: i64,
    /// Counts the writes, because a cursor can repeat: each scan starts without one.
    version: i64,
    generation: Option<String>,
    /// The times of the type's first and last deploy. They tell its cluster from others, and a restore keeps them.
    deploys: Vec<u64>,
}

/// What the catalog says about a table.
struct Relation {
    generation: String,
    columns: Vec<String>,
}

impl TableName {
    pub(super) fn parse(text: &str) -> Result<TableName, String> {
        let (schema, name) = text
            .split_once('.')
            .map_or((None, text), |(schema, name)| (Some(schema), name));
        let is_valid = |part: &str| (1..=NAME_LIMIT).contains(&part.len()) && !part.contains("://");
        if !is_valid(name) || !schema.is_none_or(is_valid) || name == STATE_TABLE {
            return Err(format!(
                "invalid --table: expected NAME or SCHEMA.NAME, each of 1 to {NAME_LIMIT} bytes, other than {STATE_TABLE}"
            ));
        }
        Ok(TableName {
            schema: schema.map(str::to_owned),
            name: name.to_owned(),
        })
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let schema = self.schema.as_ref().map(|schema| format!("{schema}."));
        f.write_str(&escape::line(&(schema.unwrap_or_default() + &self.name)))
    }
}

impl<'a> Table<'a> {
    /// Creates the table or adapts its columns, and reads where to continue.
    pub(super) fn prepare(
        database: &'a Database,
        name: &'a TableName,
        kind: &str,
        revision: &'a Revision,
    ) -> Result<Table<'a>, Failure> {
        let mut remarks = Vec::new();
        let table = database.transaction(|| {
            let mut table = Table::new(database, name, revision)?;
            let mut relation = table.open(name, kind)?;
            let mut is_changed = table.check_source(name, &revision.deploys)?;
            is_changed |= table.notice_losses(&relation, &mut remarks);
            is_changed |= table.add_columns(&mut relation.columns, &mut remarks)?;
            is_changed |= table.rename_columns(&mut relation.columns, &mut remarks)?;
            if is_changed {
                table.save_layout()?;
            }
            Ok(table)
        })?;
        for remark in remarks {
            note!("granary: {name}: {}", escape::line(&remark));
        }
        Ok(table)
    }

    /// The cursor that [`prepare`](Self::prepare) would find, and how long ago it was stored. It changes no column.
    pub(super) fn last_batch(
        database: &'a Database,
        name: &'a TableName,
        kind: &str,
        revision: &'a Revision,
    ) -> Result<Option<(String, Duration)>, Failure> {
        database.transaction(|| {
            let mut table = Table::new(database, name, revision)?;
            let relation = table.open(name, kind)?;
            table.check_source(name, &revision.deploys)?;
            table.notice_losses(&relation, &mut Vec::new());
            let query = format!(
                "SELECT abs(extract(epoch FROM clock_timestamp() - updated_at))::float8 FROM {} WHERE table_name = $1",
                table.qualified(STATE_TABLE)
            );
            let rows = database.query(&query, &[(&table.name, Type::TEXT)])?;
            let seconds: Option<f64> = rows.first().and_then(|row| row.get(0));
            let age = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
            Ok(table.state.cursor.zip(age))
        })
    }

    /// A warning for each column that a deploy has retired, and that views or other objects still use.
    pub(super) fn left_behind(&self) -> Result<Vec<String>, Failure> {
        let retired = layout::retired(&self.state.columns, self.properties);
        if retired.is_empty() {
            return Ok(Vec::new());
        }
        let (table, names) = (self.qualified(self.name), Vec::from_iter(retired.keys()));
        let parameters = [(&table as _, Type::TEXT), (&names as _, Type::TEXT_ARRAY)];
        let rows = (self.database).transaction(|| self.database.query(DEPENDENTS, &parameters))?;
        let warning = |row: &Row| {
            let (column, users): (&str, &str) = (row.get(0), row.get(1));
            match retired.get(column).copied().flatten() {
                Some(main) => format!(
                    "the column `{column}` is NULL for values that do not fit its type, but is still used by: {users}. \
                     Recreate those with `{main}`"
                ),
                None => {
                    format!("the row no longer has a value for the column `{column}`, which is still used by: {users}")
                }
            }
        };
        Ok(rows.iter().map(warning).collect())
    }

    pub(super) fn cursor(&self) -> Option<&str> {
        self.state.cursor.as_deref()
    }

    pub(super) fn is_scanning(&self) -> bool {
        self.state.cursor.is_none() || self.state.scanning
    }

    /// The number of the scan that is under way, or else of the last one.
    pub(super) fn scan(&self) -> i64 {
        self.state.scan
    }

    pub(super) fn columns(&self) -> &[Column] {
        &self.state.columns
    }

    /// Whether the column for a property's new type has been filled, and can take over the property's name.
    pub(super) fn is_ready_to_rename(&self) -> bool {
        !self.is_scanning() && layout::next_swap(&self.state.columns, self.properties).is_some()
    }

    /// Writes a batch with its cursor, and returns the number of deleted rows. Returns `None` and writes nothing if
    /// somebody else has changed the state or truncated the table.
    pub(super) fn apply(
        &mut self,
        changes: &Changes,
        batch: &Batch,
        requested: Instant,
    ) -> Result<Option<u64>, Failure> {
        let (database, table) = (self.database, self.qualified(self.name));
        database.transaction(|| {
            let stored = self.lock_state()?;
            let generation = self.relation(self.name)?.map(|relation| relation.generation);
            if stored.as_ref() != Some(&self.state) || generation != self.state.generation {
                return Ok(None);
            }
            let state = &mut self.state;
            state.scan += i64::from(changes.reset);
            let mut deleted = batch.write(database, &table, &state.columns, state.scan)?;
            if (changes.reset || state.scanning) && !changes.scanning {
                let sweep = format!("DELETE FROM {table} WHERE _scan IS DISTINCT FROM $1");
                deleted += database.execute(&sweep, &[(&state.scan, Type::INT8)])?;
            }
            state.version += i64::from(!changes.changes.is_empty());
            (state.cursor, state.scanning) = (Some(changes.cursor.clone()), changes.scanning);
            self.save_position(changes, requested)?;
            Ok(Some(deleted))
        })
    }

    fn new(database: &'a Database, name: &'a TableName, revision: &'a Revision) -> Result<Table<'a>, Failure> {
        Ok(Table {
            database,
            properties: &revision.properties,
            schema: schema(database, name)?,
            name: &name.name,
            state: State::default(),
        })
    }

    /// Loads the state, after creating whichever tables are missing.
    fn open(&mut self, name: &TableName, kind: &str) -> Result<Relation, Failure> {
        let (table, states) = (self.qualified(self.name), self.qualified(STATE_TABLE));
        self.database.run(LOCK_CREATION)?;
        // `IF NOT EXISTS` would need the right to create tables even if there is nothing to create.
        if self.relation(STATE_TABLE)?.is_none() {
            self.database.run(&format!("CREATE TABLE {states} ({STATE_COLUMNS})"))?;
        }
        let mut state = self.lock_state()?;
        if self.relation(self.name)?.is_none() {
            let columns = "key text PRIMARY KEY, _extra jsonb, _scan bigint";
            self.database.run(&format!("CREATE TABLE {table} ({columns})"))?;
            let register = format!(
                "INSERT INTO {states} AS stored (table_name, type) VALUES ($1, $2) ON CONFLICT (table_name) \
                 DO UPDATE SET type = $2, columns = '[]', generation = NULL, version = stored.version + 1"
            );
            (self.database).execute(&register, &[(&self.name, Type::TEXT), (&kind, Type::TEXT)])?;
            state = self.lock_state()?;
        }
        let is_own = |relation: &Relation| {
            OWN_COLUMNS
                .iter()
                .all(|own| relation.columns.iter().any(|it| it == own))
        };
        let advice = "choose another name with --table, or drop it";
        let Some((state, relation)) = state.zip(self.relation(self.name)?.filter(is_own)) else {
            return Err(Failure::Refused(format!(
                "the table {name} exists, but `granary sync` did not create it: {advice}"
            )));
        };
        if state.kind != kind {
            let other = escape::line(&state.kind);
            return Err(Failure::Refused(format!(
                "the table {name} belongs to the type `{other}`: {advice}"
            )));
        }
        self.state = state;
        Ok(relation)
    }

    /// Refuses another cluster, whose feed would replace the table's rows. Returns whether the state has changed.
    fn check_source(&mut self, name: &TableName, deploys: &[u64]) -> Result<bool, Failure> {
        let known = &self.state.deploys;
        if !known.is_empty() && !known.iter().any(|at| deploys.contains(at)) {
            let any_row = format!("SELECT FROM {} LIMIT 1", self.qualified(self.name));
            if !self.database.query(&any_row, &[])?.is_empty() {
                return Err(Failure::Refused(format!(
                    "the table {name} has the rows of another cluster, or of a type that has been deleted since: check --host, or \
                     truncate the table to fill it from this one"
                )));
            }
            self.state.cursor = None;
        }
        let ends = Vec::from_iter(deploys.first().into_iter().chain(deploys.last()).copied());
        Ok(std::mem::replace(&mut self.state.deploys, ends) != self.state.deploys)
    }

    /// Starts a scan if the table was truncated or has lost a column. Returns whether the state has changed.
    fn notice_losses(&mut self, relation: &Relation, remarks: &mut Vec<String>) -> bool {
        let (count, state) = (self.state.columns.len(), &mut self.state);
        state.columns.retain(|column| relation.columns.contains(&column.name));
        let is_intact = state.generation.as_ref() == Some(&relation.generation) && state.columns.len() == count;
        if !is_intact && state.cursor.take().is_some() {
            remarks.push("the table was truncated, dropped or altered, so all rows are read again".to_owned());
        }
        state.generation = Some(relation.generation.clone());
        !is_intact
    }

    /// Returns whether it has added any.
    fn add_columns(&mut self, existing: &mut Vec<String>, remarks: &mut Vec<String>) -> Result<bool, Failure> {
        let added = layout::additions(&self.state.columns, existing, self.properties);
        if added.is_empty() {
            return Ok(false);
        }
        // Before the `ALTER TABLE`, whose lock would keep readers waiting for this query.
        let needs_scan = self.state.cursor.is_some() && self.has_values_for(&added)?;
        let clauses = added
            .iter()
            .map(|it| format!("ADD COLUMN {} {}", identifier(&it.name), it.kind));
        self.alter(&Vec::from_iter(clauses).join(", "))?;
        for column in added {
            let Column { property, name, kind } = &column;
            if self.state.cursor.is_some() || name != property {
                remarks.push(format!(
                    "added the column `{name}` ({kind}) for the property `{property}`"
                ));
            }
            existing.push(name.clone());
            self.state.columns.push(column);
        }
        if needs_scan {
            self.state.cursor = None;
        }
        Ok(true)
    }

    /// Whether stored rows may have values for new columns: in a column of another type, or in `_extra` because they
    /// arrived before their revision was known here.
    fn has_values_for(&self, added: &[Column]) -> Result<bool, Failure> {
        let properties: Vec<&str> = added.iter().map(|column| column.property.as_str()).collect();
        if self
            .columns()
            .iter()
            .any(|column| properties.contains(&column.property.as_str()))
        {
            return Ok(true);
        }
        let query = format!("SELECT FROM {} WHERE _extra ?| $1 LIMIT 1", self.qualified(self.name));
        Ok(!self
            .database
            .query(&query, &[(&properties, Type::TEXT_ARRAY)])?
            .is_empty())
    }

    /// Gives each property's name to the column of its current type. Returns whether it has renamed any.
    fn rename_columns(&mut self, existing: &mut Vec<String>, remarks: &mut Vec<String>) -> Result<bool, Failure> {
        if !self.is_ready_to_rename() {
            return Ok(false);
        }
        while let Some((main, current)) = layout::next_swap(&self.state.columns, self.properties) {
            let (old, new) = (&self.state.columns[main], &self.state.columns[current]);
            let name = old.name.clone();
            let retired = layout::free_name(&name, &format!("_{}", old.kind.suffix()), existing, self.properties);
            for (from, to) in [(&name, &retired), (&new.name, &name)] {
                self.alter(&format!("RENAME COLUMN {} TO {}", identifier(from), identifier(to)))?;
            }
            remarks.push(format!(
                "`{name}` is now {}; the {} column is `{retired}`",
                new.kind, old.kind
            ));
            existing.push(retired.clone());
            self.state.columns[main].name = retired;
            self.state.columns[current].name = name;
            self.state.columns.swap(main, current);
        }
        Ok(true)
    }

    fn save_layout(&mut self) -> Result<(), Failure> {
        self.state.version += 1;
        // Until the scan has ended, the table is not current as of any time.
        let statement = format!(
            "UPDATE {} SET columns = $2::jsonb, cursor = $3, generation = $4, version = $5, deploys = $6, \
             lag_ms = CASE WHEN $3 IS NOT NULL THEN lag_ms END, \
             current_at = CASE WHEN $3 IS NOT NULL THEN current_at END WHERE table_name = $1",
            self.qualified(STATE_TABLE)
        );
        let columns = granary_api::encode(&self.state.columns);
        let deploys = Vec::from_iter(self.state.deploys.iter().map(|at| at.cast_signed()));
        let saved = self.database.execute(
            &statement,
            &[
                (&self.name, Type::TEXT),
                (&columns, Type::TEXT),
                (&self.state.cursor, Type::TEXT),
                (&self.state.generation, Type::TEXT),
                (&self.state.version, Type::INT8),
                (&deploys, Type::INT8_ARRAY),
            ],
        );
        saved.map(drop)
    }

    /// `current_at` is computed from an age, so that the clocks of this machine and the server need not agree.
    fn save_position(&self, changes: &Changes, requested: Instant) -> Result<(), Failure> {
        let statement = format!(
            "UPDATE {} SET cursor = $2, scanning = $3, scan = $4, version = $5, revision = $6, lag_ms = $7, \
             current_at = coalesce(clock_timestamp() - $8 * interval '1 second', current_at), \
             updated_at = clock_timestamp() WHERE table_name = $1",
            self.qualified(STATE_TABLE)
        );
        let lag_ms = changes.lag_ms.and_then(|lag| i64::try_from(lag).ok());
        let age = (changes.current && !changes.scanning).then(|| requested.elapsed().as_secs_f64());
        let saved = self.database.execute(
            &statement,
            &[
                (&self.name, Type::TEXT),
                (&self.state.cursor, Type::TEXT),
                (&self.state.scanning, Type::BOOL),
                (&self.state.scan, Type::INT8),
                (&self.state.version, Type::INT8),
                (&i64::from(changes.revision), Type::INT8),
                (&lag_ms, Type::INT8),
                (&age, Type::FLOAT8),
            ],
        );
        saved.map(drop)
    }

    /// Reads the row as JSON, so that a table of the same name with other columns is an error and not a panic.
    fn lock_state(&self) -> Result<Option<State>, Failure> {
        let states = self.qualified(STATE_TABLE);
        let query = format!("SELECT to_jsonb(stored)::text FROM {states} AS stored WHERE table_name = $1 FOR UPDATE");
        let rows = self.database.query(&query, &[(&self.name, Type::TEXT)])?;
        let state = rows.first().map(|row| serde_json::from_str(row.get(0))).transpose();
        state.map_err(|error| Failure::Refused(format!("cannot read the state in {states}: {error}")))
    }

    fn relation(&self, name: &str) -> Result<Option<Relation>, Failure> {
        let rows = (self.database).query(RELATION, &[(&self.schema, Type::TEXT), (&name, Type::TEXT)])?;
        Ok(rows.first().map(|row| Relation {
            generation: row.get(0),
            columns: row.get(1),
        }))
    }

    fn alter(&self, clauses: &str) -> Result<(), Failure> {
        self.database
            .run(&format!("ALTER TABLE {} {clauses}", self.qualified(self.name)))
    }

    fn qualified(&self, name: &str) -> String {
        format!("{}.{}", identifier(&self.schema), identifier(name))
    }
}

/// The table's schema. Refuses a database that cannot store all text.
fn schema(database: &Database, name: &TableName) -> Result<String, Failure> {
    let query = "SELECT coalesce($1, current_schema()::text) WHERE current_setting('server_encoding') = 'UTF8'";
    let rows = database.query(query, &[(&name.schema, Type::TEXT)])?;
    let refused = |why: &str| Failure::Refused(why.to_owned());
    let row = (rows.first()).ok_or_else(|| refused("the database's encoding must be UTF8, so that any text fits"))?;
    let schema: Option<String> = row.get(0);
    schema.ok_or_else(|| refused("no schema in the role's search_path exists: pass --table SCHEMA.NAME"))
}
