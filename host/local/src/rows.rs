//! The indexes over all grains' rows. Each commit updates them at once, so only a grain of an earlier revision can be missing.
//!
//! **Not here:** the rules of lookups and claims (`granary_grain::rows`).

mod entries;
pub(crate) mod finder;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;

use granary_core::api::CallFailure;
use granary_core::id::{GrainName, GrainType};
use granary_core::identity::User;
use granary_core::system::Row;
use granary_grain::deployed::Deployed;
use granary_grain::rows::bodies::{Count, Lookup, Page};
use granary_grain::rows::footprint::Footprint;

use self::table::Table;

#[derive(Default)]
pub(crate) struct Tables(BTreeMap<GrainType, Table>);

impl Tables {
    /// A revision has become current.
    pub(crate) fn deploy(&mut self, current: &Deployed) {
        self.0
            .entry(current.kind.clone())
            .or_default()
            .define(&current.contract);
    }

    /// After each commit: whether the grain has a memory, and its row with the values that it wants.
    pub(crate) fn commit(&mut self, grain: &GrainName, exists: bool, row: Option<Arc<Row>>) {
        let table = self.0.entry(grain.kind.clone()).or_default();
        table.commit(&grain.key, exists, row.as_deref());
    }

    pub(crate) fn find(
        &mut self,
        current: &Deployed,
        index: &str,
        lookup: &Lookup,
        user: Option<&User>,
    ) -> Result<Page, CallFailure> {
        let table = self.0.entry(current.kind.clone()).or_default();
        let page = table.find(current, index, lookup, user);
        table.lacks_hosts = false;
        page
    }

    pub(crate) fn count(
        &mut self,
        current: &Deployed,
        index: &str,
        lookup: &Lookup,
        user: Option<&User>,
    ) -> Result<(Count, Footprint), CallFailure> {
        let table = self.0.entry(current.kind.clone()).or_default();
        let count = table.count(current, index, lookup, user);
        table.lacks_hosts = false;
        count
    }

    pub(crate) fn fail_next_lookup(&mut self, kind: &GrainType) {
        self.0.entry(kind.clone()).or_default().lacks_hosts = true;
    }

    fn of(&self, kind: &GrainType) -> &Table {
        self.0.get(kind).expect("every deployed type has a table")
    }
}
