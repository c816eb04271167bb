//! Each host's part in the checks of unique indexes: it drains its rows, raises its fences, and shares what it knows.
//!
//! The rules are in [`granary_protocol::rows::check`].

use std::collections::{BTreeMap, BTreeSet};

use granary_core::api::{CallFailure, Code, Committed};
use granary_core::id::{GrainType, HostId};
use granary_macros::boxed;
use granary_protocol::rows::check::{CheckState, CheckUpdate, Checks};
use granary_protocol::rows::layout::IndexId;
use granary_protocol::rows::quorums::Standing;

use crate::coordinator::{Coordinator, ROUND_TIMEOUT};
use crate::host::Backend;
use crate::pages::no_entries;

/// The states that a host has shared, and with whom.
#[derive(Debug, Default)]
pub struct SharedChecks {
    states: BTreeMap<(GrainType, IndexId), CheckState>,
    peers: BTreeSet<HostId>,
}

impl Coordinator {
    /// Returns this host's version of the table of revisions if that has the index, once its earlier rows are durable.
    #[boxed]
    pub async fn handle_drain(&self, kind: &GrainType, index: IndexId) -> Result<Option<u64>, CallFailure> {
        let (version, current) = self.host.current(kind)?;
        let is_starting = version == 0 && self.host.backend() != Backend::Standalone;
        if is_starting || current.contract.index_by_id(index).is_none() {
            return Ok(None);
        }
        let drained = self.until(self.later(ROUND_TIMEOUT), self.host.drain_turns(kind)).await;
        drained.ok_or_else(|| CallFailure::deadline(Committed::No))?;
        Ok(Some(version))
    }

    /// Changes this host's state of an index, and raises its fence if a check begins.
    #[boxed]
    pub async fn handle_update(
        &self,
        kind: GrainType,
        index: IndexId,
        update: CheckUpdate,
    ) -> Result<Standing, CallFailure> {
        if matches!(update, CheckUpdate::Begin { fence, .. } if !self.is_current(&kind, fence)) {
            return Err(CallFailure::before(
                Code::Overloaded,
                "a deploy has overtaken the check",
            ));
        }
        let standing = self.host.clone().store_check(kind.clone(), index, update).await?;
        if let (Backend::Replicas, CheckUpdate::Begin { fence: fence @ 1.., .. }) = (self.host.backend(), update) {
            self.host.raise_fence(kind, fence).await?;
        }
        Ok(standing)
    }

    /// Whether a check with this fence may begin. If a deploy has overtaken it, the index may have been dropped and added again.
    fn is_current(&self, kind: &GrainType, fence: u64) -> bool {
        match fence {
            0 => self.host.backend() == Backend::Standalone || self.host.has_one_revision(kind),
            _ => self.host.current(kind).is_ok_and(|(version, _)| version == fence),
        }
    }

    /// Compares each index's state with the other hosts' if it or the live members have changed since the last call.
    #[boxed]
    pub async fn share_checks(&self, shared: &mut SharedChecks) {
        // No check removes the mark of a host that has left, so it would undo each result.
        let is_holder = || self.topology().is_ok_and(|it| it.holders.contains(&self.host.id()));
        if self.host.backend() != Backend::Replicas || !is_holder() {
            return;
        }
        let (states, (alive, _)) = (self.host.check_states().await, self.peers());
        shared
            .states
            .retain(|index, state| states.get(index) == Some(state) && alive == shared.peers);
        shared.peers = alive;
        for (index, state) in states {
            if shared.states.get(&index) != Some(&state) && self.share(&index, &shared.peers).await {
                shared.states.insert(index, state);
            }
        }
    }

    /// Returns whether all of `peers` have responded. One that lacks the index asks when it gets it.
    async fn share(&self, of: &(GrainType, IndexId), peers: &BTreeSet<HostId>) -> bool {
        let request = |to| self.scan_without_rows(to, &of.0, of.1, no_entries(), 1);
        let (responses, mut silent) = self.gather(request).await;
        let states = Vec::from_iter(responses.into_iter().map(|(_, (_, it))| it.index.check));
        let Some(own) = self.host.check_states().await.remove(of) else {
            return true;
        };
        let update = Checks::of(states.iter().copied()).to_share(own, self.host.newest_version());
        if states.iter().any(|state| state.after(update) != *state) {
            let request = |to| self.host.clone().update_check(to, of.0.clone(), of.1, update);
            silent.extend(self.gather(request).await.1);
        }
        !silent
            .iter()
            .any(|host| *host == self.host.id() || peers.contains(host))
    }
}
