//! Versions of what hosts say to each other, so that a cluster's hosts can be upgraded one by one.
//!
//! The two ends of a connection agree on the newest version that both know, in its TLS handshake. A host speaks every
//! version since V4. Hosts without a common one don't get a connection.
//!
//! The program itself knows the newest version only. Frames are translated at the end of the connection (`older`).
//! RPCs are not: each names its first version, and so does each field that is added to a response (`since`).

use granary_protocol::format_level::FormatLevel;

/// A version of the messages between hosts, and the protocol's name in the handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum WireVersion {
    /// Load reports don't say which release the sender runs.
    V4 = 4,
    /// The version of release 8bdc53f.
    V5,
    /// The version of release b32cbec. It adds kinds of messages, which older peers are not sent.
    V6,
    /// That of 0.4.0. It adds RPCs, batches of calls, epochs, and calls that carry the record of a retried turn.
    V7,
    /// This release's own. It adds the calls of transactions, their holds in statuses and activity, and to the report of a
    /// dry run. It also shows that a host supports format level 4.
    #[default]
    V8,
}

impl WireVersion {
    /// All versions that this release speaks, the newest first.
    pub const ALL: [WireVersion; 5] = [
        WireVersion::V8,
        WireVersion::V7,
        WireVersion::V6,
        WireVersion::V5,
        WireVersion::V4,
    ];

    fn protocol(self) -> &'static [u8] {
        match self {
            WireVersion::V4 => b"granary/4",
            WireVersion::V5 => b"granary/5",
            WireVersion::V6 => b"granary/6",
            WireVersion::V7 => b"granary/7",
            WireVersion::V8 => b"granary/8",
        }
    }

    /// The highest format level that a host supports whose newest version is this one.
    pub(crate) fn format_level(self) -> FormatLevel {
        match self {
            WireVersion::V4 | WireVersion::V5 => FormatLevel::FIRST,
            WireVersion::V6 => FormatLevel::EFFECTS,
            WireVersion::V7 => FormatLevel::EDITIONS,
            WireVersion::V8 => FormatLevel::SESSIONS,
        }
    }

    /// The protocols that a host offers whose newest version is this one, the best first.
    pub(crate) fn protocols(self) -> impl Iterator<Item = Vec<u8>> {
        let known = WireVersion::ALL.into_iter().filter(move |version| *version <= self);
        known.map(|version| version.protocol().to_vec())
    }

    /// The version of an agreed protocol; `None` if the protocol isn't one between hosts of a cluster.
    pub(crate) fn agreed(protocol: &[u8]) -> Option<WireVersion> {
        WireVersion::ALL
            .into_iter()
            .find(|version| version.protocol() == protocol)
    }
}
