//! What hosts hand to the writer for one recovery point.

use std::collections::BTreeMap;

use granary_core::id::{GrainType, ModuleHash, Revision};
use granary_protocol::archive::Rank;
use granary_protocol::replication::body::Body;
use granary_storage::ModuleRecord;
use serde::{Deserialize, Serialize};

/// The changes since the previous recovery point. `granary backup` receives these from a host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Batch {
    /// Every commit that was acknowledged before this time is included.
    pub time_ms: u64,
    /// Whether commits since the previous batch may be missing. A new base starts then.
    pub follows_gap: bool,
    /// Whether this is the first batch of a *base*, a series that has an image of every grain.
    pub starts_base: bool,
    /// Whether this is the last batch of a base.
    pub ends_base: bool,
    /// Ordered by grain, and each grain's from oldest to newest.
    pub entries: Vec<Entry>,
    /// The types at that time.
    pub catalog: Catalog,
    /// The modules of the catalog that the writer does not have.
    pub modules: Vec<Body>,
}

/// One commit or image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// When a host stored the commit. Only a label, because clocks differ.
    pub time_ms: u64,
    /// In a cluster, the rank of the last entry of its chain in the batch. Entries below an earlier one are duplicates.
    pub rank: Option<Rank>,
    /// An encoded `Commit`.
    pub commit: Body,
}

/// Everything that a host stores besides grains and modules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// Ordered by type and revision.
    pub revisions: Vec<RevisionRecord>,
    /// Each type's current revision.
    pub currents: BTreeMap<String, Revision>,
    /// The table of the file `type-config`, in which secrets are encrypted with the hosts' own key.
    pub type_config: Body,
}

/// One revision of a type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionRecord {
    /// The type.
    pub kind: String,
    /// The revision's number.
    pub revision: Revision,
    /// Its module.
    pub module: ModuleHash,
    /// The time of the deploy.
    pub at_ms: u64,
    /// Where a rollback leads.
    pub follows: Revision,
}

impl Batch {
    /// The encoding between a host and `granary backup`.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes the result of [`Batch::encode`].
    pub fn decode(bytes: &[u8]) -> Option<Batch> {
        postcard::from_bytes(bytes).ok()
    }
}

impl From<ModuleRecord> for RevisionRecord {
    fn from(record: ModuleRecord) -> RevisionRecord {
        RevisionRecord {
            kind: record.kind.to_string(),
            revision: record.revision,
            module: record.module,
            at_ms: record.at_ms,
            follows: record.follows,
        }
    }
}

impl RevisionRecord {
    /// The record as storage keeps it, unless the type's name is invalid.
    pub fn to_stored(&self) -> Option<ModuleRecord> {
        Some(ModuleRecord {
            kind: GrainType::new(&self.kind).ok()?,
            revision: self.revision,
            module: self.module,
            at_ms: self.at_ms,
            follows: self.follows,
        })
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("the archive's types have no failing serializers")
}
