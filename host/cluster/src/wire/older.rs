//! Translates frames for hosts that speak an older [`WireVersion`].
//!
//! An older host drops a whole frame if it cannot decode one message, so newer kinds of messages are left out. Their
//! protocols must tolerate that like any other loss.

use bytes::Bytes;
use granary_protocol::cluster::PeerMessage;
use granary_protocol::configuration::event::{self as chain, Share};
use granary_protocol::directory::DirectoryMessage;
use granary_protocol::placement::LoadReport;
use granary_protocol::release::ReleaseNumber;
use granary_protocol::replication::{anti_entropy, epochs, messages as replication};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{WireVersion, decode, encode};

/// Returns a frame as a host that speaks `version` reads it.
pub(crate) fn to_peer(version: WireVersion, frame: Bytes) -> Bytes {
    match version {
        // A long frame has a single commit or state, and copying it would stall the network thread.
        WireVersion::V6 if frame.len() <= 1 << 20 => translated(frame, |message| {
            (!matches!(message, PeerMessage::Epoch(_))).then_some(message)
        }),
        WireVersion::V5 => translated(frame, |message| predates_v6(&message).then_some(message)),
        WireVersion::V4 => translated(frame, |message| predates_v6(&message).then_some(OldMessage(message))),
        _ => frame,
    }
}

/// Returns the frame of a host that speaks `version` as this release reads it.
pub(crate) fn from_peer(version: WireVersion, frame: Bytes) -> Bytes {
    match version {
        WireVersion::V4 => translated(frame, |OldMessage(message)| Some(message)),
        _ => frame,
    }
}

fn predates_v6(message: &PeerMessage) -> bool {
    use PeerMessage::{AntiEntropy, Chain, Directory, Epoch, Load, Replication, Share};
    match message {
        Chain(_) | Replication(_) | Directory(_) | Load(_) | Share(_) => true,
        AntiEntropy(_) | Epoch(_) => false,
    }
}

/// What can't be read stays as it is: its receiver says so in its log.
fn translated<From: DeserializeOwned, To: Serialize>(frame: Bytes, translate: fn(From) -> Option<To>) -> Bytes {
    match decode::<Vec<From>>(&frame) {
        Some(messages) => encode(&messages.into_iter().filter_map(translate).collect::<Vec<To>>()),
        None => frame,
    }
}

#[derive(Serialize, Deserialize)]
struct OldMessage(#[serde(with = "OldPeerMessage")] PeerMessage);

#[derive(Serialize, Deserialize)]
#[serde(remote = "PeerMessage")]
enum OldPeerMessage {
    Chain(chain::Message),
    Replication(replication::Message),
    Directory(DirectoryMessage),
    Load(#[serde(with = "OldLoadReport")] LoadReport),
    Share(Share),
    #[serde(skip)]
    AntiEntropy(anti_entropy::Message),
    #[serde(skip)]
    Epoch(epochs::Message),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "LoadReport")]
struct OldLoadReport {
    cpu_permille: u16,
    memory_permille: u16,
    queue_wait_ms: u32,
    activations: u32,
    draining: bool,
    cpu_micros: u32,
    memory_mib: u32,
    #[serde(skip)]
    release: Option<ReleaseNumber>,
}

#[cfg(test)]
mod tests {
    use super::super::tests::one_of_each_kind;
    use super::super::{frame, unframe};
    use super::*;

    /// As a host of the release before has written them.
    const GOLDEN: &str = "0500010701000804040404040404040404040404040404040000000000000000000000000000000000000002020404040404040404040404\
                          040404040409090909090909090909090909090909e80703f4030000000180897a80080464056e6f727468";

    #[test]
    fn frames_of_the_release_before_are_read_and_written() {
        let messages = one_of_each_kind();
        let old = to_peer(WireVersion::V4, frame(&messages));
        let hex: String = old.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, GOLDEN);
        let mut read = messages;
        for message in &mut read {
            if let PeerMessage::Load(report) = message {
                report.release = None;
            }
        }
        assert_eq!(unframe(&from_peer(WireVersion::V4, old)), Some(read));
    }

    #[test]
    fn older_hosts_are_sent_no_anti_entropy() {
        let (n, digests, asked_at) = (Default::default(), vec![1], 0);
        let mut messages = one_of_each_kind();
        messages.insert(
            1,
            PeerMessage::AntiEntropy(anti_entropy::Message::Digests { n, digests, asked_at }),
        );
        assert_eq!(to_peer(WireVersion::V5, frame(&messages)), frame(&one_of_each_kind()));
    }

    #[test]
    fn older_hosts_are_sent_no_epochs() {
        let (incarnation, count) = (1, 1);
        let mut messages = one_of_each_kind();
        let request = epochs::Message::Request(epochs::Counter { incarnation, count });
        messages.insert(1, PeerMessage::Epoch(request));
        for version in [WireVersion::V4, WireVersion::V5, WireVersion::V6] {
            assert_eq!(
                to_peer(version, frame(&messages)),
                to_peer(version, frame(&one_of_each_kind()))
            );
        }
    }

    #[test]
    fn what_cannot_be_read_stays_as_it_is() {
        let garbage = Bytes::from_static(&[0xff; 20]);
        assert_eq!(to_peer(WireVersion::V4, garbage.clone()), garbage);
        assert_eq!(from_peer(WireVersion::V4, garbage.clone()), garbage);
    }
}
