//! How a host gets its identity in a cluster: from its folder, from another host by a token or the cluster secret, or by
//! founding a cluster.
//!
//! The identity is on the disk before the host speaks to others. Its file also holds the origin, so that a host that
//! crashes while it joins never takes itself for a founder.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use granary_base::clock::wall_millis;
use granary_core::id::HostId;
use granary_protocol::configuration::config::ClusterId;
use granary_protocol::format_level::FormatLevel;
use granary_storage::{RESTORED, Storage, StorageError, type_config};

use super::config::ClusterConfig;
use super::error::MemberError;
use super::format;
use super::handle::FOLDER;
use super::membership_thread::read_book;
use super::persistence::journal;
use super::secret::Secret;
use super::startup::Startup;
use super::transport::quic::{Authority, AuthorityError, Identity, JoinError, JoinToken, NoToken, Origin, join};

/// The pause between attempts to join with a token.
const JOIN_PAUSE: Duration = Duration::from_secs(1);

/// A host that has its identity.
pub(super) struct Entered {
    pub(super) identity: Identity,
    /// The addresses of the hosts that it met, if it has just entered by the cluster secret or a shared store.
    pub(super) met: Option<Vec<SocketAddr>>,
}

/// Returns this host's identity, after joining or founding a cluster if it has none. The identity is on the disk by
/// then. May wait until `config.startup` is cancelled.
pub(super) async fn enter(data: &Path, config: &ClusterConfig, storage: &dyn Storage) -> Result<Entered, MemberError> {
    let known = known(&data.join(FOLDER), storage.host())?;
    // A founder that never took part has admitted nobody, so nothing depends on its cluster.
    let is_member = was_cluster_member(data) || known.as_ref().is_some_and(|known| known.origin == Origin::Joined);
    let entering = async {
        match &config.secret {
            Some(secret) if !is_member => by_secret(data, config, storage, secret, known).await,
            // A member that has lost its identity file must neither found a cluster nor vote for one.
            Some(_) if known.is_none() && config.join.is_none() => Err(AuthorityError::Damaged.into()),
            _ => {
                let identity = by_token(data, config, storage, known).await?;
                Ok(Entered { identity, met: None })
            }
        }
    };
    // Cancellation leaves the files as a crash at that point would.
    tokio::select! {
        biased;
        entered = Box::pin(entering) => entered,
        () = config.startup.cancelled() => Err(MemberError::Cancelled),
    }
}

async fn by_secret(
    data: &Path,
    config: &ClusterConfig,
    storage: &dyn Storage,
    secret: &Secret,
    standalone: Option<Identity>,
) -> Result<Entered, MemberError> {
    let (folder, me) = (data.join(FOLDER), storage.host());
    let (identity, met) = if !has_state(data, storage)? {
        let process = u64::from_le_bytes(random()?);
        let (joined, met) = Identity::bootstrap(&folder, config, secret, (me, process)).await?;
        (joined, Some(met))
    } else if config.size.is_none() {
        // The operator enlarges a standalone host, which keeps its data and admits the others.
        (standalone, None)
    } else if data.join(RESTORED).exists() {
        let process = u64::from_le_bytes(random()?);
        if let Some(rival) = Identity::find_rival(config, secret, (me, process)).await? {
            return Err(MemberError::RestoredSecond(rival));
        }
        (standalone, None)
    } else {
        return Err(MemberError::HasStateAndSize);
    };
    let identity = identity.map_or_else(|| found(&folder, me), Ok)?;
    identity.keep(&folder)?;
    Ok(Entered { identity, met })
}

async fn by_token(
    data: &Path,
    config: &ClusterConfig,
    storage: &dyn Storage,
    known: Option<Identity>,
) -> Result<Identity, MemberError> {
    let (folder, me) = (data.join(FOLDER), storage.host());
    let token = config.join.as_deref().map(str::parse).transpose();
    let token: Option<JoinToken> = token.map_err(|error: NoToken| MemberError::Token(error.to_string()))?;
    let identity = match (known, token) {
        (None, None) => found(&folder, me)?,
        (None, Some(token)) => join_with(&token, data, storage, &config.startup).await?,
        (Some(identity), None) => return Ok(identity),
        (Some(identity), Some(token)) if token.cluster == identity.cluster => {
            if identity.believes(&token.fingerprint) || identity.was_let_in_by(&token) {
                tracing::info!(cluster = %identity.cluster, "ignoring the join token: this host is already a member of the cluster");
                return Ok(identity);
            }
            tracing::info!(cluster = %identity.cluster, "rejoining the cluster because its certificate authority was rotated");
            join_when_available(&token, me, &config.startup).await?
        }
        // This host was started without a token before, and nobody has joined it.
        (Some(identity), Some(token)) if identity.origin == Origin::Founded && !was_cluster_member(data) => {
            join_with(&token, data, storage, &config.startup).await?
        }
        (Some(identity), Some(_)) => {
            tracing::warn!(cluster = %identity.cluster, "ignoring the join token: this host belongs to a different cluster");
            return Ok(identity);
        }
    };
    identity.keep(&folder)?;
    Ok(identity)
}

/// Returns the identity in the cluster's folder, if there is one.
fn known(folder: &Path, me: HostId) -> Result<Option<Identity>, AuthorityError> {
    if let Some(identity) = Identity::open(folder, me)? {
        return Ok(Some(identity));
    }
    // Folders of earlier releases have the authority only, which lets this host in.
    let Some(authority) = Authority::open(folder)? else {
        return Ok(None);
    };
    let is_first = read_book(folder).is_empty();
    let origin = if is_first { Origin::Founded } else { Origin::Joined };
    let identity = Identity::of(&authority, me, origin)?;
    identity.keep(folder)?;
    Ok(Some(identity))
}

fn found(folder: &Path, me: HostId) -> Result<Identity, MemberError> {
    let cluster = ClusterId(random()?);
    tracing::info!(%cluster, "created a new cluster");
    let authority = Authority::found(cluster)?;
    authority.keep(folder)?;
    Ok(Identity::of(&authority, me, Origin::Founded)?)
}

/// Returns random bytes from the operating system.
pub(super) fn random<const N: usize>() -> Result<[u8; N], MemberError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| {
        let error = std::io::Error::other(error.to_string());
        MemberError::System("cannot get random bytes from the operating system", error)
    })?;
    Ok(bytes)
}

async fn join_with(
    token: &JoinToken,
    data: &Path,
    storage: &dyn Storage,
    startup: &Startup,
) -> Result<Identity, MemberError> {
    if has_state(data, storage)? {
        return Err(MemberError::HasState);
    }
    join_when_available(token, storage.host(), startup).await
}

/// Retries while the issuing host is unavailable, until the token expires. The first attempt ignores the expiry, because
/// this host's clock may be wrong.
async fn join_when_available(token: &JoinToken, me: HostId, startup: &Startup) -> Result<Identity, MemberError> {
    loop {
        match join(token, me).await {
            Err(JoinError::Unavailable(address, why)) if wall_millis() < token.expires => {
                let details = format!("{address}: {why}");
                startup.waiting("the host that issued the join token is unavailable", &details);
                tokio::time::sleep(JOIN_PAUSE).await;
            }
            joined => return joined.map_err(MemberError::Join),
        }
    }
}

pub(super) fn has_state(data: &Path, storage: &dyn Storage) -> Result<bool, StorageError> {
    let mut found = !storage.revisions()?.is_empty() || type_config::read(data)?.is_some();
    storage.each(&mut |_, head| found |= !head.deleted)?;
    Ok(found)
}

/// Returns whether a data folder is of a host that has taken part in a cluster.
pub fn was_cluster_member(data: &Path) -> bool {
    let folder = data.join(FOLDER);
    folder.join(journal::NAME).exists() || !read_book(&folder).is_empty()
}

/// Fails if a newer release wrote the cluster journal or the format level of a data directory. Writes nothing.
pub fn check_journal_format(data: &Path) -> Result<(), StorageError> {
    format::read(&data.join(FOLDER), FormatLevel::NEWEST)?;
    journal::check_format(&data.join(FOLDER))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership_thread::keep_book;

    const ME: HostId = HostId([1; 16]);

    #[test]
    fn a_folder_of_an_earlier_release_has_the_authority_and_that_lets_its_host_in() {
        for (is_member, origin) in [(false, Origin::Founded), (true, Origin::Joined)] {
            let folder = tempfile::tempdir().unwrap();
            assert!(
                known(folder.path(), ME).unwrap().is_none(),
                "nothing is known of a new one"
            );
            let authority = Authority::found(ClusterId([7; 16])).unwrap();
            authority.keep(folder.path()).unwrap();
            if is_member {
                let other = (HostId([2; 16]), "10.0.0.2:7778".parse().unwrap());
                keep_book(folder.path(), [other].into_iter()).unwrap();
            }
            let identity = known(folder.path(), ME).unwrap().unwrap();
            assert_eq!((identity.cluster, identity.origin), (authority.cluster, origin));
            // From then on the identity file holds the origin.
            std::fs::remove_file(folder.path().join("authority")).unwrap();
            assert_eq!(known(folder.path(), ME).unwrap().unwrap().origin, origin);
            let other = known(folder.path(), HostId([3; 16]));
            assert!(matches!(other, Err(AuthorityError::Foreign(ME))), "it's another host's");
        }
    }
}
