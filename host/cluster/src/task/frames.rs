//! Packs the messages for one peer into frames of bounded size, and unpacks a peer's frames.

use std::hash::{BuildHasher, Hash};

use bytes::Bytes;
use foldhash::quality::FixedState;
use granary_core::id::HostId;
use granary_protocol::cluster::{Checked, Input, PeerMessage};
use granary_protocol::configuration::event as chain;
use granary_protocol::replication::body::Body;
use granary_protocol::replication::messages::{Handover, Message, Payload, ReplicaRequest, ReplicaResponse};

use crate::commands::ClusterCommand;
use crate::transport::quic::Held;
use crate::transport::{PayloadId, Transport};
use crate::wire;

/// Frames above this size take more than a millisecond to process.
pub(super) const LARGE_BYTES: usize = 1 << 20;
/// More bytes than this for one peer go out as bulk frames, so that they do not delay later short ones.
const BULK_BYTES: usize = 64 << 10;
/// Messages share a frame up to this size; a longer message has its own. The receiver handles a frame in one step, and
/// the transport drops a frame that is too long.
const FRAME_BYTES: usize = 256 << 10;
/// Decoded frames that may wait for the cluster task. They take several times the memory that is accounted for them.
const DECODED_FRAMES: usize = 128;
/// The repeat of a smaller commit or state costs about as much as any other retry.
const TRACKED_BYTES: usize = 1 << 10;

/// Sends messages, except the repeats of payloads that have not left this host yet. Returns the messages that are too large
/// to encode on this thread.
pub(crate) fn send(transport: &dyn Transport, to: HostId, mut messages: Vec<PeerMessage>) -> Vec<PeerMessage> {
    messages.retain(|message| payload(message).is_none_or(|id| !transport.is_unsent(to, id)));
    if messages.is_empty() {
        return messages;
    }
    pack(messages, |messages, is_bulk| {
        let payloads = Vec::from_iter(messages.iter().filter_map(payload));
        transport.send_payloads(to, wire::frame(messages), is_bulk, &payloads);
    })
}

/// Identifies a message with a commit, a state or a configuration, without reading that. A collision only delays a message.
fn payload(message: &PeerMessage) -> Option<PayloadId> {
    match message {
        PeerMessage::Replication(Message::Ask {
            n,
            ask:
                ReplicaRequest::Accept {
                    grain,
                    ballot,
                    proposal,
                },
        }) => match &proposal.payload {
            Payload::Delta(body) if is_long(body) => Some(id_of(("delta", n, grain, ballot, proposal.hash))),
            Payload::Full(body) if is_long(body) => Some(id_of(("full", n, grain, ballot, proposal.hash))),
            _ => None,
        },
        PeerMessage::Replication(Message::Answer { n, answer }) => match answer {
            ReplicaResponse::Promise {
                grain,
                ballot,
                state: Some(state),
                ..
            } if is_long(&state.body) => Some(id_of(("promise", n, grain, ballot, state.hash))),
            ReplicaResponse::Fetched { grain, ballot, state } if is_long(&state.body) => {
                Some(id_of(("fetched", n, grain, ballot, state.hash)))
            }
            _ => None,
        },
        // A proposer repeats its short Prepare five times a second, and each promise in response has 32 KiB.
        PeerMessage::Chain(chain::Message::Promise {
            of,
            ballot,
            accepted: Some(_),
        }) => Some(id_of(("vote", of, ballot))),
        PeerMessage::Chain(chain::Message::Accept { of, ballot, .. }) => Some(id_of(("successor", of, ballot))),
        PeerMessage::Chain(chain::Message::Decided(config)) => Some(id_of(("decided", config.n))),
        _ => None,
    }
}

fn is_long(body: &Body) -> bool {
    body.len() >= TRACKED_BYTES
}

fn id_of(key: impl Hash) -> PayloadId {
    PayloadId(FixedState::default().hash_one(key))
}

/// Gives the messages of each frame to `send`, along with whether it is a bulk frame. Returns the large ones instead.
fn pack(mut messages: Vec<PeerMessage>, mut send: impl FnMut(&[PeerMessage], bool)) -> Vec<PeerMessage> {
    if messages.iter().map(encoded_len).sum::<usize>() <= BULK_BYTES {
        send(&messages, false);
        return Vec::new();
    }
    let large = messages.extract_if(.., |message| encoded_len(message) > LARGE_BYTES);
    let large = large.collect();
    // Commits must not queue behind the states of a handover. Each group stays on one connection, and so in order.
    let transfers: Vec<PeerMessage> = messages.extract_if(.., |message| is_transfer(message)).collect();
    for group in [messages, transfers] {
        let lens: Vec<usize> = group.iter().map(encoded_len).collect();
        let is_bulk = lens.iter().sum::<usize>() > BULK_BYTES;
        let (mut start, mut bytes) = (0, 0);
        for (at, len) in lens.iter().enumerate() {
            bytes += len;
            if lens.get(at + 1).is_none_or(|next| bytes + next > FRAME_BYTES) {
                send(&group[start..=at], is_bulk);
                (start, bytes) = (at + 1, 0);
            }
        }
    }
    large
}

/// Returns the command for a frame that has arrived behind `waiting` others. The caller's thread decodes and verifies an
/// ordinary one, which several threads can do at once.
pub(crate) fn receive(from: HostId, frame: Bytes, held: Held, waiting: usize) -> ClusterCommand {
    match frame.len() <= BULK_BYTES && waiting < DECODED_FRAMES {
        true => decode(from, &frame, held),
        false => ClusterCommand::Frame { from, frame, held },
    }
}

/// Decodes and verifies a frame. One that cannot be read is logged and has no messages.
pub(super) fn decode(from: HostId, frame: &[u8], held: Held) -> ClusterCommand {
    let messages = wire::unframe(frame);
    if messages.is_none() {
        tracing::warn!(%from, bytes = frame.len(), "cannot decode a frame; the peer may run a different release");
    }
    let inputs = messages.unwrap_or_default().into_iter().map(|message| Input::Checked {
        from,
        message: Checked::new(message),
    });
    let inputs = inputs.collect();
    ClusterCommand::Decoded { inputs, _held: held }
}

fn is_transfer(message: &PeerMessage) -> bool {
    matches!(
        message,
        PeerMessage::Replication(Message::Handover(Handover::Sealed { .. } | Handover::Pulled { .. }))
    )
}

fn encoded_len(message: &PeerMessage) -> usize {
    // This fails only for a sequence of unknown length, which no message has.
    postcard::serialized_size(message).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use granary_core::id::{Ballot, GrainId, Seq};
    use granary_protocol::configuration::config::ConfigNumber;
    use granary_protocol::replication::messages::Accepted;
    use granary_protocol::slot::Slot;

    use super::*;

    fn short(number: u64) -> PeerMessage {
        PeerMessage::Chain(chain::Message::Fetch {
            known: ConfigNumber(number),
        })
    }

    fn state(bytes: usize) -> PeerMessage {
        PeerMessage::Replication(Message::Handover(Handover::Pulled {
            slot: Slot::default(),
            n: ConfigNumber(1),
            grain: GrainId([1; 16]),
            accepted: Accepted {
                ballot: Ballot::LEAST,
                seq: Seq(1),
                hash: [2; 16],
                deleted: false,
            },
            body: vec![0; bytes].into(),
        }))
    }

    fn packed(messages: Vec<PeerMessage>) -> Vec<(Vec<PeerMessage>, bool)> {
        let mut frames = Vec::new();
        let large = pack(messages, |messages, is_bulk| {
            let frame = wire::frame(messages);
            let messages = wire::unframe(&frame).unwrap();
            assert!(frame.len() <= FRAME_BYTES + 3 || messages.len() == 1, "{}", frame.len());
            frames.push((messages, is_bulk));
        });
        assert_eq!(large, []);
        frames
    }

    #[test]
    fn a_large_message_is_left_to_the_caller() {
        let mut frames = Vec::new();
        let large = pack(vec![state(LARGE_BYTES), short(1)], |it, _| frames.push(wire::frame(it)));
        assert_eq!(
            (large, frames),
            (vec![state(LARGE_BYTES)], vec![wire::frame(&[short(1)])])
        );
    }

    #[test]
    fn short_messages_share_one_frame() {
        let messages = vec![short(1), state(100), short(2)];
        assert_eq!(packed(messages.clone()), [(messages, false)]);
    }

    #[test]
    fn many_messages_are_split_and_keep_their_order() {
        let messages: Vec<PeerMessage> = (0..200_000).map(short).collect();
        let frames = packed(messages.clone());
        assert_eq!(frames.len(), 4);
        assert!(frames.into_iter().flat_map(|(messages, _)| messages).eq(messages));
    }

    #[test]
    fn states_do_not_delay_other_messages_and_a_long_one_is_alone() {
        let frames = packed(vec![
            state(10),
            short(1),
            state(1 << 19),
            state(20),
            state(30),
            short(2),
        ]);
        let expected = [
            (vec![short(1), short(2)], false),
            (vec![state(10)], true),
            (vec![state(1 << 19)], true),
            (vec![state(20), state(30)], true),
        ];
        assert_eq!(frames, expected);
    }
}
