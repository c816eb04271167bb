//! Finds peers that still run 0.5.0 or an earlier release, before a member upgrades its data directory.
//!
//! The member offers two protocols in a TLS handshake, and the peer's choice shows its release. A failed handshake would
//! not do as evidence: an old address may by now belong to a host of another cluster, which must not block the start.
//!
//! 2f1b95c accepts neither protocol, and is not found.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use quinn::Endpoint;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::identity::Identity;
use super::incompatible::incompatible_release;
use super::names::cluster_name;
use super::tls::{Protocol, protocol, release_probe};
use crate::addresses::resolve;
use crate::config::ClusterConfig;
use crate::handle::FOLDER;
use crate::membership_thread::read_book;

/// How long peers have to respond, which is how long one that is down delays the start.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Fails if a host of this member's cluster responds with an earlier protocol, at a stored address or at a seed. Writes
/// nothing, and leaves a damaged identity for the start to report.
pub async fn check_peer_releases(data: &Path, config: &ClusterConfig) -> Result<(), String> {
    let folder = data.join(FOLDER);
    let Ok(Some(identity)) = Identity::read(&folder) else {
        return Ok(());
    };
    let local = SocketAddr::new(config.listen.ip(), 0);
    let mut endpoint = Endpoint::client(local).map_err(|error| format!("cannot use UDP {local}: {error}"))?;
    endpoint.set_default_client_config(release_probe(&identity).map_err(|error| error.to_string())?);
    let probe = |address| {
        let connecting = endpoint.connect(address, &cluster_name(identity.cluster));
        async move {
            let connection = connecting.ok()?.await.ok()?;
            matches!(protocol(&connection)?, Protocol::EarlierJoin).then_some(address)
        }
    };

    // The stored addresses are dialled first, so that a slow resolver cannot use up their time.
    let deadline = Instant::now() + TIMEOUT;
    let stored = read_book(&folder).into_iter().map(|(_, address)| address);
    let mut probes: JoinSet<_> = stored.map(probe).collect();
    for seed in &config.seeds {
        if let Ok(Ok(addresses)) = timeout_at(deadline, resolve(seed)).await {
            probes.extend(addresses.into_iter().map(probe));
        }
    }
    while let Ok(Some(probed)) = timeout_at(deadline, probes.join_next()).await {
        if let Ok(Some(address)) = probed {
            return Err(format!(
                "cannot start beside the host at {address}: {}. The data directory is unchanged, so the previous binary \
                 can still use it",
                incompatible_release()
            ));
        }
    }
    Ok(())
}
