//! The history of deploys. It is derived from the revisions: those of one deploy have the same time, and no others do.
//! So it has no format of its own, and is part of every backup.

use std::collections::{BTreeMap, BTreeSet};

use granary_base::boxed;
use granary_core::api::CallFailure;
use granary_core::id::Revision;
use granary_storage::ModuleRecord;

use super::{Modules, Table, tombstone};

/// The revisions that one deploy has made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deploy {
    /// In milliseconds since 1970. Identifies the deploy.
    pub at_ms: u64,
    /// Ordered by type. `follows` is 0 where a rollback has no revision to return to.
    pub revisions: Vec<(ModuleRecord, Fate)>,
}

/// What has become of a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Current,
    /// A later deploy has followed it, so rollbacks would lead back to it.
    Replaced,
    RolledBack,
}

impl Modules {
    /// The deploys whose revisions are kept, newest first.
    #[boxed]
    pub async fn deploys(&self) -> Result<Vec<Deploy>, CallFailure> {
        let (records, currents) = self.agreed_revisions(true).await?;
        Ok(deploys(&Table::of(&records, &currents)))
    }
}

fn deploys(table: &Table) -> Vec<Deploy> {
    let mut by_time: BTreeMap<u64, Vec<_>> = BTreeMap::new();
    for kind in table.kinds() {
        let (mut records, current) = table.row(&kind);
        let deletion = records.iter().rposition(|record| record.module == *tombstone::HASH);
        records.drain(..deletion.map_or(0, |at| at + 1));
        let kept: BTreeSet<Revision> = records.iter().map(|record| record.revision).collect();
        // A revision follows a lower one, so the current one's ancestors come in this order.
        let mut ancestor = current;
        for mut record in records.into_iter().rev() {
            let fate = match record.revision {
                revision if revision == current => Fate::Current,
                // The chain may have a gap where revisions were forgotten.
                revision if revision <= ancestor => Fate::Replaced,
                _ => Fate::RolledBack,
            };
            if fate != Fate::RolledBack {
                ancestor = record.follows;
            }
            if !kept.contains(&record.follows) {
                record.follows = Revision(0);
            }
            by_time.entry(record.at_ms).or_default().push((record, fate));
        }
    }
    let all = by_time.into_iter().rev();
    all.map(|(at_ms, revisions)| Deploy { at_ms, revisions }).collect()
}

#[cfg(test)]
mod tests {
    use granary_core::id::{GrainType, ModuleHash};

    use super::*;

    #[test]
    fn revisions_are_grouped_by_deploy_with_their_fate() {
        let kind = |name| GrainType::new(name).unwrap();
        let record = |name, revision, at_ms, follows| ModuleRecord {
            kind: kind(name),
            revision: Revision(revision),
            module: ModuleHash([1; 32]),
            at_ms,
            follows: Revision(follows),
        };
        let deletion = ModuleRecord {
            module: *tombstone::HASH,
            ..record("c", 2, 25, 1)
        };
        let records = [
            record("a", 1, 10, 0),
            record("a", 2, 20, 1),
            record("a", 3, 30, 1),
            record("b", 1, 10, 0),
            record("b", 2, 20, 1),
            record("c", 1, 10, 0),
            deletion,
            record("c", 3, 30, 2),
        ];
        let currents = [("a", 3), ("b", 1), ("c", 3)].map(|(name, revision)| (kind(name), Revision(revision)));
        let shown = |deploy: &Deploy| {
            let revisions = deploy.revisions.iter();
            let revisions =
                revisions.map(|(it, fate)| format!(" {}{}<{} {fate:?}", it.kind, it.revision.0, it.follows.0));
            format!("{}{}", deploy.at_ms, revisions.collect::<String>())
        };
        assert_eq!(
            Vec::from_iter(deploys(&Table::of(&records, &currents)).iter().map(shown)),
            [
                "30 a3<1 Current c3<0 Current",
                "20 a2<1 RolledBack b2<1 RolledBack",
                "10 a1<0 Replaced b1<0 Current"
            ]
        );
    }
}
