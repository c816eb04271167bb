//! Checks that the states and commits of a peer match their descriptions. A replica that acknowledges a commit which it
//! can't store would make a quorum of nothing, so no replica ever sees an unsound message.

use granary_core::commit::{Commit, CommitChange, NOTHING};
use granary_core::id::{Ballot, GrainId};

use super::event::{Checked, PeerMessage};
use super::fences::new_row_version;
use super::persistence::is_table;
use crate::replication::body::Body;
use crate::replication::messages::{Accepted, GrainState, Handover, Message, Payload, ReplicaRequest, ReplicaResponse};

impl Checked {
    /// Decodes and hashes the message's payload.
    pub fn new(message: PeerMessage) -> Checked {
        let mut new_row = None;
        let is_sound = verify(&message, &mut |commit| {
            new_row = new_row_version(&commit).map(|it| (commit.grain.kind, it));
        });
        let message = is_sound.then_some(message);
        Checked { message, new_row }
    }

    /// The message, if it is sound.
    pub fn into_message(self) -> Option<PeerMessage> {
        self.message
    }
}

/// Whether all states and commits in a message match their descriptions, and so can be stored. `visit` gets the
/// commit of an Accept.
fn verify(message: &PeerMessage, visit: &mut dyn FnMut(Commit)) -> bool {
    let PeerMessage::Replication(message) = message else {
        return true;
    };
    match message {
        Message::Ask {
            ask:
                ReplicaRequest::Accept {
                    grain,
                    ballot,
                    proposal,
                },
            ..
        } => match &proposal.payload {
            Payload::Same => true,
            Payload::Delta(body) | Payload::Full(body) => verify_body(*grain, &proposal.accepted(*ballot), body, visit),
        },
        Message::Answer {
            answer:
                ReplicaResponse::Promise {
                    grain,
                    state: Some(state),
                    ..
                }
                | ReplicaResponse::Fetched { grain, state, .. },
            ..
        } => is_state(*grain, state),
        Message::Handover(Handover::Pulled {
            grain, accepted, body, ..
        }) => names(*grain, accepted, body),
        Message::Ask { .. } | Message::Answer { .. } | Message::Handover(_) => true,
    }
}

fn is_state(grain: GrainId, state: &GrainState) -> bool {
    let accepted = Accepted {
        ballot: Ballot::LEAST,
        seq: state.seq,
        hash: state.hash,
        deleted: state.deleted,
    };
    names(grain, &accepted, &state.body)
}

/// Whether a body is the commit that `accepted` describes, or the state after it.
pub(super) fn names(grain: GrainId, accepted: &Accepted, body: &Body) -> bool {
    verify_body(grain, accepted, body, &mut drop)
}

fn verify_body(grain: GrainId, accepted: &Accepted, body: &Body, visit: &mut dyn FnMut(Commit)) -> bool {
    if body.is_empty() || is_table(body) {
        return accepted.deleted == body.is_empty();
    }
    let Ok(commit) = Commit::decode(body.as_bytes()) else {
        return false;
    };
    let (hash, is_whole) = match commit.change {
        CommitChange::Whole { hash, .. } => (hash, true),
        CommitChange::Delta(_) | CommitChange::SystemOnly | CommitChange::Delete => {
            (Commit::hash(body.as_bytes()), false)
        }
    };
    let is_it = (commit.grain.id(), commit.seq, hash) == (grain, accepted.seq, accepted.hash);
    // Only a commit's own activation proposes it; a state may have been accepted by many.
    let is_own = is_whole || commit.ballot == accepted.ballot;
    let is_sound = is_it && is_own && hash != NOTHING && commit.change.deletes() == accepted.deleted;
    visit(commit);
    is_sound
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::config::ConfigNumber;
    use crate::replication::messages::Proposal;
    use granary_core::commit::Delta;
    use granary_core::id::{GrainKey, GrainName, GrainType, Seq};

    fn is_sound(message: &PeerMessage) -> bool {
        Checked::new(message.clone()).into_message().is_some()
    }

    fn accept(change: impl FnOnce(&mut Proposal, &mut Vec<u8>)) -> PeerMessage {
        let name = GrainName::new(GrainType::new("t").unwrap(), GrainKey::new("k").unwrap());
        let ballot = Ballot {
            counter: 7,
            ..Ballot::LEAST
        };
        let commit = Commit {
            ballot,
            seq: Seq(4),
            change: CommitChange::Delta(Delta::default()),
            ..Commit::absence(name.clone())
        };
        let mut bytes = Vec::new();
        commit.encode(&mut bytes);
        let mut proposal = Proposal {
            seq: commit.seq,
            prev_hash: NOTHING,
            hash: Commit::hash(&bytes),
            deletes: false,
            payload: Payload::Same,
        };
        change(&mut proposal, &mut bytes);
        proposal.payload = Payload::Delta(bytes.into());
        let (n, grain) = (ConfigNumber(1), name.id());
        let ask = ReplicaRequest::Accept {
            grain,
            ballot,
            proposal,
        };
        PeerMessage::Replication(Message::Ask { n, ask })
    }

    #[test]
    fn a_commit_that_is_not_what_it_is_said_to_be_is_noticed() {
        assert!(is_sound(&accept(|_, _| {})));
        assert!(!is_sound(&accept(|_, bytes| bytes.truncate(20))), "cut");
        assert!(!is_sound(&accept(|_, bytes| bytes.push(0))), "longer");
        assert!(
            !is_sound(&accept(|proposal, _| proposal.seq = Seq(5))),
            "another number"
        );
        assert!(
            !is_sound(&accept(|proposal, _| proposal.hash = [1; 16])),
            "another hash"
        );
        assert!(!is_sound(&accept(|proposal, _| proposal.deletes = true)), "a deletion");
        assert!(!is_sound(&accept(|_, bytes| bytes.clear())), "nothing");
        let damaged = |proposal: &mut Proposal, bytes: &mut Vec<u8>| {
            let last = bytes.len() - 1;
            bytes[last] ^= 1;
            proposal.hash = Commit::hash(bytes);
        };
        assert!(!is_sound(&accept(damaged)), "one that can't be read");
    }
}
