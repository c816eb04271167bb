//! How a new host joins. The host presents a token or proves that it knows the cluster secret, and gets a certificate
//! for its public key and the other hosts' addresses.
//!
//! This file has joining by token, and the member's side of both ways. A host with the secret uses `bootstrap`.

pub(super) mod anonymous;
mod bootstrap;
mod exchange;
mod lobby;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use granary_core::id::HostId;
use granary_protocol::format_level::FormatLevel;
use granary_protocol::founding::{Answer, HOSTS_LIMIT};
use quinn::{Connection, ConnectionError, Endpoint, TransportErrorCode};
use serde::{Deserialize, Serialize};

use self::exchange::{Rejection, Request, Response, Role};
use super::Quic;
use super::files::AuthorityError;
use super::identity::{Applicant, Identity, Origin};
use super::incompatible::{incompatible_release, lacks_common_protocol};
use super::names::cluster_name;
use super::tls::first_contact;
use super::token::JoinToken;
use crate::secret::Secret;
use crate::wire;

/// How long a request to join, or its answer, may be.
const MOST: usize = 64 << 10;
/// How long a join may take altogether.
const PATIENCE: Duration = Duration::from_secs(10);
/// Each guess of a secret takes at least this long.
const PENALTY: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
struct JoinRequest {
    host: HostId,
    secret: [u8; 16],
    public_key: Vec<u8>,
}

/// Releases up to 0.5.0 read `Refused` too, so it stays the second variant.
#[derive(Serialize, Deserialize)]
pub(super) enum JoinResponse {
    Welcome(Welcome),
    Refused(String),
    /// The token is valid, and another attempt may succeed.
    NotReady(String),
}

/// Answer to a new host that may join.
#[derive(Serialize, Deserialize)]
pub(super) struct Welcome {
    /// The authority's certificate for the new host's key.
    certificate: Vec<u8>,
    /// The authority's own certificate.
    root: Vec<u8>,
    hosts: Vec<(HostId, SocketAddr)>,
}

/// Why a host can't join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The host that made the token does not respond or is not ready. Another attempt may succeed.
    #[error(
        "cannot join through the host at {0} that issued the token: {1}; start that host, or run `granary token` on a \
         running host to get a new one"
    )]
    Unavailable(SocketAddr, String),
    /// The host at the token's address is not the one that the token names, or is incompatible.
    #[error(
        "cannot join through the host at {0} that issued the token: {1}; run `granary token` on a running host to get \
         a new one"
    )]
    Unreachable(SocketAddr, String),
    /// The host at the token's address runs a release that shares no protocol with this one. The token is not used up.
    #[error("cannot join through the host at {0}: {why}", why = incompatible_release())]
    Incompatible(SocketAddr),
    /// The host that made the token refuses it.
    #[error("the cluster rejected the join token: {0}")]
    Refused(String),
    /// Certificates can't be used here.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
}

/// Joins with a token. Nothing is kept yet. The host that made the token says whether it has expired, by its own clock.
pub(crate) async fn join(token: &JoinToken, host: HostId) -> Result<Identity, JoinError> {
    join_supporting(FormatLevel::NEWEST, token, host).await
}

pub(super) async fn join_supporting(
    level: FormatLevel,
    token: &JoinToken,
    host: HostId,
) -> Result<Identity, JoinError> {
    let any = match token.address {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let unreachable = |why: String| JoinError::Unreachable(token.address, why);
    let unavailable = |why: &str| JoinError::Unavailable(token.address, why.to_owned());
    let applicant = Applicant::new(host)?;
    let config = first_contact(token.fingerprint, token.cluster, level)?;
    let endpoint = Endpoint::client(any).map_err(|error| unreachable(error.to_string()))?;
    let asked = async {
        let name = cluster_name(token.cluster);
        let connecting = endpoint.connect_with(config, token.address, &name);
        let connecting = connecting.map_err(|error| unreachable(error.to_string()))?;
        let connection = connecting.await.map_err(|end| failure(token.address, &end))?;
        let ask = wire::encode(&JoinRequest {
            host,
            secret: token.secret,
            public_key: applicant.public_key().to_vec(),
        });
        let reply = exchange::round_trip(&connection, ask).await;
        connection.close(0u32.into(), b"");
        reply.ok_or_else(|| unavailable("the connection was lost"))
    };
    let late = Err(unavailable("the request timed out"));
    let reply = tokio::time::timeout(PATIENCE, asked).await.unwrap_or(late)?;
    endpoint.wait_idle().await;
    match wire::decode(&reply) {
        Some(JoinResponse::Welcome(welcome)) if blake3::hash(&welcome.root) == token.fingerprint => {
            let Welcome {
                certificate,
                root,
                hosts,
            } = welcome;
            let admitted = applicant.admitted(token.cluster, Origin::Joined, root, certificate);
            let unlike = |_| {
                JoinError::Unreachable(
                    token.address,
                    "the certificate it issued does not match the request".to_owned(),
                )
            };
            let mut identity = admitted.map_err(unlike)?;
            identity.welcomed(token, hosts);
            Ok(identity)
        }
        Some(JoinResponse::NotReady(why)) => Err(unavailable(&why)),
        Some(JoinResponse::Refused(why)) => Err(JoinError::Refused(why)),
        _ => Err(JoinError::Unreachable(
            token.address,
            "it runs an incompatible release".to_owned(),
        )),
    }
}

/// Classifies a failed handshake. A TLS or protocol error would only happen again.
fn failure(address: SocketAddr, end: &ConnectionError) -> JoinError {
    if lacks_common_protocol(end) {
        return JoinError::Incompatible(address);
    }
    let is_permanent = match end {
        ConnectionError::TransportError(_) | ConnectionError::VersionMismatch => true,
        // A host that is stopping or overloaded refuses the connection or closes it.
        ConnectionError::ConnectionClosed(close) => ![
            TransportErrorCode::CONNECTION_REFUSED,
            TransportErrorCode::APPLICATION_ERROR,
        ]
        .contains(&close.error_code),
        _ => false,
    };
    if is_permanent {
        JoinError::Unreachable(address, end.to_string())
    } else {
        JoinError::Unavailable(address, end.to_string())
    }
}

impl Quic {
    /// Admits hosts that prove knowledge of this secret. Call it before [`Quic::serve`].
    pub(crate) fn accept_secret(&self, secret: Secret) {
        self.tokens().secret.get_or_init(|| secret);
    }
}

/// Tells a joining host of release 0.5.0 or earlier what to do, without reading its request. One that joins with the
/// cluster secret cannot decode this, and keeps waiting.
pub(super) async fn refuse_earlier_release(quic: &Quic, connection: Connection) {
    let remote = connection.remote_address();
    quic.refusals.note_incompatible(remote);
    let responded = async {
        let (mut send, _request) = connection.accept_bi().await.ok()?;
        let refusal = JoinResponse::Refused(incompatible_release());
        send.write_chunk(wire::encode(&refusal)).await.ok()?;
        send.finish().ok()?;
        Some(connection.closed().await)
    };
    if tokio::time::timeout(PATIENCE, responded).await.ok().flatten().is_none() {
        connection.close(0u32.into(), b"");
    }
}

/// Answers a host that wants to join. `supported` is the highest format level of its release.
pub(super) async fn welcome(quic: &Arc<Quic>, connection: Connection, supported: FormatLevel) {
    let remote = connection.remote_address();
    let answered = async {
        let (mut send, mut receive) = connection.accept_bi().await.ok()?;
        let request = receive.read_to_end(MOST).await.ok()?;
        let response = if request.starts_with(exchange::MAGIC) {
            match by_secret(quic, &connection, &request, supported).await {
                Ok(response) => response,
                Err(rejection) => {
                    quic.refused(&remote, &rejection.to_string());
                    rejection.close(&connection).await;
                    return Some(());
                }
            }
        } else {
            wire::encode(
                &match by_token(quic, remote, &wire::decode(&request)?, supported).await {
                    Ok(response) => response,
                    Err(why) => {
                        tokio::time::sleep(PENALTY).await;
                        JoinResponse::Refused(why)
                    }
                },
            )
        };
        send.write_chunk(response).await.ok()?;
        send.finish().ok()?;
        // The new host closes after it has read the answer.
        connection.closed().await;
        Some(())
    };
    if tokio::time::timeout(PATIENCE, answered).await.ok().flatten().is_none() {
        quic.refused(&remote, "the peer did not complete its join request");
        connection.close(0u32.into(), b"");
    }
}

async fn by_secret(
    quic: &Quic,
    connection: &Connection,
    request: &[u8],
    supported: FormatLevel,
) -> Result<Bytes, Rejection> {
    let secret = quic.tokens().secret.get().ok_or(Rejection::NoSecret)?;
    let (cluster, remote) = (quic.cluster(), connection.remote_address());
    let response = match exchange::open(connection, secret, Role::Client, request)? {
        Request::Status { .. } => {
            let admits = quic.authority().is_some();
            let hosts = quic.events().hosts().into_iter().take(HOSTS_LIMIT);
            Response::Status {
                answer: Answer::Member { cluster, admits },
                peers: hosts.map(|(_, address)| address).collect(),
            }
        }
        Request::Join { host, public_key } => {
            let hosts = check_level(quic, remote, supported).and_then(|()| running_hosts(quic, remote, host));
            let admitted = match hosts {
                Ok(hosts) => admit(quic, remote, (host, &public_key), hosts).await,
                Err(why) => Err(why),
            };
            match admitted {
                Ok(JoinResponse::Welcome(welcome)) => Response::Admitted { cluster, welcome },
                Ok(JoinResponse::Refused(why) | JoinResponse::NotReady(why)) | Err(why) => Response::Refused(why),
            }
        }
    };
    Ok(exchange::seal(connection, secret, Role::Server, &response))
}

async fn by_token(
    quic: &Arc<Quic>,
    remote: SocketAddr,
    ask: &JoinRequest,
    supported: FormatLevel,
) -> Result<JoinResponse, String> {
    check_level(quic, remote, supported)?;
    let hosts = running_hosts(quic, remote, ask.host)?;
    let (at, secret, host) = (quic.clone(), ask.secret, ask.host);
    // Taking a token waits for the disk. The network's thread must not: the others would miss this host's signs of
    // life.
    let taken = tokio::task::spawn_blocking(move || at.tokens().take(&secret, host)).await;
    match taken.map_err(io::Error::other).and_then(|taken| taken) {
        // From here on the same host can use the token again.
        Ok(Ok(())) => admit(quic, remote, (host, &ask.public_key), hosts).await,
        Ok(Err(refused)) => {
            quic.refused(&remote, &format!("join token rejected: {refused}"));
            Err(refused.to_string())
        }
        Err(error) => {
            tracing::error!(%error, "cannot write cluster/tokens");
            Err("the issuing host cannot record the token as used; check its log".to_owned())
        }
    }
}

fn check_level(quic: &Quic, remote: SocketAddr, supported: FormatLevel) -> Result<(), String> {
    let level = quic.format_level();
    if level.admits(supported) {
        return Ok(());
    }
    quic.refused(
        &remote,
        "the joining host's release is too old for the cluster's format level",
    );
    Err(format!(
        "the cluster is at format level {level}, but this release only supports level {supported}: upgrade this host and \
         join again"
    ))
}

/// Returns the running hosts, including this one. Fails if `joining` is among them.
fn running_hosts(quic: &Quic, remote: SocketAddr, joining: HostId) -> Result<Vec<(HostId, SocketAddr)>, String> {
    let mut hosts = quic.events().hosts();
    hosts.push((quic.me(), quic.advertised()));
    if hosts.iter().any(|(host, _)| *host == joining) {
        quic.refused(&remote, "the peer tried to join with the ID of a running host");
        return Err(format!(
            "host {joining} is already running in the cluster, so this data directory may be a copy; join with an \
             empty --data directory"
        ));
    }
    Ok(hosts)
}

/// Issues a certificate to a host that has been authenticated.
async fn admit(
    quic: &Quic,
    remote: SocketAddr,
    (host, public_key): (HostId, &[u8]),
    hosts: Vec<(HostId, SocketAddr)>,
) -> Result<JoinResponse, String> {
    if let Err(why) = quic.events().joins(host, remote).await {
        tracing::warn!(%remote, %host, why, "not ready to admit a joining host");
        let why = format!("the issuing host is not ready to admit hosts ({why}): try again");
        return Ok(JoinResponse::NotReady(why));
    }
    let authority = quic
        .authority()
        .ok_or("the issuing host can no longer admit hosts: create a new token with `granary token`")?;
    let certificate = authority.admit(host, public_key).map_err(|error| {
        tracing::warn!(%remote, %host, %error, "a joining host presented no valid public key");
        "the joining host's key cannot be signed; check that both hosts run compatible releases"
    })?;
    tracing::info!(%remote, %host, "admitted a joining host");
    Ok(JoinResponse::Welcome(Welcome {
        certificate,
        root: authority.certificate().to_vec(),
        hosts,
    }))
}
