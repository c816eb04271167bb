//! Turns commits and stored states into the arguments of the functions that write rows.

use std::fmt::Write as _;
use std::sync::Arc;

use granary_core::commit::{Commit, Summary};
use granary_core::id::{GrainId, ModuleHash};
use granary_core::system::Row;
use granary_protocol::rows::key::END;
use granary_protocol::rows::layout::{IndexId, Layout, Members, written_by};
use granary_protocol::rows::record::{Content, module_tag};
use granary_protocol::shared::Append;
use tokio_postgres::types::{ToSql, Type};

use super::{Indexes, index_ids};

/// The values of the column `content`.
const ABSENT: i16 = 0;
pub(super) const UNKNOWN: i16 = 1;
pub(super) const ROW: i16 = 2;
const NULL: i16 = 3;

/// Grains' new rows, as arrays for one statement.
#[derive(Default)]
pub(crate) struct Edits {
    ids: Vec<Vec<u8>>,
    versions: Vec<i64>,
    modules: Vec<i64>,
    contents: Vec<i16>,
    shapes: Vec<i64>,
    jsons: Vec<Option<Vec<u8>>>,
    indexes: Vec<String>,
    entries: Vec<String>,
    wanted: Vec<String>,
    unique: Vec<String>,
    /// For each append, the lowest [`Row::table_version`] among its commits.
    pub(crate) table_versions: Vec<Option<i64>>,
}

/// What decides a grain's record.
pub(super) struct Edit {
    pub(super) exists: bool,
    pub(super) module: ModuleHash,
    pub(super) row: Option<Arc<Row>>,
}

impl Edits {
    /// Adds the row that an append leaves, unless it has no effect on it that the database cannot see by itself.
    pub(crate) fn note(&mut self, append: &Append, indexes: &Indexes) {
        let (mut last, mut is_needed, mut kind) = (None::<Edit>, false, None);
        let mut table_version = None;
        for body in append.bodies() {
            let summary = Commit::summary(body).expect("this host has encoded the commit");
            let (module, is_gone) = (summary.module, summary.deletes || summary.vacates);
            let was_gone = last.as_ref().is_some_and(|last| !last.exists);
            let exists = if summary.is_system_only { !was_gone } else { !is_gone };
            let edit = row_edit(body, &summary);
            let row = edit.iter().flatten().filter(|_| summary.copies.is_none());
            table_version = row.filter_map(|row| row.table_version).chain(table_version).min();
            // The grain's state ends as it began, so the trigger does not notice that its memory is another one.
            let is_replaced = exists && (was_gone || summary.copies.is_some());
            is_needed |= edit.is_some() || (is_replaced && indexes.is_installed());
            if edit.is_some() || is_gone || is_replaced {
                let row = edit.flatten();
                last = Some(Edit { exists, module, row });
            }
            kind = Some(summary.grain.kind);
        }
        if let Some((edit, kind)) = last.zip(kind).filter(|_| is_needed) {
            self.push(append.grain, &edit, indexes.layout(&kind).as_deref());
            self.table_versions.push(table_version.map(u64::cast_signed));
        }
    }

    /// Without a layout, the row is entered only into the primary index.
    pub(super) fn push(&mut self, grain: GrainId, edit: &Edit, layout: Option<&Layout>) {
        let row = edit.row.as_deref();
        let content = Content::of(edit.exists, row);
        self.ids.push(grain.0.to_vec());
        self.versions.push(row.map_or(0, |row| row.id.cast_signed()));
        let writer = written_by(edit.module, row.map_or(0, |row| row.writer));
        self.modules.push(module_number(writer));
        self.contents.push(match content {
            Content::Row(..) => ROW,
            Content::Unknown => UNKNOWN,
            Content::None if edit.exists => NULL,
            Content::None => ABSENT,
        });
        self.shapes.push(row.map_or(0, |row| row.shape.into()));
        let json = content.json();
        self.jsons.push(json.map(|json| json.as_bytes().to_vec()));
        let ids = layout.map(index_ids).unwrap_or_default();
        let ids = Vec::from_iter(ids.iter().map(i64::to_string));
        self.indexes.push(format!("{{{}}}", ids.join(",")));
        let (all, unique) = json.map_or_else(|| (literal(&[]), literal(&[])), |json| entries(json, layout));
        self.entries.push(all);
        self.unique.push(unique);
        self.wanted.push(literal(row.map_or(&[], |row| &row.wanted[..])));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Those that appends and loads have in common, in the order of the fields.
    pub(crate) fn arguments(&self) -> [(&(dyn ToSql + Sync), Type); 10] {
        [
            (&self.ids, Type::BYTEA_ARRAY),
            (&self.versions, Type::INT8_ARRAY),
            (&self.modules, Type::INT8_ARRAY),
            (&self.contents, Type::INT2_ARRAY),
            (&self.shapes, Type::INT8_ARRAY),
            (&self.jsons, Type::BYTEA_ARRAY),
            (&self.indexes, Type::TEXT_ARRAY),
            (&self.entries, Type::TEXT_ARRAY),
            (&self.wanted, Type::TEXT_ARRAY),
            (&self.unique, Type::TEXT_ARRAY),
        ]
    }
}

/// The row that a commit writes or removes.
fn row_edit(body: &[u8], summary: &Summary) -> Option<Option<Arc<Row>>> {
    summary.header?;
    let commit = Commit::outline(body).expect("this host has encoded the commit");
    commit.system.row().map(|row| row.cloned())
}

/// The value of the column `module`.
pub(super) fn module_number(module: ModuleHash) -> i64 {
    i64::from_be_bytes(module_tag(module))
}

/// The value of the column `entries` for a row, and those of its elements that need a claim, as text.
pub(super) fn entries(json: &str, layout: Option<&Layout>) -> (String, String) {
    let Some(row) = Members::of(json) else {
        return (literal(&[IndexId::PRIMARY.unique_value(&[END])]), literal(&[]));
    };
    let (mut all, mut unique) = (vec![IndexId::PRIMARY.unique_value(&[])], Vec::new());
    for index in layout.iter().flat_map(|layout| &layout.indexes) {
        let Ok(found) = index.values(&row) else {
            all.push(index.id.unique_value(&[END]));
            continue;
        };
        for values in found {
            let entry = index.id.unique_value(&values.bytes);
            unique.extend((index.is_unique && !values.has_null).then(|| entry.clone()));
            all.push(entry);
        }
    }
    (literal(&all), literal(&unique))
}

/// A `bytea[]` as text.
fn literal(elements: &[Box<[u8]>]) -> String {
    let mut text = String::from("{");
    for (at, element) in elements.iter().enumerate() {
        text.push_str(if at == 0 { r"\\x" } else { r",\\x" });
        element.iter().for_each(|byte| _ = write!(text, "{byte:02x}"));
    }
    text + "}"
}
