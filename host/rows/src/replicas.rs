//! Sends one request to enough replicas to cover all slots.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use granary_core::api::CallFailure;
use granary_core::id::{GrainType, HostId};
use granary_core::time::Time;
use granary_grain::rows::gaps::Gaps;
use granary_protocol::rows::layout::IndexId;
use granary_protocol::rows::page::Range;
use granary_protocol::rows::quorums::{Quorums, Standing, Topology};
use granary_protocol::rows::reads::{Scan, Scanned};

use crate::coordinator::Coordinator;
use crate::host::Response;

/// After this long a round asks further hosts, and ends as soon as it has enough answers.
const HEDGE: Duration = Duration::from_millis(100);
/// The pause before a round is repeated under a newer topology.
const OUTDATED_PAUSE: Duration = Duration::from_millis(50);

/// The answers to one request.
#[derive(Debug)]
pub struct Round<T> {
    pub topology: Arc<Topology>,
    /// The hosts that count, and their answers in the same order.
    pub hosts: Vec<(HostId, Standing)>,
    pub answers: Vec<T>,
    /// The answers of hosts that are still building.
    pub unready: Vec<(HostId, Standing, T)>,
    /// The holders that were needed or asked, and have not answered.
    pub silent: BTreeSet<HostId>,
    /// Why the first request has failed.
    pub error: Option<String>,
}

/// The host that gets a round's request.
#[derive(Clone, Copy, Debug)]
pub struct Recipient {
    /// Where the request goes: to the holder, or with a shared store to this host.
    pub to: HostId,
    /// The holder that it answers for.
    pub holder: HostId,
    /// Whether this host has the same rows, and so needs none.
    pub has_same: bool,
}

/// Whom a round asks at first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// As few hosts as cover all slots, where that is easy to tell.
    Enough,
    /// All that appear alive.
    All,
}

impl<T> Round<T> {
    /// Returns false if the host has a newer topology.
    fn add(&mut self, host: HostId, response: Result<(Standing, T), String>, is_ready: impl Fn(&T) -> bool) -> bool {
        let (standing, answer) = match response {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(%host, %error, "cannot read a host's rows");
                self.error.get_or_insert(error);
                return true;
            }
        };
        self.silent.remove(&host);
        if self.topology.is_outdated(&standing) {
            return false;
        }
        if is_ready(&answer) {
            self.hosts.push((host, standing));
            self.answers.push(answer);
        } else {
            self.unready.push((host, standing, answer));
        }
        true
    }

    /// The gaps of a round that does not cover all slots.
    pub fn shortfall(&self) -> Gaps {
        Gaps {
            is_building: !self.unready.is_empty(),
            lacks_hosts: self.unready.is_empty(),
            error: self.error.clone(),
            ..Gaps::default()
        }
    }

    pub fn quorums(&self) -> Quorums<'_> {
        Quorums::new(
            &self.topology,
            self.hosts.iter().map(|(host, it)| (*host, it)).collect(),
        )
    }
}

impl Coordinator {
    /// Sends a request to the holders. Only the answers that are ready count for a quorum.
    pub async fn round<T>(
        &self,
        (reach, deadline): (Reach, Time),
        request: impl Fn(Recipient) -> Response<(Standing, T)>,
        is_ready: impl Fn(&T) -> bool,
    ) -> Result<Round<T>, CallFailure> {
        loop {
            let topology = self.topology()?;
            let (first, mut spare) = self.whom_to_ask(&topology, reach);
            let (me, has_same) = (self.host.id(), topology.is_uniform() && first.contains(&self.host.id()));
            let ask = |host: HostId, is_first: bool| {
                let to = topology.config().map_or(me, |_| host);
                let response = request(Recipient {
                    to,
                    holder: host,
                    has_same: is_first && has_same && to != me,
                });
                async move { (host, response.await) }
            };
            let mut pending: FuturesUnordered<_> = first.iter().map(|host| ask(*host, true)).collect();
            let mut round = Round {
                topology: topology.clone(),
                hosts: Vec::new(),
                answers: Vec::new(),
                unready: Vec::new(),
                silent: first.into_iter().collect(),
                error: None,
            };
            let (hedge, mut is_outdated) = (self.later(HEDGE), false);
            loop {
                let until = if self.now() < hedge {
                    hedge.min(deadline)
                } else {
                    deadline
                };
                if let Some(Some((host, response))) = self.until(until, pending.next()).await {
                    is_outdated |= !round.add(host, response, &is_ready);
                }
                if !pending.is_empty() && self.now() < hedge.min(deadline) {
                    continue;
                }
                if round.quorums().covers_all() || self.now() >= deadline || pending.is_empty() && spare.is_empty() {
                    break;
                }
                round.silent.extend(&spare);
                pending.extend(spare.drain(..).map(|host| ask(host, false)));
            }
            // The answers from before a slot has moved are right for this topology, if they are enough.
            if !is_outdated || round.quorums().covers_all() || self.later(OUTDATED_PAUSE) >= deadline {
                return Ok(round);
            }
            self.host.sleep(OUTDATED_PAUSE).await;
        }
    }

    /// Reads a host's entries without their rows.
    pub(crate) fn scan_without_rows(
        &self,
        to: HostId,
        kind: &GrainType,
        index: IndexId,
        range: Range,
        limit: usize,
    ) -> Response<(Standing, Scanned)> {
        let scan = Scan {
            kind: kind.clone(),
            index,
            range,
            limit,
            with_rows: false,
        };
        self.host.clone().scan(to, scan)
    }

    /// The holders to ask at once, and those to ask if that is not enough.
    fn whom_to_ask(&self, topology: &Topology, reach: Reach) -> (Vec<HostId>, Vec<HostId>) {
        let (me, alive) = (self.host.id(), topology.config().map(|_| self.host.alive()));
        let is_alive = |host: &HostId| *host == me || alive.as_ref().is_none_or(|alive| alive.contains(host));
        let (mut first, mut spare): (Vec<_>, Vec<_>) = topology.holders.iter().copied().partition(is_alive);
        if let Some(at) = first.iter().position(|host| *host == me)
            && reach == Reach::Enough
            && topology.is_uniform()
        {
            // Each host asks the next one, which spreads the work and keeps their caches warm.
            first.rotate_left(at);
            spare.extend(first.split_off(first.len().min(topology.holders.len() / 2 + 1)));
        }
        (first, spare)
    }
}
