//! Outgoing HTTP requests as effects: their entries, and the requests that hosts make about them.
//!
//! A request belongs to a host rather than to an activation, so its grain can be evicted or migrate meanwhile.
//!
//! 1. The turn's commit stores a [`Fetch`] and makes the grain due. The reply to a wake-up lists pending requests, and
//!    like every system reply it waits until they are durable.
//! 2. A host commits a [`Claim`] before it sends. It replaces another claim only if it names that claim, after learning
//!    that its holder is gone. So one host sends at a time, and an earlier claim shows that the request may have left.
//! 3. The callback's commit removes the entry, so only the first result is applied. Cancellation and deletion remove it
//!    too, and a result without an entry does nothing.
//! 4. A task may take its response in [`Part`]s. Each ends one of its waits, so the task sets the pace. Once a part is
//!    committed, no other claim is granted, because the rest of another response would not continue the first.
//!
//! **Not here:** the request's format and how it is sent (`granary_outgoing`).

use std::sync::Arc;

use super::encoding::{Encoding, fields, variants};
use super::entries::Message;
use crate::codec::{DecodeError, Reader};
use crate::id::HostId;

/// Requests per grain that hosts send at a time. Those of tasks wait beyond this, and others are refused.
pub const FETCH_LIMIT: usize = 1024;

/// A pending request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// Lets a host wait for its turn at the server without loading the request.
    pub origin: Arc<str>,
    /// The JSON of the `http` interface. It names secrets but does not contain them.
    pub head: Box<[u8]>,
    /// The request's body.
    pub body: Box<[u8]>,
    /// The call to make with the result, which is `null` among its arguments so far.
    pub callback: Message,
    /// The name of the callback's parameter for the result.
    pub result_param: Arc<str>,
}
fields!(Fetch: origin, head, body, callback, result_param);

impl Fetch {
    /// Bytes that the request counts for in the outbox.
    pub fn cost(&self) -> usize {
        self.origin.len() + self.head.len() + self.body.len() + self.callback.cost()
    }
}

/// The request's `Idempotency-Key`. It is the same on every host and in every release, because another may send it again.
pub fn idempotency_key(id: FetchId, callback: &Message) -> String {
    // A task's further attempts are new entries of the table.
    let (generation, number, nonce) = match callback.attempt.as_ref().zip(callback.reply_to) {
        Some((attempt, wait)) => (wait.task.0, wait.number, attempt.salt),
        None => (id.generation, id.number, callback.nonce),
    };
    let mut hasher = blake3::Hasher::new_derive_key("granary 2026 idempotency key of an HTTP request");
    hasher.update(&callback.target.id().0);
    hasher.update(&generation.to_le_bytes()).update(&number.to_le_bytes());
    if nonce != 0 {
        hasher.update(&nonce.to_le_bytes());
    }
    hasher.finalize().to_hex()[..32].to_owned()
}

/// Identifies a request within its grain, across deletions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetchId {
    /// See [`Header::generation`](super::Header::generation).
    pub generation: u64,
    /// The id that the guest knows.
    pub number: u64,
}
fields!(FetchId: generation, number);

/// A host's declaration that it is sending a request, or that users are connected to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// The holder.
    pub host: HostId,
    /// Random, so that a restarted host does not recognize its earlier claims.
    pub nonce: u64,
}
fields!(Claim: host, nonce);

/// How far a claimed request is. It is a section of its own, so that a change does not rewrite the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchProgress {
    /// The latest claim.
    pub claim: Claim,
    /// How often the callback has trapped. A task's request has no callback, and counts its [`Part`]s here.
    pub traps: u32,
}
fields!(FetchProgress: claim, traps);

/// A request as a wake-up's reply lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingFetch {
    /// The request.
    pub id: FetchId,
    /// Where it goes.
    pub origin: Arc<str>,
    /// Its latest claim.
    pub claim: Option<Claim>,
}
fields!(PendingFetch: id, origin, claim);

/// Asks for the right to send a request. Repeating it after it was granted checks that it still holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimFetch {
    /// The request.
    pub id: FetchId,
    /// The new claim.
    pub claim: Claim,
    /// The claim whose holder is gone, if there is one.
    pub replaces: Option<Claim>,
}
fields!(ClaimFetch: id, claim, replaces);

/// The reply to a [`ClaimFetch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claimed {
    /// The claim is durable.
    Granted(Arc<Fetch>),
    /// The request's claim is not the one to be replaced.
    Conflict(Option<Claim>),
    /// The request is finished or cancelled.
    Gone,
    /// The callback has failed, and the grain has stored it with the response. This message, which has no arguments,
    /// stands for it in a [`CompleteFetch`].
    Stored(Arc<Message>),
}

/// Runs a request's callback. The reply is `true` once the request is gone, or `false` if the callback has to be retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompleteFetch {
    /// The request.
    pub id: FetchId,
    /// The callback with the result among its arguments.
    pub callback: Arc<Message>,
}
fields!(CompleteFetch: id, callback);

/// The next piece of the response to a task's request. The reply is a [`PartReceipt`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The request.
    pub id: FetchId,
    /// The claim under which it was sent.
    pub claim: Claim,
    /// Counts from 0, and wraps around to 1.
    pub index: u32,
    /// The JSON that the task's wait ends with.
    pub value: Box<[u8]>,
}
fields!(Part: id, claim, index, value);

impl Part {
    /// The index of the part after this one.
    pub fn next_index(&self) -> u32 {
        self.index.checked_add(1).unwrap_or(1)
    }
}

/// The reply to a [`Part`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartReceipt {
    /// The part is durable.
    Taken,
    /// The task has not asked for it yet.
    NotYet,
    /// Nobody will read it.
    Unwanted,
}
variants!(PartReceipt: Taken = "taken", NotYet = "not yet", Unwanted = "unwanted");

impl CompleteFetch {
    /// Bytes that it counts for in a mailbox. A full-size response would otherwise only fit into an empty one, and then
    /// keep calls out. The sending host bounds the responses that it holds.
    pub fn cost(&self) -> usize {
        self.callback.cost().min(64 << 10)
    }
}

impl Encoding for Claimed {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Claimed::Granted(fetch) => (0_u32, fetch.clone()).put(out),
            Claimed::Conflict(claim) => (1_u32, *claim).put(out),
            Claimed::Gone => 2_u32.put(out),
            Claimed::Stored(callback) => (3_u32, callback.clone()).put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Claimed, DecodeError> {
        match u32::take(reader)? {
            0 => Encoding::take(reader).map(Claimed::Granted),
            1 => Encoding::take(reader).map(Claimed::Conflict),
            2 => Ok(Claimed::Gone),
            3 => Encoding::take(reader).map(Claimed::Stored),
            _ => Err(reader.error("a claim's result from 0 to 3")),
        }
    }
}

impl Encoding for HostId {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }

    fn take(reader: &mut Reader<'_>) -> Result<HostId, DecodeError> {
        reader.array().map(HostId)
    }
}
