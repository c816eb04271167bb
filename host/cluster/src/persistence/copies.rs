//! A grain's whole state on its way to another host, as the record that storage keeps of a copy. The receiver writes
//! the record as it comes.
//!
//! An empty body is the state of a deleted grain.

use granary_core::codec::DecodeError;
use granary_core::commit::{Commit, CommitChange};
use granary_core::id::{GrainName, Lsn, Seq};
use granary_core::system::SystemState;
use granary_protocol::replication::body::Body;
use granary_protocol::replication::messages::GrainState;
use granary_storage::Stored;

/// Turns a stored grain into a state to send.
pub(crate) fn state_of(grain: &GrainName, stored: &Stored) -> GrainState {
    let head = &stored.head;
    let body = if stored.deleted {
        Body::default()
    } else {
        let mut bytes = Vec::new();
        stored.to_commit(grain).encode(&mut bytes);
        bytes.into()
    };
    GrainState {
        seq: head.seq,
        hash: head.hash,
        deleted: stored.deleted,
        body,
    }
}

/// Decodes the commit in a body; fails unless the commit's number is `seq`.
pub(crate) fn commit_in(body: &Body, seq: Seq) -> Result<Commit, DecodeError> {
    let commit = Commit::decode(body.as_bytes())?;
    if commit.seq != seq {
        return Err(DecodeError {
            expected: "a commit with the announced sequence number",
            bytes_left: 0,
        });
    }
    Ok(commit)
}

/// Turns a received state into a stored grain.
pub(crate) fn stored_of(state: &GrainState) -> Result<Stored, DecodeError> {
    let copy = commit_in(&state.body, state.seq)?;
    let head = copy.head(state.hash);
    let mut system = SystemState::default();
    system.apply(copy.system);
    let parts = match copy.change {
        CommitChange::Whole { state: Some(delta), .. } => vec![delta],
        _ => Vec::new(),
    };
    Ok(Stored {
        head,
        deleted: state.deleted,
        parts,
        system,
        lsn: Lsn(0),
    })
}
