//! How a new host joins. The host shows a token's secret and the public half of its key, and gets a certificate for
//! that key and the other hosts' addresses.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use granary_core::id::HostId;
use quinn::{Connection, Endpoint};
use serde::{Deserialize, Serialize};

use super::Quic;
use super::authority::AuthorityError;
use super::identity::{Applicant, Identity, Origin};
use super::names::cluster_name;
use super::tls::first_contact;
use super::token::JoinToken;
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

#[derive(Serialize, Deserialize)]
enum JoinResponse {
    Welcome(Welcome),
    Refused(String),
}

/// Answer to a new host that may join.
#[derive(Serialize, Deserialize)]
struct Welcome {
    /// The authority's certificate for the new host's key.
    certificate: Vec<u8>,
    /// The authority's own certificate.
    root: Vec<u8>,
    hosts: Vec<(HostId, SocketAddr)>,
}

/// Why a host can't join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The host that made the token doesn't answer, or isn't the one that the token names.
    #[error(
        "cannot join through the host at {0} that issued the token: {1}; run `granary token` on a running host to get \
         a new one"
    )]
    Unreachable(SocketAddr, String),
    /// The host that made the token refuses it.
    #[error("the cluster rejected the join token: {0}")]
    Refused(String),
    /// Certificates can't be used here.
    #[error(transparent)]
    Authority(#[from] AuthorityError),
}

/// Joins with a token. Nothing is kept yet. The host that made the token says whether it has expired, by its own clock.
pub(crate) async fn join(token: &JoinToken, host: HostId) -> Result<Identity, JoinError> {
    let any = match token.address {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let unreachable = |why: String| JoinError::Unreachable(token.address, why);
    let applicant = Applicant::new(host)?;
    let config = first_contact(token.fingerprint, token.cluster)?;
    let endpoint = Endpoint::client(any).map_err(|error| unreachable(error.to_string()))?;
    let asked = async {
        let name = cluster_name(token.cluster);
        let connecting = endpoint.connect_with(config, token.address, &name);
        let connection = connecting
            .map_err(|error| error.to_string())?
            .await
            .map_err(|error| error.to_string())?;
        let (mut send, mut receive) = connection.open_bi().await.map_err(|error| error.to_string())?;
        let ask = wire::encode(&JoinRequest {
            host,
            secret: token.secret,
            public_key: applicant.public_key().to_vec(),
        });
        send.write_chunk(ask).await.map_err(|error| error.to_string())?;
        send.finish().map_err(|error| error.to_string())?;
        let reply = receive.read_to_end(MOST).await.map_err(|error| error.to_string())?;
        connection.close(0u32.into(), b"");
        Ok(reply)
    };
    let late = Err("the request timed out".to_owned());
    let reply = tokio::time::timeout(PATIENCE, asked)
        .await
        .unwrap_or(late)
        .map_err(unreachable)?;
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
        Some(JoinResponse::Refused(why)) => Err(JoinError::Refused(why)),
        _ => Err(JoinError::Unreachable(
            token.address,
            "it runs an incompatible release".to_owned(),
        )),
    }
}

/// Answers a host that wants to join.
pub(super) async fn welcome(quic: &Arc<Quic>, connection: Connection) {
    let remote = connection.remote_address();
    let answered = async {
        let (mut send, mut receive) = connection.accept_bi().await.ok()?;
        let ask: JoinRequest = wire::decode(&receive.read_to_end(MOST).await.ok()?)?;
        let reply = judge(quic, remote, &ask).await;
        if matches!(reply, JoinResponse::Refused(_)) {
            tokio::time::sleep(PENALTY).await;
        }
        send.write_chunk(wire::encode(&reply)).await.ok()?;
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

async fn judge(quic: &Arc<Quic>, remote: SocketAddr, ask: &JoinRequest) -> JoinResponse {
    let known = quic.events().hosts();
    if ask.host == quic.me() || known.iter().any(|(host, _)| *host == ask.host) {
        quic.refused(&remote, "the peer tried to join with the ID of a running host");
        let why = format!(
            "host {} is already running in the cluster, so this data directory may be a copy; join with an empty \
             --data directory",
            ask.host
        );
        return JoinResponse::Refused(why);
    }
    let (at, secret, host) = (quic.clone(), ask.secret, ask.host);
    // Taking a token waits for the disk. The network's thread must not: the others would miss this host's signs of
    // life.
    let taken = tokio::task::spawn_blocking(move || at.tokens().take(&secret, host)).await;
    match taken.map_err(io::Error::other).and_then(|taken| taken) {
        Ok(Ok(())) => {}
        Ok(Err(refused)) => {
            quic.refused(&remote, &format!("join token rejected: {refused}"));
            return JoinResponse::Refused(refused.to_string());
        }
        Err(error) => {
            tracing::error!(%error, "cannot write cluster/tokens");
            return JoinResponse::Refused("the issuing host cannot record the token as used; check its log".to_owned());
        }
    }
    // From here on the same host can use the token again.
    if let Err(why) = quic.events().joins(ask.host, remote).await {
        tracing::warn!(%remote, host = %ask.host, why, "not ready to admit a joining host");
        return JoinResponse::Refused(format!(
            "the issuing host is not ready to admit hosts ({why}): try again"
        ));
    }
    let Some(authority) = quic.authority() else {
        return JoinResponse::Refused(
            "the issuing host can no longer admit hosts: create a new token with `granary token`".to_owned(),
        );
    };
    match authority.admit(ask.host, &ask.public_key) {
        Ok(certificate) => {
            tracing::info!(%remote, host = %ask.host, "admitted a joining host");
            let mut hosts = known;
            hosts.push((quic.me(), quic.advertised()));
            JoinResponse::Welcome(Welcome {
                certificate,
                root: authority.certificate().to_vec(),
                hosts,
            })
        }
        Err(error) => {
            tracing::warn!(%remote, host = %ask.host, %error, "a joining host presented no valid public key");
            JoinResponse::Refused(
                "the joining host's key cannot be signed; check that both hosts run compatible releases".to_owned(),
            )
        }
    }
}
