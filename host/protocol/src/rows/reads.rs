//! The requests for one host's rows, and their responses.

use granary_core::id::{GrainKey, GrainType};
use serde::{Deserialize, Serialize};

use super::check::CheckState;
use super::layout::IndexId;
use super::page::{HostPage, Range};
use super::record::{Content, Stamp};

/// How many of the grains that an index lacks are named.
pub const LACKING_KEYS: usize = 10;

/// A request for entries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Scan {
    /// The type.
    pub kind: GrainType,
    /// May be the primary index.
    pub index: IndexId,
    /// The entries that are wanted.
    pub range: Range,
    /// The most entries, including candidates.
    pub limit: usize,
    /// Whether the entries come with their rows.
    pub with_rows: bool,
}

/// The response to a [`Scan`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Scanned {
    /// What has been built so far.
    pub page: HostPage,
    /// The default for an index that is not defined.
    pub index: IndexState,
}

/// How complete one host's index is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct IndexState {
    /// Whether the host's layout has the index. From then on, its turns claim the values of a unique one.
    pub is_defined: bool,
    /// Whether every stored row has been put into the index, or noted as lacking its fields.
    pub is_built: bool,
    /// The number of grains that lack them. A scan may stop counting at [`LACKING_KEYS`].
    pub lacking: u64,
    /// Some of those grains.
    pub lacking_keys: Vec<GrainKey>,
    /// The default unless the index is unique.
    pub check: CheckState,
}

/// A grain's record, for a vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The version of the record.
    pub stamp: Stamp,
    /// Whether the grain has no entry in any index, not even as a candidate.
    pub is_empty: bool,
    /// `None` if rows were not asked for.
    pub content: Option<Content>,
}
