//! Turns the records of tapes into the entries of a batch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use granary_archive::Entry;
use granary_core::commit::{Commit, NOTHING};
use granary_core::id::{GrainName, HostId, ModuleHash};
use granary_protocol::archive::{Cut, Floors, Rank, Report, Reported};
use granary_protocol::configuration::config::Config;
use granary_protocol::slot::Slot;
use granary_storage::TapeRecord;

/// The records that have been read for one point.
pub(super) struct Gathered {
    order: Order,
    /// The modules whose memory the records hold.
    pub(super) modules: BTreeSet<ModuleHash>,
}

enum Order {
    /// Each grain's entries with their hashes, in the order of the only tape.
    Standalone(BTreeMap<GrainName, Vec<([u8; 16], Entry)>>),
    Cluster(Arc<Config>, Cut<Entry>),
}

impl Gathered {
    pub(super) fn new(config: Option<Arc<Config>>, floors: Floors) -> Gathered {
        let order = match config {
            Some(config) => Order::Cluster(config, Cut::new(floors)),
            None => Order::Standalone(BTreeMap::new()),
        };
        let modules = BTreeSet::new();
        Gathered { order, modules }
    }

    /// `is_answer` says that the record follows a request to restate that was made after the marks.
    pub(super) fn add(
        &mut self,
        host: HostId,
        record: TapeRecord<'_>,
        is_before_mark: bool,
        is_answer: bool,
    ) -> Result<(), String> {
        let summary = Commit::summary(record.commit).map_err(|error| format!("invalid commit on a tape: {error}"))?;
        if !summary.deletes {
            self.modules.insert(summary.module);
        }
        let entry = (record.hash != NOTHING).then(|| Entry {
            time_ms: record.time_ms,
            rank: None,
            commit: record.commit.into(),
        });
        match &mut self.order {
            Order::Standalone(grains) => {
                let Some(entry) = entry.filter(|_| is_before_mark) else {
                    return Ok(());
                };
                let entries = grains.entry(summary.grain).or_default();
                // The grain may have committed again while its image was being read.
                let at = match record.is_restated {
                    true => (entries.iter().rposition(|(hash, _)| *hash == record.hash)).map_or(0, |at| at + 1),
                    false => entries.len(),
                };
                entries.insert(at, (record.hash, entry));
            }
            Order::Cluster(_, cut) => {
                let state = entry.map(|body| Reported {
                    rank: Rank {
                        ballot: summary.ballot,
                        seq: summary.seq,
                    },
                    hash: record.hash,
                    prev: summary.copies.is_none().then_some(summary.prev_hash),
                    deletes: summary.deletes,
                    body,
                });
                let report = Report {
                    is_before_mark,
                    is_answer: is_answer && record.is_restated,
                    state,
                };
                cut.report(host, summary.grain, report);
            }
        }
        Ok(())
    }

    /// The grains that all hosts have to restate.
    pub(super) fn doubts(&self) -> Vec<GrainName> {
        match &self.order {
            Order::Standalone(_) => Vec::new(),
            Order::Cluster(config, cut) => cut.doubts(|grain| config.slot(Slot::of(grain.id()))),
        }
    }

    /// The entries in order. Each grain of `imaged`, which is sorted, must not depend on earlier points.
    pub(super) fn finish(self, imaged: &[GrainName]) -> Result<(Vec<Entry>, Floors), String> {
        let (config, cut) = match self.order {
            Order::Standalone(grains) => {
                let entries = grains.into_values().flatten().map(|(_, entry)| entry);
                return Ok((entries.collect(), Floors::default()));
            }
            Order::Cluster(config, cut) => (config, cut),
        };
        let finished = cut.finish(|grain| config.slot(Slot::of(grain.id())));
        let (chosen, floors) = finished.ok_or("the replicas of a grain disagree")?;
        let mut incomplete = chosen.iter().filter(|chosen| !chosen.is_complete);
        if let Some(chosen) = incomplete.find(|chosen| imaged.binary_search(&chosen.grain).is_ok()) {
            return Err(format!("{} changed hosts while its image was read", chosen.grain));
        }
        let entries = chosen.into_iter().flat_map(|chosen| chosen.entries);
        let ranked = entries.map(|(rank, entry)| Entry {
            rank: Some(rank),
            ..entry
        });
        Ok((ranked.collect(), floors))
    }
}
