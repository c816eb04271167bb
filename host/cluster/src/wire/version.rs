//! Versions of the peer protocol, so that a cluster's hosts can be upgraded one by one.
//!
//! The two ends of a connection agree on the newest version that both know, in its TLS handshake (ALPN). Hosts without a
//! common one don't get a connection. This release has one version, which it shares with no earlier release.

use granary_protocol::format_level::FormatLevel;

const PREFIX: &str = "granary/";

/// A version of the messages between hosts, and the protocol's name in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WireVersion(u8);

impl WireVersion {
    /// The oldest version that this release speaks.
    const OLDEST: WireVersion = WireVersion(9);
    /// This release's own version.
    pub const NEWEST: WireVersion = WireVersion(9);

    /// The version of the following release. With it, a test's host stands in for that release.
    pub const fn next(self) -> WireVersion {
        WireVersion(self.0 + 1)
    }

    /// The highest format level that a host supports whose newest version is this one. The two rise together, so that the
    /// handshake alone shows whether a peer supports the cluster's level.
    pub(crate) fn format_level(self) -> FormatLevel {
        FormatLevel(FormatLevel::BASELINE.0 + (self.0 - WireVersion::OLDEST.0))
    }

    /// The protocols that a host offers whose newest version is this one, the best first.
    pub(crate) fn protocols(self) -> impl Iterator<Item = Vec<u8>> {
        let numbers = (WireVersion::OLDEST.0..=self.0).rev();
        numbers.map(|number| format!("{PREFIX}{number}").into_bytes())
    }

    /// The version of an agreed protocol; `None` if the protocol isn't one between hosts of a cluster.
    pub(crate) fn agreed(protocol: &[u8]) -> Option<WireVersion> {
        let number = str::from_utf8(protocol).ok()?.strip_prefix(PREFIX)?.parse().ok()?;
        Some(WireVersion(number)).filter(|version| *version >= WireVersion::OLDEST)
    }
}

const _: () = assert!(
    WireVersion::NEWEST.0 - WireVersion::OLDEST.0 == FormatLevel::NEWEST.0 - FormatLevel::BASELINE.0,
    "a new format level needs a new wire version, and the reverse"
);
