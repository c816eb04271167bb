//! When a member may set its damaged or outdated directory aside, and rejoin as a new host.
//!
//! It may if the cluster can do without that directory: every slot and the configuration have a quorum on other hosts.
//! A copy of the directory has the same certificate as its original, so the certificate alone gets no join token. The
//! host must also be at its old address, or have the cluster secret.

use std::path::Path;
use std::time::{Duration, Instant};

use granary_core::id::HostId;
use quinn::Endpoint;
use tokio::task::JoinSet;

use super::addresses::resolve;
use super::config::ClusterConfig;
use super::handle::FOLDER;
use super::keys::Keys;
use super::membership_thread::read_book;
use super::transport::quic::{Applying, Consent};

/// Long enough for a host that is stopped before it has joined.
const TOKEN_LIFETIME: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// How long the host asks. The members need a few seconds to notice that its last process has ended.
const TIMEOUT: Duration = Duration::from_secs(15);

/// How long it asks while no member responds.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(500);

/// How many members are asked.
const ASKED: usize = 8;

/// A member's response to `host`.
pub(super) async fn consent(keys: &Keys, host: HostId, is_at_home: bool) -> Consent {
    let cluster = &keys.cluster_task;
    let (me, others) = (keys.quic.me(), cluster.others());
    let config = cluster.config().ok_or("the member has no configuration yet")?;
    if host == me || others.contains(&host) {
        return Err("another process is running as this host, so this directory is a copy".to_owned());
    }
    let is_there = |other: HostId| other == me || others.contains(&other);
    let needed = cluster.availability(is_there).needed.get(&host).copied().unwrap_or(0);
    if needed > 0 {
        return Err(format!(
            "{needed} slots have no quorum without this host: start the hosts that are down"
        ));
    }
    if config.voters.iter().filter(|voter| is_there(**voter)).count() < config.voter_quorum() {
        return Err("a majority of the voters is down: start them".to_owned());
    }
    if cluster.has_damage() {
        return Err("other replicas are damaged or still catching up".to_owned());
    }
    keys.quic.note_estranged(host, None);
    tracing::warn!(%host, "a host is setting its damaged or outdated data directory aside");
    match is_at_home {
        true => keys.token(TOKEN_LIFETIME).await.map(Some),
        false => Ok(None),
    }
}

/// The host that a data directory belongs to, according to its certificate.
pub fn certified_host(data: &Path) -> Option<HostId> {
    Some(Applying::open(&data.join(FOLDER)).ok()??.host())
}

/// Asks the members whether the host of `data` may set it aside. Returns the token with which the next host joins,
/// which is empty if that has the cluster secret.
pub async fn ask_to_replace(data: &Path, config: &ClusterConfig) -> Result<String, String> {
    let folder = data.join(FOLDER);
    let applying = Applying::open(&folder).ok().flatten();
    let applying = std::sync::Arc::new(applying.ok_or("the host has no readable certificate to ask its cluster with")?);
    // From the cluster port, which shows that no earlier process of this host has it.
    let endpoint =
        Endpoint::client(config.listen).map_err(|error| format!("cannot use UDP {}: {error}", config.listen))?;
    let (began, mut refusal) = (Instant::now(), None);
    let token = 'asking: loop {
        let mut addresses = Vec::new();
        for seed in &config.seeds {
            addresses.extend(resolve(seed).await.unwrap_or_default());
        }
        let book = read_book(&folder)
            .into_iter()
            .filter(|(host, _)| *host != applying.host());
        let addresses = book
            .map(|(_, address)| address)
            .take(ASKED)
            .chain(addresses.into_iter().take(ASKED));
        let ask = |address| {
            let (applying, endpoint) = (applying.clone(), endpoint.clone());
            async move { applying.ask(&endpoint, address).await }
        };
        let mut asked: JoinSet<_> = addresses.map(ask).collect();
        while let Some(response) = asked.join_next().await {
            match response.ok().flatten() {
                Some(Ok(_)) if config.secret.is_some() => break 'asking Ok(String::new()),
                Some(Ok(Some(token))) => break 'asking Ok(token),
                Some(Ok(None)) => {
                    refusal = Some("it has another address than before, and no cluster secret".to_owned())
                }
                Some(Err(why)) => refusal = Some(why),
                None => {}
            }
        }
        if began.elapsed() >= if refusal.is_some() { TIMEOUT } else { SILENCE_TIMEOUT } {
            break Err(refusal.unwrap_or_else(|| "no member of its cluster has responded".to_owned()));
        }
        tokio::time::sleep(PAUSE).await;
    };
    endpoint.close(0u32.into(), b"");
    endpoint.wait_idle().await;
    token
}
