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

use bytes::Bytes;
use granary_core::id::{HostId, Lsn};
use granary_protocol::configuration::config::Config;
use granary_protocol::membership::Life;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::handle::Handle;
use super::transport::quic::{Authority, Quic};
use super::transport::{self, CallError};
use super::wire::{Topic, decode, encode, encode_request};

/// How long a host may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause between two checks whether this host lacks the authority that it should have.
/// Short, because until a second voter has it, the authority is lost with a single disk.
const LOOK: Duration = Duration::from_millis(200);
/// Additional pause after no voter has supplied the authority.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
enum KeyRequest {
    /// Send the authority, to a voter.
    Authority,
    /// Make a join token, for a member whose owner wants one.
    Token { valid_ms: u64 },
    /// Believe this authority, too.
    Believe { root: Vec<u8> },
    /// Show this authority's certificate from now on.
    Adopt { root: Vec<u8>, certificate: Vec<u8> },
    /// Believe only the authority whose certificate is shown.
    BelieveOne,
    /// The process `life` of `host` lacks commits that `host` has acknowledged, which were durable up to `durable`.
    Rewound { host: HostId, life: Life, durable: Lsn },
}

#[derive(Serialize, Deserialize)]
enum KeyResponse {
    Authority(Authority),
    Token(String),
    PublicKey(Vec<u8>),
    Done,
    Refused(String),
}

/// Asks and answers about the cluster's authority.
#[derive(Clone)]
pub(super) struct Keys {
    pub(super) quic: Arc<Quic>,
    pub(super) cluster_task: Handle,
}

impl Keys {
    /// Answers another host's question; `None` when it can't be read.
    pub(super) fn answer(&self, from: HostId, asked: &Bytes) -> Option<Bytes> {
        let ask: KeyRequest = decode(asked)?;
        let told = self.cluster_task.config().map_or_else(
            || KeyResponse::Refused("the cluster configuration is not known yet".to_owned()),
            |config| self.tell(&config, from, ask).unwrap_or_else(KeyResponse::Refused),
        );
        Some(encode(&told))
    }

    fn tell(&self, config: &Config, from: HostId, ask: KeyRequest) -> Result<KeyResponse, String> {
        let quic = &self.quic;
        if config.member(from).is_none() {
            return Err("only members may send this request".to_owned());
        }
        if !matches!(ask, KeyRequest::Token { .. } | KeyRequest::Rewound { .. }) && !config.is_voter(from) {
            return Err("only voters may send this request".to_owned());
        }
        match ask {
            KeyRequest::Token { valid_ms } => {
                let token = quic.token(Duration::from_millis(valid_ms)).map_err(failed)?;
                Ok(KeyResponse::Token(
                    token
                        .ok_or("the host does not hold the certificate authority")?
                        .to_string(),
                ))
            }
            KeyRequest::Rewound { host, life, durable } => {
                tracing::warn!(%host, by = %from, "detected a process running on an outdated copy of a host's data directory");
                quic.warn(host, life, durable);
                Ok(KeyResponse::Done)
            }
            KeyRequest::Authority => Ok(KeyResponse::Authority(
                quic.authority()
                    .ok_or("the host does not hold the certificate authority")?,
            )),
            KeyRequest::Believe { root } => {
                let shown = quic.change_identity(|identity| {
                    identity.believe(root);
                    identity.public_key()
                });
                shown.map(KeyResponse::PublicKey).map_err(failed)
            }
            KeyRequest::Adopt { root, certificate } => {
                let adopted = quic.change_identity(|identity| identity.adopt(root, certificate));
                adopted.map(|()| KeyResponse::Done).map_err(failed)
            }
            KeyRequest::BelieveOne => self.believe_one(config).map(|()| KeyResponse::Done),
        }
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
    pub(super) async fn keep_up(self, me: HostId) {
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
        let KeyResponse::Authority(authority) = self.ask(from, &KeyRequest::Authority).await? else {
            return Err("unexpected response".to_owned());
        };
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
            match self.ask(*voter, &KeyRequest::Token { valid_ms }).await {
                Ok(KeyResponse::Token(token)) => return Ok(token),
                Ok(_) => why = format!("unexpected response from host {voter}"),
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
            let adopt = KeyRequest::Adopt {
                root: next.certificate().to_vec(),
                certificate: next.admit(host, &key).map_err(failed)?,
            };
            if let Err(why) = self.ask(host, &adopt).await {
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
            if let Err(why) = self.ask(*host, &KeyRequest::BelieveOne).await {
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
            match self.ask(*host, &KeyRequest::Believe { root }).await {
                Ok(KeyResponse::PublicKey(key)) => keys.push((*host, key)),
                Ok(_) => {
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
        let Some(config) = self.cluster_task.config() else {
            return;
        };
        let others = config.members.iter().map(|member| member.host);
        let asked = others.filter(|other| *other != me && *other != host).map(|other| {
            let keys = self.clone();
            async move { keys.ask(other, &KeyRequest::Rewound { host, life, durable }).await }
        });
        // A member that doesn't answer can't take the process for the host either.
        let _ = asked.collect::<JoinSet<_>>().join_all().await;
    }

    async fn ask(&self, host: HostId, ask: &KeyRequest) -> Result<KeyResponse, String> {
        let answer = transport::ask(&*self.quic, host, encode_request(Topic::Keys, ask), PATIENCE).await;
        let answer = answer.map_err(|error| match error {
            CallError::NotSent(why) | CallError::Unknown(why) => why,
        })?;
        match decode(&answer) {
            Some(KeyResponse::Refused(why)) => Err(why),
            Some(told) => Ok(told),
            None => Err("cannot decode the response".to_owned()),
        }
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
    use super::*;
    use granary_wire_schema::WireSchema;

    #[test]
    fn forms_of_questions_about_keys_are_those_that_other_hosts_know() {
        WireSchema::default()
            .with::<KeyRequest>()
            .with::<KeyResponse>()
            .check("keys");
    }
}
