//! Keeps a host from committing rows that a [check](crate::rows::check) of a unique index has not waited for.
//!
//! A check drains and fences only the members of its time. So a host that was no member could bring an old row to a later
//! replica, or to its own. But it first has to learn a configuration, which shows that it may have been absent. Its new
//! rows then wait until it has read the table of revisions, and those of an earlier version are given up.

use std::collections::BTreeSet;

use granary_core::commit::Commit;
use granary_core::id::{GrainId, GrainType};
use granary_core::time::Time;

use super::{Output, Protocols};
use crate::cluster::{RowFences, fences};
use crate::configuration::config::{Config, ConfigNumber};
use crate::replication::messages::{Message, Payload, ReplicaRequest};
use crate::replication::proposer::{self, Proposer};
use crate::rows::rules::Rule;

#[derive(Debug)]
pub(super) struct Absence {
    /// The last configuration that has shown one.
    shown_by: ConfigNumber,
    /// The version of the table of revisions after that, once it is read.
    table_version: Option<u64>,
    /// The activations that send no commits until then.
    waiting: BTreeSet<GrainId>,
}

impl Absence {
    pub(super) const NONE: Absence = Absence {
        shown_by: ConfigNumber(0),
        table_version: Some(0),
        waiting: BTreeSet::new(),
    };

    /// A proposer repeats what is held back, like a lost message.
    pub(super) fn holds_back(&self, message: &Message) -> bool {
        matches!(message, Message::Ask { ask: ReplicaRequest::Accept { grain, .. }, .. } if self.waiting.contains(grain))
    }

    pub(super) fn forget(&mut self, grain: GrainId) {
        self.waiting.remove(&grain);
    }
}

impl Protocols {
    /// Must be called before the proposers hear of the configuration.
    pub(super) fn note_absence(&mut self, next: &Config, out: &mut Vec<Output>) {
        let Some(last) = self.config.as_ref().filter(|_| Rule::Absence.holds()) else {
            return;
        };
        if last.n.0 + 1 >= next.n.0 && last.member(self.me).is_some() && next.member(self.me).is_some() {
            return;
        }
        self.absence = Absence {
            shown_by: next.n,
            table_version: None,
            waiting: self.with_row_in_flight(self.proposers.grains(), |_, _| true),
        };
        out.push(Output::Absent(next.n));
        out.extend((!self.absence.waiting.is_empty()).then_some(Output::NeedTableVersion));
    }

    /// A turn may have made its row before the configuration, and propose it after.
    pub(super) fn new_row(&mut self, now: Time, grain: GrainId, version: u64, out: &mut Vec<Output>) {
        match self.absence.table_version {
            Some(least) if version >= least => {}
            Some(_) => self.give_up(now, [grain], out),
            None => {
                out.extend(self.absence.waiting.is_empty().then_some(Output::NeedTableVersion));
                self.absence.waiting.insert(grain);
                // A speculation would take long to repeat the commit.
                self.proposer(now, grain, proposer::Input::Verify, out);
            }
        }
    }

    pub(super) fn table_version(&mut self, now: Time, after: ConfigNumber, version: u64, out: &mut Vec<Output>) {
        if after < self.absence.shown_by {
            return;
        }
        // The first read is enough, unless `granary recover` takes the table back.
        self.absence.table_version = Some(self.absence.table_version.unwrap_or(version).min(version));
        let waiting = std::mem::take(&mut self.absence.waiting);
        let outdated = self.with_row_in_flight(waiting, |_, of_row| of_row < version);
        self.give_up(now, outdated, out);
    }

    /// A drain does not wait for the commits of an activation that has ended, although its proposer still sends them.
    pub(super) fn row_fences(&mut self, now: Time, fences: &RowFences, out: &mut Vec<Output>) {
        let is_below = |kind: &GrainType, version| fences::is_below(fences, kind, version);
        let outdated = self.with_row_in_flight(self.proposers.grains(), is_below);
        self.give_up(now, outdated, out);
    }

    fn give_up(&mut self, now: Time, grains: impl IntoIterator<Item = GrainId>, out: &mut Vec<Output>) {
        for grain in grains {
            out.push(Output::LateRow(grain));
            self.proposer(now, grain, proposer::Input::GiveUp, out);
        }
    }

    fn with_row_in_flight(
        &self,
        grains: impl IntoIterator<Item = GrainId>,
        counts: impl Fn(&GrainType, u64) -> bool,
    ) -> BTreeSet<GrainId> {
        let has_row = |proposer: &Proposer| {
            proposer.in_flight().any(|proposal| {
                let Payload::Delta(body) = &proposal.payload else {
                    return false;
                };
                // An agreed table is no commit.
                let commit = Commit::outline(body.as_bytes());
                commit
                    .is_ok_and(|it| fences::new_row_version(&it).is_some_and(|version| counts(&it.grain.kind, version)))
            })
        };
        let has_row = |grain: &GrainId| self.proposers.proposer(*grain).is_some_and(has_row);
        grains.into_iter().filter(has_row).collect()
    }
}
