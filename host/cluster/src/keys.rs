//! Which hosts can let others in, and how the cluster changes to another authority.
//!
//! The voters have the cluster's authority: each that lacks it asks the others for it. A host that isn't a voter has a
//! certificate for itself only. When its owner wants a join token, a voter makes it.
//!
//! One host that has the present authority drives the change to a new one (`granary authority rotate`):
//!
//! 1. every member believes the new one, too, and shows the public half of its key;
//! 2. every member gets the new one's certificate for that key, and shows it from now on;
//! 3. every member stops believing all others, and parts from hosts that aren't members.
//!
//! Until step 3, members with either certificate understand each other, so that no call fails. When a member doesn't
//! answer in step 1, nothing has changed. A member that doesn't answer later is named, and the next rotation brings it
//! along. A host that has missed two rotations in a row starts once with a join token.
//!
//! **Not here:** what a certificate says (`quic`).

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use granary_core::id::{HostId, Lsn};
use granary_protocol::configuration::config::Config;
use granary_protocol::membership::Life;
use serde::{Deserialize, Serialize};

use super::handle::Handle;
use super::transport::quic::{Authority, Identity, Quic};
use crate::{Handler, Router, Rpc, RpcError, RpcResult, rpc};

/// How long a host may take to answer.
const RPC_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two checks whether this host lacks the authority that it should have.
/// Short, because until a second voter has it, the authority is lost with a single disk.
const LOOK: Duration = Duration::from_millis(200);
/// Additional pause after no voter has supplied the authority.
const RETRY: Duration = Duration::from_secs(1);

/// Asks for the authority, with its key.
#[derive(Serialize, Deserialize)]
struct GetAuthority;
rpc!(GetAuthority => Authority, Keys(0, 0));

/// Asks for a join token.
#[derive(Serialize, Deserialize)]
struct IssueToken {
    valid_ms: u64,
}
rpc!(IssueToken => String, Keys(1, 1));

/// Step 1: trust this authority too. The response is the host's public key.
#[derive(Serialize, Deserialize)]
struct Trust {
    root: Vec<u8>,
}
rpc!(Trust => Vec<u8>, Keys(2, 2));

/// Step 2: present this certificate from now on.
#[derive(Serialize, Deserialize)]
struct Adopt {
    root: Vec<u8>,
    certificate: Vec<u8>,
}
rpc!(Adopt => (), Keys(3, 3));

/// Step 3: trust only the authority of the presented certificate.
#[derive(Serialize, Deserialize)]
struct TrustOne;
rpc!(TrustOne => (), Keys(4, 3));

/// The process `life` of `host` lacks commits that `host` has acknowledged, which were durable up to `durable`.
#[derive(Serialize, Deserialize)]
struct Rewound {
    host: HostId,
    life: Life,
    durable: Lsn,
}
rpc!(Rewound => (), Keys(5, 3));

const NO_AUTHORITY: &str = "the host does not hold the certificate authority";

/// Asks and answers about the cluster's authority.
#[derive(Clone)]
pub(super) struct Keys {
    pub(super) quic: Arc<Quic>,
    pub(super) cluster_task: Handle,
}

impl Keys {
    pub(super) fn register(self: &Arc<Self>, router: &mut Router) {
        router.add::<GetAuthority>(self);
        router.add::<IssueToken>(self);
        router.add::<Trust>(self);
        router.add::<Adopt>(self);
        router.add::<TrustOne>(self);
        router.add::<Rewound>(self);
    }

    /// Checks that `from` is a member, or a voter, and then does `work`, which may wait for the disk.
    async fn serve<T: Send + 'static>(
        self: &Arc<Self>,
        (from, needs_voter): (HostId, bool),
        work: impl FnOnce(&Keys, &Config) -> Result<T, String> + Send + 'static,
    ) -> Result<T, RpcError> {
        let keys = self.clone();
        let served = on_disk(move || match keys.cluster_task.config() {
            None => Err("the cluster configuration is not known yet".to_owned()),
            Some(config) if config.member(from).is_none() => Err("only members may send this request".to_owned()),
            Some(config) if needs_voter && !config.is_voter(from) => {
                Err("only voters may send this request".to_owned())
            }
            Some(config) => work(&keys, &config),
        });
        served.await.map_err(RpcError::refused)
    }

    /// Ends a rotation: this host believes only the new authority.
    fn believe_one(&self, config: &Config) -> Result<(), String> {
        let changed = self.quic.change_identity(|identity| {
            identity.believe_one();
            Ok(())
        });
        changed.map_err(failed)?;
        self.quic.part_from(|host| config.member(host).is_none());
        tracing::info!("this host now trusts only the new certificate authority");
        Ok(())
    }

    /// Fetches the authority whenever this host should have it and doesn't.
    pub(super) async fn keep_up(self: Arc<Self>, me: HostId) {
        loop {
            tokio::time::sleep(LOOK).await;
            let Some(config) = self.cluster_task.config().filter(|config| config.is_voter(me)) else {
                continue;
            };
            if self.quic.authority().is_some() {
                continue;
            }
            for voter in config.voters.iter().filter(|voter| **voter != me) {
                match self.fetch(*voter).await {
                    Ok(()) => {
                        tracing::info!(from = %voter, "received the certificate authority; this voter can now admit hosts");
                        break;
                    }
                    Err(why) => {
                        tracing::debug!(from = %voter, why, "cannot fetch the certificate authority from a voter")
                    }
                }
            }
            if self.quic.authority().is_none() {
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    async fn fetch(&self, from: HostId) -> Result<(), String> {
        let authority = self.request(from, &GetAuthority).await.map_err(failed)?;
        let quic = self.quic.clone();
        on_disk(move || quic.take_authority(authority)).await
    }

    /// Returns a join token: this host's own, or one that a voter makes.
    pub(super) async fn token(&self, valid: Duration) -> Result<String, String> {
        let quic = self.quic.clone();
        let own = on_disk(move || quic.token(valid)).await?;
        if let Some(own) = own {
            return Ok(own.to_string());
        }
        let valid_ms = u64::try_from(valid.as_millis()).unwrap_or(u64::MAX);
        let mut why = "the cluster configuration is not known yet".to_owned();
        for voter in self.cluster_task.config().iter().flat_map(|config| &config.voters) {
            match self.request(*voter, &IssueToken { valid_ms }).await {
                Ok(token) => return Ok(token),
                Err(error) => why = format!("host {voter}: {error}"),
            }
        }
        Err(format!(
            "no voter could issue a join token: {why}; check `granary status` and try again"
        ))
    }

    /// Moves the cluster to a new authority. Returns how many hosts have it.
    pub(super) async fn rotate(&self, me: HostId) -> Result<usize, String> {
        if self.quic.authority().is_none() {
            return Err(
                "this host does not hold the certificate authority: run the command on a voter, one of the cluster's \
                 oldest hosts"
                    .to_owned(),
            );
        }
        let config = self.cluster_task.config();
        let members = config.iter().flat_map(|config| &config.members);
        let others: Vec<HostId> = members.map(|member| member.host).filter(|host| *host != me).collect();
        let next = Authority::found(self.quic.identity().cluster).map_err(failed)?;
        let keys = self.introduce(&next, &others).await?;
        let (here, new) = (self.clone(), next.clone());
        on_disk(move || here.take_over(me, new)).await?;
        let mut behind = Vec::new();
        for (host, key) in keys {
            let adopt = Adopt {
                root: next.certificate().to_vec(),
                certificate: next.admit(host, &key).map_err(failed)?,
            };
            if let Err(why) = self.request(host, &adopt).await {
                behind.push(format!("{host} ({why})"));
            }
        }
        if !behind.is_empty() {
            return Err(format!(
                "these hosts do not use a certificate from the new authority yet: {}. Both authorities remain \
                 trusted; rotate again",
                behind.join(", ")
            ));
        }
        for host in &others {
            if let Err(why) = self.request(*host, &TrustOne).await {
                behind.push(format!("{host} ({why})"));
            }
        }
        if let Some(config) = config {
            let here = self.clone();
            on_disk(move || here.believe_one(&config)).await?;
        }
        if behind.is_empty() {
            return Ok(others.len() + 1);
        }
        Err(format!(
            "these hosts still trust the old certificate authority: {}; rotate again",
            behind.join(", ")
        ))
    }

    /// Step 1: all others believe a new authority, too. Returns the public halves of their keys.
    async fn introduce(&self, next: &Authority, others: &[HostId]) -> Result<Vec<(HostId, Vec<u8>)>, String> {
        let mut keys = Vec::new();
        for host in others {
            let root = next.certificate().to_vec();
            match self.request(*host, &Trust { root }).await {
                Ok(key) => keys.push((*host, key)),
                Err(RpcError::Malformed) => {
                    return Err(format!(
                        "nothing has changed: host {host} runs a different release; finish the upgrade and rotate again"
                    ));
                }
                Err(why) => {
                    return Err(format!(
                        "nothing has changed: host {host} did not respond and would be locked out ({why}); start it, \
                         or wait until it is removed from the configuration"
                    ));
                }
            }
        }
        Ok(keys)
    }

    /// Step 2 for this host, which lets others in by the new authority from now on.
    fn take_over(&self, me: HostId, next: Authority) -> Result<(), String> {
        let own = self.quic.identity().public_key().map_err(failed)?;
        let certificate = next.admit(me, &own).map_err(failed)?;
        let root = next.certificate().to_vec();
        let adopted = self.quic.change_identity(|identity| identity.adopt(root, certificate));
        adopted.map_err(failed)?;
        self.quic.take_authority(next).map_err(failed)
    }

    /// Tells the other members of a process that lacks commits that its host has acknowledged.
    pub(super) async fn warn(self, me: HostId, host: HostId, life: Life, durable: Lsn) {
        let members = self.cluster_task.members().into_iter();
        let others = members.filter(|other| *other != me && *other != host);
        let warning = Rewound { host, life, durable };
        // A member that doesn't answer can't take the process for the host either.
        self.cluster_task
            .request_all(others, warning, RPC_TIMEOUT)
            .join_all()
            .await;
    }

    async fn request<R: Rpc>(&self, host: HostId, request: &R) -> RpcResult<R> {
        self.cluster_task.request(host, request, RPC_TIMEOUT).await
    }
}

impl Handler<GetAuthority> for Keys {
    async fn handle(self: &Arc<Self>, from: HostId, _: GetAuthority) -> RpcResult<GetAuthority> {
        self.serve((from, true), |keys, _| Ok(keys.quic.authority().ok_or(NO_AUTHORITY)?))
            .await
    }
}

impl Handler<IssueToken> for Keys {
    async fn handle(self: &Arc<Self>, from: HostId, IssueToken { valid_ms }: IssueToken) -> RpcResult<IssueToken> {
        let issue = move |keys: &Keys, _: &Config| {
            let token = keys.quic.token(Duration::from_millis(valid_ms)).map_err(failed)?;
            Ok(token.ok_or(NO_AUTHORITY)?.to_string())
        };
        self.serve((from, false), issue).await
    }
}

impl Handler<Trust> for Keys {
    async fn handle(self: &Arc<Self>, from: HostId, Trust { root }: Trust) -> RpcResult<Trust> {
        let trust = |identity: &mut Identity| {
            identity.believe(root);
            identity.public_key()
        };
        self.serve((from, true), |keys, _| keys.quic.change_identity(trust).map_err(failed))
            .await
    }
}

impl Handler<Adopt> for Keys {
    async fn handle(self: &Arc<Self>, from: HostId, Adopt { root, certificate }: Adopt) -> RpcResult<Adopt> {
        let adopt = |identity: &mut Identity| identity.adopt(root, certificate);
        self.serve((from, true), |keys, _| keys.quic.change_identity(adopt).map_err(failed))
            .await
    }
}

impl Handler<TrustOne> for Keys {
    async fn handle(self: &Arc<Self>, from: HostId, _: TrustOne) -> RpcResult<TrustOne> {
        self.serve((from, true), Keys::believe_one).await
    }
}

impl Handler<Rewound> for Keys {
    async fn handle(self: &Arc<Self>, from: HostId, Rewound { host, life, durable }: Rewound) -> RpcResult<Rewound> {
        let warn = move |keys: &Keys, _: &Config| {
            tracing::warn!(%host, by = %from, "detected a process running on an outdated copy of a host's data directory");
            keys.quic.warn(host, life, durable);
            Ok(())
        };
        self.serve((from, false), warn).await
    }
}

/// Runs a write that waits for the disk, on a thread that no call needs.
async fn on_disk<T: Send + 'static, E: Display + Send + 'static>(
    write: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    let written = tokio::task::spawn_blocking(write).await.map_err(failed)?;
    written.map_err(failed)
}

fn failed(error: impl Display) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use granary_wire_schema::{WireSchema, rpcs};

    use super::*;

    #[test]
    fn golden_the_key_rpcs_have_their_recorded_formats() {
        let schema = rpcs!(
            WireSchema::default(),
            GetAuthority,
            IssueToken,
            Trust,
            Adopt,
            TrustOne,
            Rewound
        );
        // The refusal.
        schema.response::<String>(4).check_rpcs("keys");
    }
}
