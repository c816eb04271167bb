//! Requests and replies in their form between hosts.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use granary_base::spans;
use granary_cluster::{Topic, decode, encode, encode_request};
use granary_core::api::pipelining::Position;
use granary_core::api::{CallFailure, Code, Committed, Durability};
use granary_core::id::{Ballot, CallId, GrainId, GrainKey, GrainName, GrainType, HostId, RequestId, Revision, Seq};
use granary_core::identity::Identity;
use granary_core::message::{Envelope, MemoryWork, Once, Precondition, Reply, RestsOn, Work};
use granary_core::system::{Encoding, SystemWork};
use granary_core::time::Time;
use granary_protocol::routing::ForwardState;
use serde::{Deserialize, Serialize};

/// A question of another host about calls.
#[derive(Serialize, Deserialize)]
pub(super) enum GrainRequest<T> {
    /// Serve this request.
    Invoke(T),
    /// Does the second grain wait for the first? So many hosts may be asked for it.
    ProbeDeadlock(GrainId, GrainId, u8),
    /// Cancel the asker's call of this number: it's part of a circle.
    Cancel(u64),
    /// Send the chunk of this held image that starts at this offset.
    ImageChunk(u64, u64),
}

impl GrainRequest<&SentEnvelope> {
    /// Encodes a request that is sent on.
    pub(super) fn invoke(sent: &SentEnvelope) -> Bytes {
        encode_request(Topic::Grains, &GrainRequest::Invoke(sent))
    }
}

impl GrainRequest<()> {
    /// Encodes a search for a circle of calls.
    pub(super) fn probe_deadlock(origin: GrainId, at: GrainId, hops: u8) -> Bytes {
        let probe_deadlock: GrainRequest<()> = GrainRequest::ProbeDeadlock(origin, at, hops);
        encode_request(Topic::Grains, &probe_deadlock)
    }

    /// Encodes the cancellation of a call.
    pub(super) fn cancel(number: u64) -> Bytes {
        let cancel: GrainRequest<()> = GrainRequest::Cancel(number);
        encode_request(Topic::Grains, &cancel)
    }
}

/// The wire form of an [`Envelope`].
#[derive(Serialize, Deserialize)]
pub(super) struct SentEnvelope {
    id: [u8; 16],
    kind: String,
    key: String,
    work: SentWork,
    once: Option<SentOnce>,
    /// An encoded [`Identity`], unless it is the default.
    identity: Option<Vec<u8>>,
    /// The encoded record of a retried turn.
    record: Option<Vec<u8>>,
    /// The encoded branch of a transaction.
    branch: Option<Vec<u8>>,
    /// The fields of a [`Position`].
    position: Option<(u64, u64, bool)>,
    is_live: bool,
    chain: Vec<GrainId>,
    /// Time left until the deadline: clocks differ.
    left_nanos: u64,
    forward_state: ForwardState,
    /// The sender's number for the request.
    number: u64,
    /// Whether the sender has a span for the request. Its ID follows from the number.
    is_traced: bool,
}

/// The wire form of a [`Once`]. The grain's host computes [`Once::exact`].
#[derive(Serialize, Deserialize)]
struct SentOnce {
    call: [u8; 16],
    fingerprint: [u8; 16],
    client: u64,
    legacy: Option<NonZeroU64>,
    alias: Option<NonZeroU64>,
}

/// Decodes an optional field. The outer `None` means that it is malformed.
fn decode_field<T: Encoding>(bytes: Option<Vec<u8>>) -> Option<Option<T>> {
    bytes.map(|bytes| T::from_bytes(&bytes)).transpose().ok()
}

#[derive(Serialize, Deserialize)]
enum SentWork {
    Call {
        method: String,
        args: Vec<u8>,
        read: bool,
        revision: u32,
    },
    Delete,
    Upgrade,
    Expire,
    /// The sequence numbers that match, or `None` for any.
    DeleteIf(Option<Vec<u64>>),
    /// An encoded [`SystemWork`].
    System(Vec<u8>),
    Snapshot,
    /// An image or its ticket, and whether to overwrite.
    Replace(Vec<u8>, bool),
}

impl SentEnvelope {
    pub(super) fn new(envelope: &Envelope, forward_state: ForwardState, number: u64, now: Time) -> SentEnvelope {
        SentEnvelope {
            id: envelope.id.0,
            kind: envelope.grain.kind.as_str().to_owned(),
            key: envelope.grain.key.as_str().to_owned(),
            work: match &envelope.work {
                Work::Call {
                    method,
                    args,
                    read,
                    revision,
                } => SentWork::Call {
                    method: method.to_string(),
                    args: args.clone(),
                    read: *read,
                    revision: revision.0,
                },
                Work::Delete => SentWork::Delete,
                Work::DeleteIf(Precondition::Exists) => SentWork::DeleteIf(None),
                Work::DeleteIf(Precondition::AtSeq(seqs)) => {
                    SentWork::DeleteIf(Some(seqs.iter().map(|seq| seq.0).collect()))
                }
                Work::Upgrade => SentWork::Upgrade,
                Work::Expire => SentWork::Expire,
                Work::System(work) => SentWork::System(work.to_bytes()),
                Work::Memory(work) => match &**work {
                    // A host that has just joined a cluster may still have a rewrite under way. A snapshot is harmless.
                    MemoryWork::Snapshot | MemoryWork::Rewrite => SentWork::Snapshot,
                    MemoryWork::Replace { image, overwrites } => SentWork::Replace(image.to_vec(), *overwrites),
                },
            },
            once: envelope.once.map(|once| SentOnce {
                call: once.call.0,
                fingerprint: once.fingerprint,
                client: once.client,
                legacy: once.legacy,
                alias: once.alias,
            }),
            identity: (envelope.identity != Identity::default()).then(|| envelope.identity.to_bytes()),
            record: envelope.record.as_deref().map(Encoding::to_bytes),
            branch: envelope.branch.as_deref().map(Encoding::to_bytes),
            position: envelope.position.map(|it| (it.pipeline, it.index, it.follows)),
            is_live: envelope.is_live,
            chain: envelope.chain.to_vec(),
            left_nanos: envelope.deadline.nanos_since(now),
            forward_state,
            number,
            is_traced: envelope.span.is_some(),
        }
    }

    /// Returns the sender's number for the request.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the envelope from this host and how it has travelled; `None` when the peer has sent an invalid field.
    pub(super) fn open(self, from: HostId, now: Time) -> Option<(Envelope, ForwardState)> {
        let grain = GrainName::new(GrainType::new(&self.kind).ok()?, GrainKey::new(&self.key).ok()?);
        let work = match self.work {
            SentWork::Call {
                method,
                args,
                read,
                revision,
            } => Work::Call {
                method: method.into(),
                args,
                read,
                revision: Revision(revision),
            },
            SentWork::Delete => Work::Delete,
            SentWork::DeleteIf(None) => Work::DeleteIf(Precondition::Exists),
            SentWork::DeleteIf(Some(seqs)) => Work::DeleteIf(Precondition::AtSeq(seqs.into_iter().map(Seq).collect())),
            SentWork::Upgrade => Work::Upgrade,
            SentWork::Expire => Work::Expire,
            SentWork::System(work) => Work::System(Arc::new(SystemWork::from_bytes(&work).ok()?)),
            SentWork::Snapshot => Work::Memory(Arc::new(MemoryWork::Snapshot)),
            SentWork::Replace(image, overwrites) => {
                let image = image.into();
                Work::Memory(Arc::new(MemoryWork::Replace { image, overwrites }))
            }
        };
        let once = self.once.map(|once| Once {
            call: CallId(once.call),
            fingerprint: once.fingerprint,
            client: once.client,
            legacy: once.legacy,
            alias: once.alias,
            exact: None,
        });
        let identity = match self.identity {
            Some(bytes) => Identity::from_bytes(&bytes).ok()?,
            None => Identity::default(),
        };
        let envelope = Envelope {
            id: RequestId(self.id),
            grain,
            work,
            once,
            record: decode_field(self.record)?,
            branch: decode_field(self.branch)?,
            chain: self.chain.into(),
            deadline: now.plus_nanos(self.left_nanos),
            caller: None,
            identity,
            max_age: Duration::ZERO,
            stateless: false,
            is_live: self.is_live,
            position: self.position.map(|(pipeline, index, follows)| Position {
                pipeline,
                index,
                follows,
            }),
            span: self.is_traced.then(|| spans::of_message(from, self.number)),
        };
        Some((envelope, self.forward_state))
    }
}

/// The wire form of a [`Reply`].
#[derive(Serialize, Deserialize)]
pub(super) struct SentReply {
    result: Result<Vec<u8>, SentFailure>,
    seq: u64,
    revision: u32,
    durability: u8,
    by: Option<Ballot>,
}

#[derive(Serialize, Deserialize)]
struct SentFailure {
    code: String,
    detail: String,
    committed: u8,
    /// Whether nothing was committed, and the grain has no stored reply for this keyed write either.
    is_verified: bool,
    error: Option<Vec<u8>>,
    status: Option<u16>,
    /// An encoded [`CallFailure::aftermath`].
    aftermath: Option<Vec<u8>>,
}

impl SentReply {
    pub(super) fn encode(reply: Reply) -> Bytes {
        encode(&SentReply::new(reply))
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Reply> {
        decode(bytes).and_then(SentReply::open)
    }

    fn new(reply: Reply) -> SentReply {
        SentReply {
            result: reply.result.map_err(|failure| SentFailure {
                code: failure.code.as_str().to_owned(),
                detail: failure.detail,
                committed: match failure.committed {
                    Committed::Yes => 0,
                    Committed::No => 1,
                    Committed::Unknown => 2,
                },
                is_verified: failure.committed == Committed::No && reply.rests_on == RestsOn::State,
                error: failure.error,
                status: failure.status,
                aftermath: failure.aftermath.as_deref().map(Encoding::to_bytes),
            }),
            seq: reply.seq.0,
            revision: reply.revision.0,
            durability: match reply.durability {
                Durability::Committed => 0,
                Durability::Relaxed => 1,
                Durability::Volatile => 2,
            },
            by: reply.by,
        }
    }

    fn open(mut self) -> Option<Reply> {
        let is_verified = matches!(&self.result, Err(failure) if failure.is_verified);
        let aftermath = decode_field(self.result.as_mut().err().and_then(|it| it.aftermath.take()))?;
        Some(Reply {
            result: self.result.map_err(|failure| CallFailure {
                // A peer of a later release may have more codes.
                code: Code::from_word(&failure.code).unwrap_or(Code::Internal),
                detail: failure.detail,
                committed: match failure.committed {
                    0 => Committed::Yes,
                    1 => Committed::No,
                    _ => Committed::Unknown,
                },
                error: failure.error,
                status: failure.status,
                aftermath: aftermath.map(Box::new),
            }),
            seq: Seq(self.seq),
            revision: Revision(self.revision),
            durability: match self.durability {
                0 => Durability::Committed,
                1 => Durability::Relaxed,
                _ => Durability::Volatile,
            },
            // The grain's host has confirmed the reply, so its grounds matter only for a keyed write's outcome.
            rests_on: if is_verified { RestsOn::State } else { RestsOn::Nothing },
            by: self.by,
        })
    }
}

#[cfg(test)]
mod tests {
    use granary_core::idempotency::SHARED_SCOPE;
    use granary_wire_schema::WireSchema;

    use super::*;

    #[test]
    fn forwarding_preserves_the_key_the_caller_and_the_position() {
        let grain = GrainName::new(GrainType::new("counter").unwrap(), GrainKey::new("a").unwrap());
        for (scope, has_legacy_id) in [("address:10.0.0.7", true), ("token:ci", false), (SHARED_SCOPE, false)] {
            let once = granary_core::idempotency::once(scope, "k", grain.id(), [1; 16]);
            assert_eq!(once.legacy.is_some(), has_legacy_id);
            let envelope = Envelope {
                id: RequestId([2; 16]),
                grain: grain.clone(),
                work: Work::Delete,
                once: Some(once),
                record: None,
                branch: None,
                is_live: true,
                position: Some(Position {
                    pipeline: 5,
                    index: 6,
                    follows: true,
                }),
                chain: [].into(),
                deadline: Time(9),
                caller: None,
                identity: Identity::Service(Some("ci".into())),
                max_age: Duration::ZERO,
                stateless: false,
                span: None,
            };
            let sent = SentEnvelope::new(&envelope, ForwardState::default(), 3, Time(0));
            let sent: SentEnvelope = decode(&encode(&sent)).unwrap();
            let (opened, _) = sent.open(HostId([4; 16]), Time(0)).unwrap();
            assert_eq!((opened.once, opened.span, opened.is_live), (Some(once), None, true));
            assert_eq!(
                (opened.identity, opened.position),
                (envelope.identity, envelope.position)
            );
        }
    }

    #[test]
    fn forwarding_preserves_whether_the_grain_looked_for_a_stored_reply() {
        for rests_on in [RestsOn::Nothing, RestsOn::State] {
            let reply = Reply {
                rests_on,
                ..Reply::refused(CallFailure::before(Code::Deadlock, "a cycle"))
            };
            assert_eq!(SentReply::new(reply.clone()).open(), Some(reply));
        }
    }

    #[test]
    fn golden_forms_of_calls_are_those_that_other_hosts_know() {
        WireSchema::default()
            .with::<GrainRequest<SentEnvelope>>()
            .with::<SentWork>()
            .with::<SentReply>()
            .with::<Result<Vec<u8>, SentFailure>>()
            .check("calls");
    }
}
