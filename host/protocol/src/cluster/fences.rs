//! Refuses the rows of hosts that do not know a unique index yet. The rules are in [`check`](crate::rows::check).

use std::collections::BTreeSet;

use granary_core::commit::{Commit, CommitChange};
use granary_core::id::{Ballot, GrainId, GrainType};

use super::event::{Checked, Output, PeerMessage, RowFences};
use crate::replication::messages::{Message, NackReason, ReplicaRequest, ReplicaResponse};
use crate::rows::rules::Rule;

/// Refused activations that are remembered. Each ends as soon as it hears of the refusal.
const REFUSED: usize = 16 << 10;

/// The [`table_version`](granary_core::system::Row::table_version) of a commit's row, unless that is a copy or repeated.
pub fn new_row_version(commit: &Commit) -> Option<u64> {
    let is_copy = matches!(commit.change, CommitChange::Whole { .. });
    commit.system.row()??.table_version.filter(|_| !is_copy)
}

pub(super) fn is_below(fences: &RowFences, kind: &GrainType, version: u64) -> bool {
    fences.get(kind).is_some_and(|fence| version < *fence) && Rule::Fence.holds()
}

#[derive(Debug, Default)]
pub(super) struct Fences {
    pub(super) by_type: RowFences,
    /// These could otherwise send the same row again as part of a whole state, where it looks like any old one.
    refused: BTreeSet<(GrainId, Ballot)>,
}

impl Fences {
    /// The response to a message that no replica may see.
    pub(super) fn refusal(&mut self, checked: &Checked, out: &mut Vec<Output>) -> Option<PeerMessage> {
        let PeerMessage::Replication(Message::Ask {
            n,
            ask: ReplicaRequest::Accept { grain, ballot, .. },
        }) = *checked.message.as_ref()?
        else {
            return None;
        };
        let is_behind = |(kind, version): &(GrainType, u64)| is_below(&self.by_type, kind, *version);
        if checked.new_row.as_ref().is_some_and(is_behind) {
            if self.refused.len() >= REFUSED {
                self.refused.clear();
            }
            out.extend(self.refused.insert((grain, ballot)).then_some(Output::LateRow(grain)));
        }
        self.refused.contains(&(grain, ballot)).then(|| {
            // The proposer gives up if that leaves it without a quorum, and otherwise ends gracefully.
            let refusal = NackReason::BelowFloor(ballot);
            let answer = ReplicaResponse::Nack { grain, ballot, refusal };
            PeerMessage::Replication(Message::Answer { n, answer })
        })
    }
}

#[cfg(test)]
mod tests {
    use granary_core::commit::{Delta, NOTHING};
    use granary_core::id::{GrainKey, GrainName, Seq};
    use granary_core::system::{Edit, EffectsChange, Row};

    use super::*;
    use crate::configuration::config::ConfigNumber;
    use crate::replication::messages::{Payload, Proposal};

    fn accept(kind: &str, counter: u64, table_version: Option<u64>, is_whole: bool) -> Checked {
        let name = GrainName::new(GrainType::new(kind).unwrap(), GrainKey::new("k").unwrap());
        let (grain, mut commit, mut bytes) = (name.id(), Commit::absence(name), Vec::new());
        let (hash, state) = ([1; 16], Some(Delta::default()));
        (commit.ballot.counter, commit.seq) = (counter, Seq(1));
        commit.change = match is_whole {
            true => CommitChange::Whole { hash, state },
            false => CommitChange::Delta(Delta::default()),
        };
        let row = Row {
            table_version,
            ..Row::default()
        };
        commit.system.effects = Some(Box::new(EffectsChange {
            edits: vec![Edit::Row(Some(row.into()))],
            ..EffectsChange::default()
        }));
        commit.encode(&mut bytes);
        let proposal = Proposal {
            seq: commit.seq,
            prev_hash: NOTHING,
            hash: commit.head(Commit::hash(&bytes)).hash,
            deletes: false,
            payload: (if is_whole { Payload::Full } else { Payload::Delta })(bytes.into()),
        };
        let (n, ballot) = (ConfigNumber(1), commit.ballot);
        let ask = ReplicaRequest::Accept {
            grain,
            ballot,
            proposal,
        };
        let checked = Checked::new(PeerMessage::Replication(Message::Ask { n, ask }));
        assert!(checked.message.is_some());
        checked
    }

    #[test]
    fn only_the_activation_with_a_new_row_below_the_fence_is_refused() {
        let mut fences = Fences::default();
        fences.by_type.insert(GrainType::new("t").unwrap(), 5);
        for (message, is_refused, what) in [
            (accept("t", 1, Some(5), false), false, "at the fence"),
            (accept("t", 1, None, false), false, "a repeated row"),
            (accept("t", 1, Some(4), true), false, "a copy of an old row"),
            (accept("other", 1, Some(4), false), false, "another type"),
            (accept("t", 1, Some(4), false), true, "below the fence"),
            (accept("t", 1, Some(4), true), true, "the same as a whole state"),
            (accept("t", 2, Some(5), false), false, "the next activation"),
        ] {
            assert_eq!(
                fences.refusal(&message, &mut Vec::new()).is_some(),
                is_refused,
                "{what}"
            );
        }
    }
}
