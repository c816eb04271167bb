//! Which hosts are believed: those with certificates of an authority that this host believes, or, on first contact,
//! that a token names.
//!
//! A host's certificate names the host and its cluster (`HOST.CLUSTER.granary`) and its life
//! (`LIFE.life.HOST.CLUSTER.granary`). The host's own key signs it. The authority signs that key for names below
//! `HOST.CLUSTER.granary` only, so no host can pass for another one. A dialler of a host expects its name. A dialler of
//! an address takes any host of the cluster and looks which one it is. TLS is 1.3 only, without resumption:
//! certificates are checked each time.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use granary_core::id::HostId;
use granary_protocol::configuration::config::ClusterId;
use granary_protocol::format_level::FormatLevel;
use granary_protocol::membership::Life;
use quinn::crypto::rustls::{HandshakeData, NoInitialCipherSuite, QuicClientConfig, QuicServerConfig};
use quinn::{AckFrequencyConfig, ClientConfig, Connection, IdleTimeout, ServerConfig, TransportConfig, VarInt};
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use rustls::version;

use super::files::AuthorityError;
use super::identity::{Identity, Leaf};
use super::names::{cluster_name, host_name};
use super::verifier::{Believed, HostVerifier, OwnTime, store};
use crate::wire::WireVersion;

/// The name of the protocol for joining, before its version.
const JOIN: &str = "granary-join/";
/// The version of that protocol at [`FormatLevel::BASELINE`]. It rises with the level that a host supports.
const JOIN_BASELINE: u8 = 7;
/// What the releases from 8bdc53f to 0.5.0 offer and accept for a join. It is accepted only to say why the host is refused.
const EARLIER_JOIN: &[u8] = b"granary-join/3";
/// Preferred to [`EARLIER_JOIN`], which shows a starting member that this host is upgraded. It has no messages.
const RELEASE_PROBE: &[u8] = b"granary-probe/1";
/// Protocol of a hop to or from a relay.
const HOP: &[u8] = b"granary-relay/2";
/// Protocol in which a host asks to be replaced. A host must not set its directory aside on the word of a member that it
/// cannot join, so releases up to 0.5.0 have another version.
const REPLACE: &[u8] = b"granary-replace/2";

/// Send and receive window of a hop. Bounds what a relay holds when one side of a circuit is slow.
const HOP_WINDOW: u32 = 256 << 10;
/// A connection on which nothing is heard for this long is over.
const IDLE: Duration = Duration::from_secs(3);
/// Time between signs of life on a quiet connection.
const KEEP_ALIVE: Duration = Duration::from_millis(800);
/// Connections between peers have a watchdog. Their own idle timeout is only a backstop, and their keep-alive packets only
/// keep firewalls open. QUIC uses the shorter timeout of the two ends.
const QUIET_IDLE: Duration = Duration::from_secs(30);
const QUIET_KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Packets that a peer takes before it acknowledges them, fewer than a first congestion window. Frames go one way on a
/// connection, so each acknowledgement is a datagram of its own.
const UNACKNOWLEDGED_MOST: u32 = 8;
/// How long a peer waits for so many: what a round trip costs while losses keep the congestion window below that.
const ACK_DELAY: Duration = Duration::from_millis(10);
/// A packet is lost once it is this many round trips old and a later one has arrived, or this many packets behind. With
/// RFC 9002's 9/8 and 3, mere reordering shrinks the congestion window to its minimum, and quinn never undoes that. These
/// are like the widest reordering window of TCP's RACK (RFC 8985).
const LOSS_ROUND_TRIPS: f32 = 2.0;
const LOSS_PACKETS: u32 = 1024;
/// How many questions a peer may ask at once.
const QUESTIONS_MOST: u32 = 1024;
/// How many streams of frames a peer may have.
const FRAME_STREAMS_MOST: u32 = 4;
/// How many bytes may be on their way in, all streams of a connection together.
const WINDOW: u32 = 32 << 20;
/// How many bytes may be on their way in from a stranger.
pub(super) const STRANGERS_WINDOW: u32 = 64 << 10;
/// How many bytes of datagrams may wait to be read.
const DATAGRAMS: usize = 64 << 10;
/// How many connections may wait for a first look.
const INCOMING_MOST: usize = 256;

/// The TLS settings for an identity.
#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) server: ServerConfig,
    pub(super) client: ClientConfig,
    /// For dialling a hop of a relayed circuit.
    pub(super) hop: ClientConfig,
    /// For asking to be replaced.
    pub(super) replace: ClientConfig,
}

impl Credentials {
    /// Makes a certificate for a start of this host, and the settings that use it. `wire` is the newest form of messages
    /// that the host speaks.
    pub(super) fn new(identity: &Identity, life: Life, wire: WireVersion) -> Result<Credentials, AuthorityError> {
        let Leaf { chain, key } = identity.leaf(life)?;
        let roots = Arc::new(store(identity.roots())?);
        let provider = Arc::new(granary_base::tls::provider());
        let verifier = HostVerifier {
            believed: Believed::These(roots.clone()),
            any: cluster_name(identity.cluster),
            provider: provider.clone(),
        };
        let client = rustls::ClientConfig::builder_with_details(provider.clone(), Arc::new(OwnTime))
            .with_protocol_versions(&[&version::TLS13])
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(unusable)?;

        // A new host has no certificate yet: the protocol that it speaks decides what it may do without one.
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .allow_unauthenticated()
            .build()
            .map_err(|_| AuthorityError::Damaged)?;
        let mut server = rustls::ServerConfig::builder_with_details(provider, Arc::new(OwnTime))
            .with_protocol_versions(&[&version::TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)
            .map_err(unusable)?;
        server.alpn_protocols = wire.protocols().chain(join_protocols(wire.format_level())).collect();
        server
            .alpn_protocols
            .extend([HOP, REPLACE, RELEASE_PROBE, EARLIER_JOIN].map(<[u8]>::to_vec));
        server.send_tls13_tickets = 0;
        let server = QuicServerConfig::try_from(server).map_err(|_: NoInitialCipherSuite| AuthorityError::Damaged)?;
        let mut server = ServerConfig::with_crypto(Arc::new(server));
        server
            .transport_config(Arc::new(quiet(for_strangers())))
            .max_incoming(INCOMING_MOST)
            .incoming_buffer_size(u64::from(STRANGERS_WINDOW))
            .incoming_buffer_size_total(16 * u64::from(STRANGERS_WINDOW));
        let mut hop = quic_client(client.clone(), vec![HOP.to_vec()])?;
        hop.transport_config(Arc::new(for_hops()));
        let replace = quic_client(client.clone(), vec![REPLACE.to_vec()])?;
        let mut client = quic_client(client, wire.protocols().collect())?;
        client.transport_config(Arc::new(quiet(for_peers())));
        Ok(Credentials {
            server,
            client,
            hop,
            replace,
        })
    }
}

/// Settings of a host that has nothing but an authority's fingerprint.
pub(super) fn first_contact(
    fingerprint: [u8; 32],
    cluster: ClusterId,
    supported: FormatLevel,
) -> Result<ClientConfig, AuthorityError> {
    without_certificate(Believed::Fingerprint(fingerprint), cluster, join_protocols(supported))
}

/// Settings with which a member finds out whether a peer runs an earlier release. It shows no certificate, so the peer
/// does not take the connection for a start of this host.
pub(super) fn release_probe(identity: &Identity) -> Result<ClientConfig, AuthorityError> {
    let believed = Believed::These(Arc::new(store(identity.roots())?));
    without_certificate(
        believed,
        identity.cluster,
        vec![RELEASE_PROBE.to_vec(), EARLIER_JOIN.to_vec()],
    )
}

fn without_certificate(
    believed: Believed,
    cluster: ClusterId,
    protocols: Vec<Vec<u8>>,
) -> Result<ClientConfig, AuthorityError> {
    let provider = Arc::new(granary_base::tls::provider());
    let verifier = HostVerifier {
        believed,
        any: cluster_name(cluster),
        provider: provider.clone(),
    };
    let config = rustls::ClientConfig::builder_with_details(provider, Arc::new(OwnTime))
        .with_protocol_versions(&[&version::TLS13])
        .map_err(unusable)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    quic_client(config, protocols)
}

/// The versions of the protocol for joining that a host offers, the best first.
pub(super) fn join_protocols(supported: FormatLevel) -> Vec<Vec<u8>> {
    let versions = JOIN_BASELINE..=JOIN_BASELINE + (supported.0 - FormatLevel::BASELINE.0);
    versions
        .rev()
        .map(|version| format!("{JOIN}{version}").into_bytes())
        .collect()
}

/// The level that a host supports which joins with this protocol.
fn join_level(protocol: &[u8]) -> Option<FormatLevel> {
    let version: u8 = str::from_utf8(protocol).ok()?.strip_prefix(JOIN)?.parse().ok()?;
    Some(FormatLevel(
        FormatLevel::BASELINE.0 + version.checked_sub(JOIN_BASELINE)?,
    ))
}

fn quic_client(mut config: rustls::ClientConfig, protocols: Vec<Vec<u8>>) -> Result<ClientConfig, AuthorityError> {
    config.alpn_protocols = protocols;
    config.resumption = Resumption::disabled();
    let config = QuicClientConfig::try_from(config).map_err(|_: NoInitialCipherSuite| AuthorityError::Damaged)?;
    let mut client = ClientConfig::new(Arc::new(config));
    client.transport_config(Arc::new(for_peers()));
    Ok(client)
}

fn unusable(_: rustls::Error) -> AuthorityError {
    AuthorityError::Damaged
}

/// Settings among hosts that know each other.
fn for_peers() -> TransportConfig {
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(UNACKNOWLEDGED_MOST))
        .max_ack_delay(Some(ACK_DELAY));
    let mut transport = TransportConfig::default();
    transport
        .ack_frequency_config(Some(acks))
        .time_threshold(LOSS_ROUND_TRIPS)
        .packet_threshold(LOSS_PACKETS)
        .max_idle_timeout(IdleTimeout::try_from(IDLE).ok())
        .keep_alive_interval(Some(KEEP_ALIVE))
        .initial_rtt(Duration::from_millis(30))
        .max_concurrent_bidi_streams(VarInt::from_u32(QUESTIONS_MOST))
        .max_concurrent_uni_streams(VarInt::from_u32(FRAME_STREAMS_MOST))
        .stream_receive_window(VarInt::from_u32(WINDOW / 2))
        .receive_window(VarInt::from_u32(WINDOW))
        .send_window(u64::from(WINDOW))
        .datagram_receive_buffer_size(Some(DATAGRAMS));
    transport
}

fn quiet(mut transport: TransportConfig) -> TransportConfig {
    transport
        .max_idle_timeout(IdleTimeout::try_from(QUIET_IDLE).ok())
        .keep_alive_interval(Some(QUIET_KEEP_ALIVE));
    transport
}

/// Returns the settings for a dialler that isn't known yet: one question, and little memory.
fn for_strangers() -> TransportConfig {
    let mut transport = for_peers();
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .receive_window(VarInt::from_u32(STRANGERS_WINDOW));
    transport
}

/// Returns the settings for dialling a hop: the other side opens no streams.
fn for_hops() -> TransportConfig {
    let mut transport = for_strangers();
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .receive_window(VarInt::from_u32(HOP_WINDOW))
        .send_window(u64::from(HOP_WINDOW));
    transport
}

/// Gives an accepted connection a hop's limits.
pub(super) fn welcome_hop(connection: &Connection) {
    connection.set_receive_window(VarInt::from_u32(HOP_WINDOW));
    connection.set_send_window(u64::from(HOP_WINDOW));
}

/// Gives a connection a peer's limits.
pub(super) fn welcome_peer(connection: &Connection) {
    connection.set_receive_window(VarInt::from_u32(WINDOW));
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(QUESTIONS_MOST));
    connection.set_max_concurrent_uni_streams(VarInt::from_u32(FRAME_STREAMS_MOST));
}

/// What the two ends of a connection have agreed to speak.
pub(super) enum Protocol {
    /// A host that supports this format level wants to join.
    Join(FormatLevel),
    /// The other host runs release 0.5.0 or an earlier one. If it has dialled, it wants to join.
    EarlierJoin,
    /// Both are hosts of a cluster.
    Peers(WireVersion),
    /// Both are hosts of a cluster, and the connection carries a tunnel.
    Hop,
    /// A host with a damaged or outdated directory asks to be replaced.
    Replace,
}

/// Returns the agreed protocol, unless that is [`RELEASE_PROBE`].
pub(super) fn protocol(connection: &Connection) -> Option<Protocol> {
    let data = connection.handshake_data()?.downcast::<HandshakeData>().ok()?;
    match data.protocol?.as_slice() {
        HOP => Some(Protocol::Hop),
        REPLACE => Some(Protocol::Replace),
        EARLIER_JOIN => Some(Protocol::EarlierJoin),
        other => (join_level(other).map(Protocol::Join)).or_else(|| WireVersion::agreed(other).map(Protocol::Peers)),
    }
}

/// Returns the form of messages that the two hosts have agreed on.
pub(super) fn wire_version(connection: &Connection) -> WireVersion {
    match protocol(connection) {
        Some(Protocol::Peers(version)) => version,
        Some(Protocol::Join(_) | Protocol::EarlierJoin | Protocol::Hop | Protocol::Replace) | None => {
            WireVersion::NEWEST
        }
    }
}

/// Returns the host in the other side's certificate: one of this cluster's, as the handshake has verified.
pub(super) fn host_of(connection: &Connection, cluster: ClusterId) -> Option<HostId> {
    named(connection, &format!(".{}", cluster_name(cluster)))
}

/// Returns the life in the other side's certificate.
pub(super) fn life_of(connection: &Connection, cluster: ClusterId) -> Option<Life> {
    let host = host_of(connection, cluster)?;
    named(connection, &format!(".life.{}", host_name(host, cluster)))
}

/// Returns the part before `suffix` in one of the names that the other side has shown.
fn named<T: FromStr>(connection: &Connection, suffix: &str) -> Option<T> {
    let identity = connection.peer_identity()?;
    let chain = identity.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    let leaf = webpki::EndEntityCert::try_from(chain.first()?).ok()?;
    leaf.valid_dns_names()
        .find_map(|name| name.strip_suffix(suffix)?.parse().ok())
}
