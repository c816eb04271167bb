//! The indexes of a type, and the entries that a row has in each.

use crate::id::{ModuleHash, Revision};
use crate::system::UniqueValue;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::generations;
use super::key::{Kind, NULL};
pub use super::members::Members;

/// Elements of an indexed list. Each is an entry that every change of the row rewrites.
pub const LIST_LIMIT: usize = 256;
/// Bytes of an entry's encoded values. With a grain's key it still fits into a B-tree of PostgreSQL.
pub const VALUES_LIMIT: usize = 1024;

/// What storage needs to know about a type that has a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The type's first revision after its last deletion. Grains of earlier ones count as deleted.
    pub since: Revision,
    /// The current revision's module, [as the writer of rows](written_by). Rows of another writer are outdated.
    pub module: ModuleHash,
    /// Without the primary index, and with no ID twice.
    pub indexes: Vec<Index>,
}

/// A hash of everything that decides an index's entries, so that an index survives deploys and renames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct IndexId(pub u64);

impl IndexId {
    /// The index without fields, which has every row under its grain's key.
    pub const PRIMARY: IndexId = IndexId(0);
    /// No type's index. A grain wants its empty value for as long as it has an intent that changes its row.
    pub const INTENTS: IndexId = IndexId(u64::MAX);

    /// Names these encoded values of this index among those of all indexes.
    pub fn unique_value(self, values: &[u8]) -> UniqueValue {
        [&self.0.to_be_bytes(), values].concat().into()
    }

    /// The reverse of [`IndexId::unique_value`].
    pub fn of(value: &[u8]) -> Option<(IndexId, &[u8])> {
        let (id, values) = value.split_first_chunk()?;
        Some((IndexId(u64::from_be_bytes(*id)), values))
    }
}

/// An ordered list of a type's rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// See [`Index::new`].
    pub id: IndexId,
    /// At most one is a list.
    pub fields: Vec<Field>,
    /// Whether turns have to claim new values.
    pub is_unique: bool,
}

/// An indexed property of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    /// Its name in the stored row.
    pub name: String,
    /// The kind of its value, or of its elements.
    pub kind: Kind,
    /// Whether the row has an entry for each element.
    pub is_list: bool,
}

/// The encoded values of one entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Values {
    /// The encodings, one after the other.
    pub bytes: Vec<u8>,
    /// Such an entry is exempt from uniqueness.
    pub has_null: bool,
}

/// Why a row cannot be in an index.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// The row has no such property.
    #[error("it has no property `{0}`")]
    Lacks(String),
    /// A value is of another kind.
    #[error("`{0}` is not {1}")]
    Kind(String, Kind),
    /// A list is none, or exceeds [`LIST_LIMIT`].
    #[error("`{0}` is not a list of at most {LIST_LIMIT} elements")]
    List(String),
    /// The values exceed [`VALUES_LIMIT`].
    #[error("with `{0}`, an index's values have more than {VALUES_LIMIT} bytes")]
    Long(String),
}

/// A module's hash that begins with a row's [writer](crate::system::Row::writer), if it has one. Replicas keep only that beginning.
pub fn written_by(mut module: ModuleHash, writer: u64) -> ModuleHash {
    if writer != 0 {
        module.0[..8].copy_from_slice(&writer.to_be_bytes());
    }
    module
}

impl Field {
    /// The name that users know.
    pub fn property(&self) -> &str {
        generations::split(&self.name).0
    }
}

impl Layout {
    /// Whether this is the current revision's module, whoever the writer is.
    pub fn is_of(&self, module: ModuleHash) -> bool {
        self.module.0[8..] == module.0[8..]
    }

    /// Finds an index, which may be the primary one.
    pub fn index(&self, id: IndexId) -> Option<&Index> {
        static PRIMARY: Index = Index::PRIMARY;
        self.indexes.iter().chain([&PRIMARY]).find(|index| index.id == id)
    }
}

impl Index {
    /// See [`IndexId::PRIMARY`].
    pub const PRIMARY: Index = Index {
        id: IndexId::PRIMARY,
        fields: Vec::new(),
        is_unique: false,
    };

    /// IDs are stored, so their derivation must never change.
    pub fn new(fields: Vec<Field>, is_unique: bool) -> Index {
        let mut hasher = blake3::Hasher::new_derive_key("granary 2026 ID of an index");
        hasher.update(&[u8::from(is_unique)]);
        for field in &fields {
            hasher.update(&(field.name.len() as u64).to_le_bytes());
            hasher.update(field.name.as_bytes());
            hasher.update(&[field.kind as u8, u8::from(field.is_list)]);
        }
        let hash = hasher.finalize();
        let id = IndexId(u64::from_be_bytes(std::array::from_fn(|at| hash.as_bytes()[at])).max(1));
        Index { id, fields, is_unique }
    }

    /// The values of a row's entries, sorted and each once.
    pub fn values(&self, row: &Members<'_>) -> Result<Vec<Values>, Unfit> {
        let mut all = vec![Values {
            bytes: Vec::with_capacity(48),
            has_null: false,
        }];
        for field in &self.fields {
            let json = row
                .get(&field.name)
                .ok_or_else(|| Unfit::Lacks(field.property().to_owned()))?;
            if !field.is_list {
                all.iter_mut().try_for_each(|values| values.push(field, json.get()))?;
                continue;
            }
            let list = serde_json::from_str::<Option<Vec<&RawValue>>>(json.get()).ok();
            let list = list
                .map(|list| list.unwrap_or(vec![json]))
                .filter(|it| it.len() <= LIST_LIMIT);
            let (list, start) = (list.ok_or_else(|| Unfit::List(field.property().to_owned()))?, all.pop());
            for (element, mut values) in list.iter().zip(start.iter().cycle().cloned()) {
                values.push(field, element.get())?;
                all.push(values);
            }
        }
        all.sort_unstable();
        all.dedup();
        Ok(all)
    }

    /// The values of a row that no other grain may have, in ascending order. A row that does not fit has none.
    pub fn unique_values(&self, row: &Members<'_>) -> impl Iterator<Item = UniqueValue> + use<> {
        let (id, all) = (self.id, self.is_unique.then(|| self.values(row).ok()).flatten());
        let present = all.into_iter().flatten().filter(|values| !values.has_null);
        present.map(move |values| id.unique_value(&values.bytes))
    }

    /// The unique values that need a claim when the row `new` replaces `old`.
    pub fn new_values(
        &self,
        old: Option<&Members<'_>>,
        new: &Members<'_>,
    ) -> impl Iterator<Item = UniqueValue> + use<> {
        let had = Vec::from_iter(old.into_iter().flat_map(|old| self.unique_values(old)));
        self.unique_values(new)
            .filter(move |value| had.binary_search(value).is_err())
    }
}

impl Values {
    /// Appends the value of a field, or one element of it.
    pub fn push(&mut self, field: &Field, json: &str) -> Result<(), Unfit> {
        let start = self.bytes.len();
        let encoded = field.kind.encode(json, &mut self.bytes);
        encoded.ok_or_else(|| Unfit::Kind(field.property().to_owned(), field.kind))?;
        self.has_null |= self.bytes[start] == NULL;
        // The limit is on what users count, without the bytes that mark each of up to eight values.
        (self.bytes.len() <= VALUES_LIMIT + 64)
            .then_some(())
            .ok_or_else(|| Unfit::Long(field.property().to_owned()))
    }
}
