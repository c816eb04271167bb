//! What a host asks of the shared store. Each request is one transaction, ordered by grain so that no two deadlock.

use granary_core::id::{Ballot, GrainId, GrainName, Seq};
use granary_core::system::Agenda;

use crate::cluster::Opened;
use crate::replication::messages::{Payload, Proposal};

/// A batch that may be repeated any number of times.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Become the owner of these grains.
    Acquire(Vec<Acquire>),
    /// Store commits, for each grain all or none.
    Append(Vec<Append>),
    /// Give up these grains, unless they have another ballot counter by now.
    Release(Vec<(GrainId, u64)>),
    /// Read the owners of these grains.
    Owners(Vec<GrainId>),
}

/// One entry for each of the request's, in the same order.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// The response to [`Request::Acquire`].
    Acquired(Vec<Acquired>),
    /// Whether the commits are durable. Otherwise the activation is fenced, and an earlier try may have stored them.
    Appended(Vec<bool>),
    /// The response to [`Request::Release`].
    Released,
    /// `None` for a grain that no live member owns.
    Owners(Vec<Option<Owner>>),
}

/// A claim on a grain. It succeeds unless another live member owns the grain.
#[derive(Clone, Debug, PartialEq)]
pub struct Acquire {
    /// The grain.
    pub name: GrainName,
    /// An owner to take the grain from anyway, because membership calls it dead.
    pub preempts: Option<Ballot>,
}

/// The outcome of an [`Acquire`].
#[derive(Clone, Debug, PartialEq)]
pub enum Acquired {
    /// This host owns the grain. A small state comes along.
    Owned(Opened, Option<Agenda>),
    /// Another live member owns it.
    Held(Ballot),
}

/// Consecutive commits of one activation.
#[derive(Clone, Debug, PartialEq)]
pub struct Append {
    /// The grain.
    pub grain: GrainId,
    /// The counter of the activation's ballot.
    pub ballot: u64,
    /// At least one.
    pub commits: Vec<Proposal>,
}

/// A grain's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The ballot of its activation.
    pub ballot: Ballot,
    /// The grain's last commit.
    pub seq: Seq,
}

impl Append {
    /// The encoded commits, oldest first.
    pub fn bodies(&self) -> impl Iterator<Item = &[u8]> {
        self.commits.iter().map(body)
    }
}

pub(super) fn body(commit: &Proposal) -> &[u8] {
    match &commit.payload {
        Payload::Delta(body) | Payload::Full(body) => body.as_bytes(),
        Payload::Same => &[],
    }
}
