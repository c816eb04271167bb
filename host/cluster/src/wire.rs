//! The bytes between hosts: messages of the protocols in postcard's form, several in a frame.
//!
//! Postcard (varints, no names) is documented and stable; both sides of a connection have the same major version of it.
//! What changes from release to release has a [`WireVersion`]. A frame that can't be read all the same is logged and
//! dropped.

mod version;

use bytes::Bytes;
use granary_protocol::cluster::PeerMessage;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::version::WireVersion;

/// Bytes that hold most messages: room for them is made at once, not by doubling from eight.
const SHORT: usize = 512;

/// Encodes a value in postcard's form.
pub fn encode<T: Serialize>(value: &T) -> Bytes {
    // Encoding fails only for lack of memory.
    postcard::serialize_with_flavor(value, Vec::with_capacity(SHORT)).map_or_else(|_| Bytes::new(), Bytes::from)
}

/// Decodes a value that takes all of the bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode_borrowed(bytes)
}

/// Like [`decode`], for a value that refers to the bytes.
pub(crate) fn decode_borrowed<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    postcard::from_bytes_exact(bytes).ok()
}

/// Topic of a question, sent as its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Topic {
    /// Calls to grains.
    Grains = 1,
    /// The types' revisions and modules.
    Revisions = 2,
    /// The RPCs of the host's services, such as status, migration and logs.
    Services = 3,
    /// The cluster's authority and join tokens.
    Keys = 4,
    /// The cluster's format level.
    Format = 5,
    /// The types' configuration, secrets and allowed origins.
    TypeConfig = 6,
    /// The outgoing HTTP requests that a host is sending, and its leases on presence.
    Claims = 7,
    /// The sessions of hosts that follow grains.
    Streams = 8,
    /// The tapes from which backups and the archive are made.
    Tapes = 16,
    /// Several calls to grains, which the transport unpacks.
    Batch = 17,
}

/// Encodes a question on a topic.
pub fn encode_request<T: Serialize>(topic: Topic, value: &T) -> Bytes {
    encode(&(topic as u8, value))
}

/// Encodes messages for one peer as one frame.
pub(super) fn frame(messages: &[PeerMessage]) -> Bytes {
    encode(&messages)
}

/// Decodes the messages of a frame.
pub(super) fn unframe(frame: &[u8]) -> Option<Vec<PeerMessage>> {
    decode(frame)
}

#[cfg(test)]
mod tests {
    use granary_core::id::{Ballot, GrainId, HostId};
    use granary_protocol::configuration::config::{
        ClusterId, Config, ConfigNumber, Member, Replicas, SlotReplicas, Source,
    };
    use granary_protocol::configuration::event::{Message, Share};
    use granary_protocol::directory::DirectoryMessage;
    use granary_protocol::placement::{LoadReport, Policy};
    use granary_protocol::release::ReleaseNumber;
    use granary_protocol::replication::{anti_entropy, epochs, messages as replication};

    use super::*;
    use granary_wire_schema::WireSchema;

    fn one_of_each_kind() -> Vec<PeerMessage> {
        let grain = GrainId([4; 16]);
        let release = replication::ReplicaRequest::Release {
            grain,
            ballot: Ballot::LEAST,
            to: None,
        };
        vec![
            PeerMessage::Chain(Message::Fetch { known: ConfigNumber(7) }),
            PeerMessage::Replication(replication::Message::Ask {
                n: ConfigNumber(8),
                ask: release,
            }),
            PeerMessage::Directory(DirectoryMessage::Grant {
                grain,
                host: HostId([9; 16]),
                above: 1000,
            }),
            PeerMessage::Load(LoadReport {
                cpu_permille: 500,
                draining: true,
                cpu_micros: 2_000_000,
                memory_mib: 1024,
                release: Some(ReleaseNumber(1, 2, 3)),
                ..LoadReport::default()
            }),
            PeerMessage::Share(Share {
                weight: 100,
                zone: "north".to_owned(),
            }),
        ]
    }

    #[test]
    fn frames_come_back_as_they_were_and_others_are_refused() {
        let messages = one_of_each_kind();
        let bytes = frame(&messages);
        assert_eq!(unframe(&bytes), Some(messages));
        assert_eq!(unframe(&bytes[..bytes.len() - 1]), None);
        assert_eq!(unframe(&[&bytes[..], &[0]].concat()), None);
        assert_eq!(unframe(&[0xff; 20]), None);
    }

    /// A configuration in which no list is empty.
    fn config() -> Config {
        let [member, former] = [1, 3].map(|byte| HostId([byte; 16]));
        let member = Member {
            host: member,
            weight: 1,
            zone: String::new(),
        };
        let mut config = Config::first(ClusterId([2; 16]), member);
        let source = Source {
            n: config.n,
            replicas: Replicas::new(&[former]).unwrap(),
        };
        let moved = config.slots.iter().map(|slot| SlotReplicas {
            sources: vec![source],
            ..slot.clone()
        });
        config.slots = moved.collect();
        config
    }

    #[test]
    fn golden_forms_of_messages_are_those_that_other_hosts_know() {
        WireSchema::default()
            .example(&config())
            .with::<Message>()
            .check("chain");
        WireSchema::default()
            .with::<replication::Message>()
            .with::<replication::ReplicaRequest>()
            .with::<replication::ReplicaResponse>()
            .with::<replication::Payload>()
            .with::<replication::NackReason>()
            .with::<replication::Handover>()
            .check("replication");
        WireSchema::default()
            .with::<DirectoryMessage>()
            .with::<Policy>()
            .check("directory");
        WireSchema::default()
            .with::<LoadReport>()
            .with::<Share>()
            .check("hosts");
        WireSchema::default()
            .with::<anti_entropy::Message>()
            .check("anti_entropy");
        WireSchema::default().with::<epochs::Message>().check("epochs");
    }
}
