//! A host whose directory is damaged or outdated asks a member whether it may set that directory aside.
//!
//! The host shows its old certificate, but the connection is not one between peers: nothing on it counts as a sign of
//! life or as a vote.
//!
//! **Not here:** when a member agrees (`crate::replacement`).

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use granary_core::id::{HostId, Lsn};
use granary_protocol::membership::Life;
use quinn::{Connection, Endpoint};

use super::Quic;
use super::files::AuthorityError;
use super::identity::Identity;
use super::names::cluster_name;
use super::tls::{Credentials, host_of};
use crate::wire::{self, WireVersion};

const TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES: usize = 4 << 10;

/// A join token if the host is still at its old address, or else why it must keep its directory.
pub(crate) type Consent = Result<Option<String>, String>;

/// Asks members under the identity in a cluster's folder.
pub(crate) struct Applying {
    identity: Identity,
    credentials: Credentials,
}

impl Applying {
    /// `None` if the folder has no identity.
    pub(crate) fn open(folder: &Path) -> Result<Option<Applying>, AuthorityError> {
        let Some(identity) = Identity::read(folder)? else {
            return Ok(None);
        };
        let life = Life {
            incarnation: 0,
            draw: 0,
            began: Lsn(0),
        };
        let credentials = Credentials::new(&identity, life, WireVersion::NEWEST)?;
        Ok(Some(Applying { identity, credentials }))
    }

    pub(crate) fn host(&self) -> HostId {
        self.identity.host
    }

    /// The response of the member at `address`, if there is one.
    pub(crate) async fn ask(&self, endpoint: &Endpoint, address: SocketAddr) -> Option<Consent> {
        let asked = async {
            let (config, name) = (self.credentials.replace.clone(), cluster_name(self.identity.cluster));
            let connection = endpoint.connect_with(config, address, &name).ok()?.await.ok()?;
            let response = connection
                .accept_uni()
                .await
                .ok()?
                .read_to_end(RESPONSE_BYTES)
                .await
                .ok()?;
            connection.close(0u32.into(), b"");
            wire::decode(&response)
        };
        tokio::time::timeout(TIMEOUT, asked).await.ok()?
    }
}

/// Responds to a host that asks to be replaced.
pub(super) async fn respond(quic: &Quic, connection: Connection) {
    let remote = connection.remote_address();
    let Some(host) = host_of(&connection, quic.cluster()) else {
        quic.refused(&remote, "the peer presented no certificate from this cluster");
        return connection.close(0u32.into(), b"");
    };
    let is_same =
        |known: SocketAddr| (known.ip().to_canonical(), known.port()) == (remote.ip().to_canonical(), remote.port());
    let consent = quic.events().replaces(host, quic.address(host).is_some_and(is_same));
    let responded = async {
        let response = wire::encode(&consent.await);
        let mut stream = connection.open_uni().await.ok()?;
        stream.write_chunk(response).await.ok()?;
        stream.finish().ok()?;
        Some(connection.closed().await)
    };
    // The host asks again if it gets no response.
    let _ = tokio::time::timeout(TIMEOUT, responded).await;
}
