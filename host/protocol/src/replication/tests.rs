//! Helpers for the tests of replication: short names for ballots, commits and hosts, and messages in short.

mod cluster;

use granary_core::id::{Ballot, GrainId, HostId, Seq};

use super::body::Body;
use super::messages::{
    Accepted, CommitHash, GrainState, Handover, Message, NackReason, Payload, Proposal, ReplicaRequest, ReplicaResponse,
};
use super::replica_set::ReplicaSet;
use crate::configuration::config::ConfigNumber;

pub(crate) fn host(number: u8) -> HostId {
    HostId([number; 16])
}

pub(crate) const GRAIN: GrainId = GrainId([7; 16]);

/// A ballot of host 1.
pub(crate) fn ballot(counter: u64) -> Ballot {
    ballot_of(counter, 1)
}

pub(crate) fn ballot_of(counter: u64, by: u8) -> Ballot {
    Ballot {
        counter,
        host: host(by),
        incarnation: 1,
    }
}

/// A commit's hash by a short name; 0 is the state before the first.
pub(crate) fn hash(name: u8) -> CommitHash {
    [name; 16]
}

/// Commit `seq` named `name` over the one named `prev`.
pub(crate) fn proposal(seq: u64, prev: u8, name: u8) -> Proposal {
    Proposal {
        seq: Seq(seq),
        prev_hash: hash(prev),
        hash: hash(name),
        deletes: false,
        payload: Payload::Delta(Body::from(vec![name])),
    }
}

pub(crate) fn tombstone(seq: u64, prev: u8, name: u8) -> Proposal {
    Proposal {
        deletes: true,
        ..proposal(seq, prev, name)
    }
}

/// Commit `seq` named `name`, accepted under the ballot `counter` of host 1.
pub(crate) fn accepted(counter: u64, seq: u64, name: u8) -> Accepted {
    Accepted {
        ballot: ballot(counter),
        seq: Seq(seq),
        hash: hash(name),
        deleted: false,
    }
}

pub(crate) fn state(seq: u64, name: u8) -> GrainState {
    GrainState {
        seq: Seq(seq),
        hash: hash(name),
        deleted: false,
        body: Body::from(vec![name]),
    }
}

pub(crate) fn set(n: u64, hosts: &[u8]) -> ReplicaSet {
    ReplicaSet {
        n: ConfigNumber(n),
        hosts: hosts.iter().map(|number| host(*number)).collect(),
    }
}

/// Ballot `3` of host 1, `3.2` of host 2.
pub(crate) fn show_ballot(ballot: Ballot) -> String {
    match ballot.host.0[0] {
        1 => format!("{}", ballot.counter),
        by => format!("{}.{by}", ballot.counter),
    }
}

fn show_accepted(accepted: Option<Accepted>) -> String {
    accepted.map_or("nothing".into(), |last| {
        let deleted = if last.deleted { "x" } else { "" };
        format!(
            "#{}{}{deleted}@{}",
            last.seq.0,
            (last.hash[0] + b'`') as char,
            show_ballot(last.ballot)
        )
    })
}

pub(crate) fn show_proposal(proposal: &Proposal) -> String {
    let payload = match proposal.payload {
        Payload::Same => "same",
        Payload::Delta(_) => "delta",
        Payload::Full(_) => "full",
    };
    let deletes = if proposal.deletes { "x" } else { "" };
    format!(
        "#{}{}{deletes} {payload}",
        proposal.seq.0,
        (proposal.hash[0] + b'`') as char
    )
}

fn show_refusal(refusal: NackReason) -> String {
    match refusal {
        NackReason::Promised(by) => format!("promised {}", show_ballot(by)),
        NackReason::BelowFloor(floor) => format!("below floor {}", show_ballot(floor)),
        NackReason::Sealed(n) => format!("sealed {n}"),
        NackReason::Behind(n) => format!("behind {n}"),
        other => format!("{other:?}").to_lowercase(),
    }
}

fn show_ask(ask: &ReplicaRequest) -> String {
    match ask {
        ReplicaRequest::Prepare { ballot, .. } => format!("prepare {}", show_ballot(*ballot)),
        ReplicaRequest::Accept { ballot, proposal, .. } => {
            format!("accept {} {}", show_ballot(*ballot), show_proposal(proposal))
        }
        ReplicaRequest::Confirm { stamp, grains, .. } => format!("confirm {} at {stamp}", grains.len()),
        ReplicaRequest::Renew { stamp, .. } => format!("renew at {stamp}"),
        ReplicaRequest::Fetch { hash, .. } => hash.map_or("fetch any".to_owned(), |hash| {
            format!("fetch {}", (hash[0] + b'`') as char)
        }),
        ReplicaRequest::Release { to, .. } => {
            format!("release{}", to.map_or(String::new(), |to| format!(" to {}", to.0[0])))
        }
        ReplicaRequest::Forget { ballot, .. } => format!("forget {}", show_ballot(*ballot)),
    }
}

fn show_response(response: &ReplicaResponse) -> String {
    match response {
        ReplicaResponse::Promise {
            ballot,
            accepted,
            state,
            ..
        } => {
            let state = if state.is_some() { " with state" } else { "" };
            format!("promise {} {}{state}", show_ballot(*ballot), show_accepted(*accepted))
        }
        ReplicaResponse::Busy { holder, left_ms, .. } => format!("busy {} {left_ms}ms", holder.0[0]),
        ReplicaResponse::Acked { seq, .. } => format!("acked #{}", seq.0),
        ReplicaResponse::NeedSnap { accepted, .. } => format!("need-snap {}", show_accepted(*accepted)),
        ReplicaResponse::Fetched { state, .. } => format!("fetched #{}", state.seq.0),
        ReplicaResponse::Confirmed { good, refused, .. } => {
            let refused: Vec<String> = refused
                .iter()
                .map(|(_, _, refusal)| format!(", {}", show_refusal(*refusal)))
                .collect();
            format!("confirmed {}{}", good.len(), refused.concat())
        }
        ReplicaResponse::Renewed { is_good, .. } => format!("renewed {is_good}"),
        ReplicaResponse::Nack { refusal, .. } => format!("nack {}", show_refusal(*refusal)),
    }
}

/// A message in a few words; a request's or response's configuration is left out.
pub(crate) fn show_message(message: &Message) -> String {
    match message {
        Message::Ask { ask, .. } => show_ask(ask),
        Message::Answer { answer, .. } => show_response(answer),
        Message::Handover(Handover::Seal { n, oldest, .. }) => format!("seal {n} from {oldest}"),
        Message::Handover(Handover::Sealed { n, heads, more, .. }) => {
            let heads: Vec<String> = heads
                .iter()
                .map(|head| {
                    format!(
                        "{}/{}",
                        head.promised.map_or("-".into(), show_ballot),
                        show_accepted(head.accepted)
                    )
                })
                .collect();
            format!(
                "sealed {n} [{}]{}",
                heads.join(" "),
                if *more { " and more" } else { "" }
            )
        }
        Message::Handover(Handover::Pull { n, .. }) => format!("pull {n}"),
        Message::Handover(Handover::Pulled { accepted, .. }) => format!("pulled {}", show_accepted(Some(*accepted))),
    }
}
