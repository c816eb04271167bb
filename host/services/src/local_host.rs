//! Asks other hosts for what this one doesn't know.
//!
//! **Not here:** the answers ([`answer`](crate::answer)).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use granary_cluster::{Handle, Route, Topic, decode, encode_request};
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainName, HostId};
use granary_protocol::routing::{ForwardState, HOPS_MOST};
use tokio::task::JoinSet;

use crate::Operations;
use crate::wire::{ViewRequest, ViewResponse};

/// How long another host may take to answer.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);
/// Pause before a grain's holder is looked for again.
const PAUSE: Duration = Duration::from_millis(20);

impl Operations {
    /// Returns the host that has a grain, if it isn't this one.
    pub(crate) async fn holder(&self, cluster: &Handle, grain: &GrainName) -> Option<HostId> {
        if self.catalog().find(grain.id()).is_some() {
            return None;
        }
        let route = cluster.route(
            grain.id(),
            self.calls.placement(&grain.kind),
            None,
            ForwardState::default(),
        );
        match tokio::time::timeout(PATIENCE, route).await {
            Ok(Route::There(host, _)) => Some(host),
            _ => None,
        }
    }

    /// Returns the other hosts of the cluster: those that seem to be there, and those that don't.
    pub(crate) fn others(&self, cluster: &Handle) -> (BTreeSet<HostId>, Vec<HostId>) {
        let me = self.parts().storage.host();
        let there: BTreeSet<HostId> = self.division().others(me).collect();
        let config = cluster.config();
        let members = config.iter().flat_map(|config| &config.members);
        let members = members.map(|member| member.host);
        let away = members.filter(|host| *host != me && !there.contains(host)).collect();
        (there, away)
    }

    /// Asks the host that has a grain about its type and key, and the next one when that host stops meanwhile; `None` when
    /// this host has the grain, or is alone.
    pub(crate) async fn ask_holder(
        &self,
        grain: &GrainName,
        question: impl FnOnce(String, String) -> ViewRequest,
    ) -> Result<Option<ViewResponse>, CallFailure> {
        let Some(cluster) = self.cluster() else {
            return Ok(None);
        };
        let asked = question(grain.kind.as_str().to_owned(), grain.key.as_str().to_owned());
        let limit = Instant::now() + PATIENCE;
        loop {
            let Some(host) = self.holder(cluster, grain).await else {
                return Ok(None);
            };
            if let Some(told) = ask(cluster, host, &asked).await {
                return Ok(Some(told));
            }
            if Instant::now() >= limit {
                return Err(silent(host));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Asks hosts at once. Answers come as they are ready, and nothing from silent hosts.
pub(crate) fn ask_all(
    cluster: &Handle,
    hosts: impl Iterator<Item = HostId>,
    asked: ViewRequest,
    patience: Duration,
) -> JoinSet<(HostId, Option<ViewResponse>)> {
    let asked = Arc::new(asked);
    ask_each(cluster, hosts.map(|host| (host, asked.clone())), patience)
}

/// Asks each host a question of its own.
pub(crate) fn ask_each(
    cluster: &Handle,
    asked: impl Iterator<Item = (HostId, Arc<ViewRequest>)>,
    patience: Duration,
) -> JoinSet<(HostId, Option<ViewResponse>)> {
    asked
        .map(|(host, asked)| {
            let cluster = cluster.clone();
            async move { (host, ask_within(&cluster, host, &asked, patience).await) }
        })
        .collect()
}

/// Asks a host, and then the one that it names if it knows less.
pub(crate) async fn ask(cluster: &Handle, host: HostId, asked: &ViewRequest) -> Option<ViewResponse> {
    ask_within(cluster, host, asked, PATIENCE).await
}

pub(crate) async fn ask_within(
    cluster: &Handle,
    host: HostId,
    asked: &ViewRequest,
    patience: Duration,
) -> Option<ViewResponse> {
    let mut host = host;
    for _ in 0..HOPS_MOST {
        let answer = cluster
            .request_bytes(host, encode_request(Topic::Services, asked), patience)
            .await;
        match decode(&answer.ok()?)? {
            ViewResponse::Elsewhere(next) => host = next,
            told => return Some(told),
        }
    }
    None
}

/// The failure when the host that has the grain can't tell.
pub(crate) fn unknown() -> CallFailure {
    CallFailure::before(
        Code::NoQuorum,
        "the responsible host could not handle the request; see its log",
    )
}

/// The failure when the host that has the grain, or a part of the answer, is silent.
pub(crate) fn silent(host: HostId) -> CallFailure {
    CallFailure::before(
        Code::NoQuorum,
        format!("the responsible host {host} is not responding: check `granary status`"),
    )
}
