//! The indexes over all grains' rows.

use std::sync::Arc;
use std::time::Duration;

use granary_core::api::CallFailure;
use granary_core::id::{GrainName, GrainType};
use granary_core::identity::User;
use granary_core::rows::layout::Index;
use granary_core::system::{Row, UniqueValue};
use granary_grain::deployed::Deployed;
use granary_grain::rows::finder::{Finding, Rival, RowFinder};

use crate::world::Shared;

#[derive(Default)]
pub(crate) struct Tables {}

impl Tables {
    /// A revision has become current.
    pub(crate) fn deploy(&mut self, _current: &Deployed) {}

    /// After each commit: whether the grain has a memory, and its row with the values that it wants.
    pub(crate) fn commit(&mut self, _grain: &GrainName, _exists: bool, _row: Option<Arc<Row>>) {}

    pub(crate) fn find(
        &self,
        _current: &Deployed,
        _lookup: &[u8],
        _user: Option<&User>,
    ) -> Result<Vec<u8>, CallFailure> {
        unimplemented!()
    }
}

/// `self.0.lock().tables`, `self.0.lock().current(kind)` and `self.0.system(grain, SystemWork::ReadRow(..)).await`.
pub(crate) struct Finder(pub(crate) Shared);

impl RowFinder for Finder {
    fn find(self: Arc<Self>, _kind: GrainType, _lookup: Vec<u8>, _timeout: Duration) -> Finding<Vec<u8>> {
        unimplemented!()
    }

    fn rival(self: Arc<Self>, _claimant: GrainName, _value: UniqueValue, _timeout: Duration) -> Finding<Option<Rival>> {
        unimplemented!()
    }

    fn has_check_begun(self: Arc<Self>, _kind: GrainType, _index: Index, _timeout: Duration) -> Finding<bool> {
        unimplemented!()
    }
}
