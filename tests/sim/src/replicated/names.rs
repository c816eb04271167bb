//! Names of messages and records for counts, and their meanings for the checkers.

use granary_protocol::replication::messages::{Handover, Message, NackReason, ReplicaRequest, ReplicaResponse};
use granary_protocol::replication::record::ReplicaRecord;
use granary_protocol::slot::Slot;

use crate::subject::{Said, Stored};

pub(crate) fn kind(message: &Message) -> &'static str {
    match message {
        Message::Ask { ask, .. } => match ask {
            ReplicaRequest::Prepare { .. } => "prepare",
            ReplicaRequest::Accept { .. } => "accept",
            ReplicaRequest::Confirm { .. } => "confirm",
            ReplicaRequest::Renew { .. } => "renew",
            ReplicaRequest::Fetch { .. } => "fetch",
            ReplicaRequest::Release { .. } => "release",
            ReplicaRequest::Forget { .. } => "forget",
        },
        Message::Answer { answer, .. } => match answer {
            ReplicaResponse::Promise { .. } => "promise",
            ReplicaResponse::Busy { .. } => "busy",
            ReplicaResponse::Acked { .. } => "acked",
            ReplicaResponse::NeedSnap { .. } => "need-snap",
            ReplicaResponse::Fetched { .. } => "fetched",
            ReplicaResponse::Confirmed { .. } => "confirmed",
            ReplicaResponse::Renewed { is_good: true, .. } => "renewed",
            ReplicaResponse::Renewed { .. } => "not renewed",
            ReplicaResponse::Nack { .. } => "nack",
        },
        Message::Handover(handover) => match handover {
            Handover::Seal { .. } => "seal",
            Handover::Sealed { .. } => "sealed",
            Handover::Pull { .. } => "pull",
            Handover::Pulled { .. } => "pulled",
        },
    }
}

pub(super) fn refusal(message: &Message) -> Option<&'static str> {
    let Message::Answer { answer, .. } = message else {
        return None;
    };
    let refusal = match answer {
        ReplicaResponse::Nack { refusal, .. } => refusal,
        ReplicaResponse::Confirmed { refused, .. } => &refused.first()?.2,
        _ => return None,
    };
    Some(match refusal {
        NackReason::Promised(_) => "refused: promised",
        NackReason::BelowFloor(_) => "refused: below floor",
        NackReason::Sealed(_) => "refused: sealed",
        NackReason::Behind(_) => "refused: behind",
        NackReason::Installing => "refused: installing",
        NackReason::Absent => "refused: absent",
        NackReason::Full => "refused: full",
    })
}

pub(super) fn stored(slot: Slot, record: &ReplicaRecord) -> Option<Stored> {
    match record {
        ReplicaRecord::Promise { grain, ballot } => Some(Stored::Promise(*grain, *ballot)),
        ReplicaRecord::Accept {
            grain,
            ballot,
            proposal,
        } => Some(Stored::Accept {
            grain: *grain,
            ballot: *ballot,
            seq: proposal.seq.0,
            head: proposal.hash,
        }),
        ReplicaRecord::Install {
            grain,
            promised,
            accepted,
            ..
        } => Some(Stored::Install {
            grain: *grain,
            promised: *promised,
            head: accepted.map(|accepted| accepted.hash),
        }),
        ReplicaRecord::Seal { n } => Some(Stored::Seal {
            slot: slot.number(),
            n: n.0,
        }),
        ReplicaRecord::Discard => Some(Stored::Discard(slot.number())),
        ReplicaRecord::Ready { n, floor } => Some(Stored::Ready {
            slot: slot.number(),
            n: n.0,
            floor: *floor,
        }),
        ReplicaRecord::Forget { grain, floor } => Some(Stored::Forget(*grain, *floor)),
        ReplicaRecord::Provisional { grain, below } => below.map(|ballot| Stored::InheritedPromise(*grain, ballot)),
    }
}

pub(super) fn said(message: &Message) -> Option<Said> {
    let (n, answer) = match message {
        Message::Answer { n, answer } => (n, answer),
        Message::Ask {
            ask: ReplicaRequest::Forget { grain, hash, .. },
            ..
        } => return Some(Said::Forgets(*grain, *hash)),
        _ => return None,
    };
    match answer {
        ReplicaResponse::Promise { grain, ballot, .. } => Some(Said::Promises(*grain, *ballot)),
        ReplicaResponse::Confirmed { slot, good, .. } if !good.is_empty() => Some(Said::Confirms {
            slot: slot.number(),
            n: n.0,
        }),
        ReplicaResponse::Renewed {
            slot, is_good: true, ..
        } => Some(Said::Confirms {
            slot: slot.number(),
            n: n.0,
        }),
        _ => None,
    }
}
