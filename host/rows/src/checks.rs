//! Runs the check of a unique index. Its steps and rules are in [`granary_protocol::rows::check`].
//!
//! **Not here:** when one runs (`attempts`), each host's part (`fences`), and the scan (`duplicates`).

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use granary_core::api::{CallFailure, Code};
use granary_core::id::{GrainKey, GrainType, HostId};
use granary_grain::deployed::Deployed;
use granary_macros::boxed;
use granary_protocol::rows::check::{CheckUpdate, Checks};
use granary_protocol::rows::layout::{Index, IndexId};
use granary_protocol::rows::page::{HostPage, Page, Range};
use granary_protocol::rows::quorums::{Quorums, Standing, Topology};
use granary_protocol::rows::reads::IndexState;
use granary_protocol::rows::record::INTENT_VALUES;
use granary_protocol::rows::rules::Rule;

use crate::coordinator::{Coordinator, ROUND_TIMEOUT};
use crate::doubts::Doubt;
use crate::host::{Backend, Response};
use crate::pages::{GRAINS_AT_ONCE, no_entries};
use crate::replicas::{Reach, Recipient};

/// Entries that each replica lists at a time.
const PAGE: usize = 1000;
/// The pause between rounds that a handover or a restart has left short of a quorum.
const VOID_RETRY: Duration = Duration::from_millis(250);

/// One attempt to check an index.
struct Check<'a> {
    coordinator: &'a Coordinator,
    kind: &'a GrainType,
    index: IndexId,
    /// Whether the type has had another revision. Otherwise every host that has run it knows the index.
    needs_fence: bool,
}

impl Coordinator {
    /// Returns the number of a check that holds.
    pub(crate) async fn check(&self, deployment: &Deployed, index: &Index, seen: Checks) -> Result<u64, Doubt> {
        let (kind, members) = (&deployment.kind, self.members());
        let check = Check {
            coordinator: self,
            kind,
            index: index.id,
            needs_fence: !self.host.has_one_revision(kind),
        };
        let known = check.read_states(seen).await?;
        if known.hold() {
            return Ok(known.passed());
        }
        let fence = if check.needs_fence { check.drain().await? } else { 0 };
        // A drained turn may have added a grain. Its upgrade has to come first, or a duplicate would leave it stuck.
        self.whole_page(kind, index, &no_entries()).await?;
        let number = known.next_number(fence);
        let update = |to, update| self.host.clone().update_check(to, kind.clone(), index.id, update);
        check
            .ask_members(|to| update(to, CheckUpdate::Begin { number, fence }))
            .await?;
        if check.needs_fence && Rule::AwaitIntents.holds() {
            check.await_intents().await?;
        }
        if check.needs_fence && self.host.backend() == Backend::Replicas && Rule::SealDisputed.holds() {
            check.seal_disputed().await?;
        }
        let duplicates = self.duplicates(kind, index).await?;
        if !duplicates.is_empty() {
            return Err(Doubt::Duplicates(duplicates.into()));
        }
        // A host that has joined meanwhile has had no fence.
        if let Some(host) = self.members().difference(&members).next().filter(|_| check.needs_fence) {
            tracing::debug!(%kind, %host, "a host has joined during the check of a unique index");
            return Err(Doubt::Unchecked);
        }
        let found = deployment.contract.index_by_id(index.id);
        tracing::info!(%kind, index = found.map(|(spec, _)| spec.name.as_str()), "checked a unique index for duplicates");
        let passed = |it: Recipient| update(it.to, CheckUpdate::passed(number));
        let deadline = self.later(2 * ROUND_TIMEOUT);
        self.round((Reach::All, deadline), passed, |()| true).await?;
        // A mark may have come meanwhile, or the database may have lost the check in a failover.
        let read = self.index_state(kind, index, self.now(), deadline).await?;
        (read.gaps.is_covered() && read.checks.hold())
            .then_some(number)
            .ok_or(Doubt::Unchecked)
    }

    /// Makes sure that no lookup trusts a check of an index from before this version of the table, which lacks it.
    ///
    /// A host that already runs the current revision drops the index when it reads the request, and marks it on its return.
    #[boxed]
    pub async fn void(&self, kind: &GrainType, index: IndexId, version: u64) -> Result<(), CallFailure> {
        if !Rule::VoidFirst.holds() {
            return Ok(());
        }
        let deadline = self.later(2 * ROUND_TIMEOUT);
        loop {
            let request = |it: Recipient| {
                self.host
                    .clone()
                    .update_check(it.to, kind.clone(), index, CheckUpdate::Void(version))
            };
            let round = self.round((Reach::All, deadline), request, |()| true).await?;
            if round.quorums().covers_all() {
                return Ok(());
            }
            if self.later(ROUND_TIMEOUT) >= deadline {
                let cause = round.error.unwrap_or_else(|| "too few replicas are ready".to_owned());
                let detail = format!("not all of its rows can be reached ({cause}); see `granary status`, and retry");
                return Err(CallFailure::before(Code::NoQuorum, detail));
            }
            self.host.sleep(VOID_RETRY).await;
        }
    }
}

impl Check<'_> {
    /// A round would not do: that ends once it has a quorum, and on a shared store it asks no other host.
    async fn ask_members<T>(&self, request: impl Fn(HostId) -> Response<T>) -> Result<Vec<(HostId, T)>, Doubt> {
        let (responses, silent) = self.coordinator.gather(request).await;
        let ((_, down), needs_all) = (self.coordinator.peers(), self.needs_fence && Rule::AllMembers.holds());
        let awaited = silent.into_iter().find(|it| needs_all || !down.contains(it));
        awaited.map_or(Ok(responses), |host| Err(Doubt::Awaits(host)))
    }

    async fn read_states(&self, mut before: Checks) -> Result<Checks, Doubt> {
        loop {
            let request = |to| {
                self.coordinator
                    .scan_without_rows(to, self.kind, self.index, no_entries(), 1)
            };
            let responses = self.ask_members(request).await?;
            let unready = responses.iter().find(|(_, (_, it))| !it.index.is_defined);
            if let Some((host, _)) = unready {
                return Err(Doubt::Awaits(*host));
            }
            let now = Checks::of(responses.iter().map(|(_, (_, it))| it.index.check));
            // If another check has passed between two responses, it may have removed a mark that the first one shows.
            if now.hold() || now.passed() == before.passed() {
                return Ok(now);
            }
            before = now;
        }
    }

    /// Returns the version of the table of revisions that all members have.
    async fn drain(&self) -> Result<u64, Doubt> {
        let request = |to| self.coordinator.host.clone().drain(to, self.kind.clone(), self.index);
        let versions = self.ask_members(request).await?;
        let newest = versions.iter().filter_map(|(_, version)| *version).max().unwrap_or(0);
        let behind = versions.iter().find(|(_, version)| *version != Some(newest));
        behind.map_or(Ok(newest), |(host, _)| Err(Doubt::Awaits(*host)))
    }

    /// Seals each grain that any replica lists with an intent. A seal waits in the mailbox of a held grain.
    async fn await_intents(&self) -> Result<(), Doubt> {
        let (host, topology) = (&self.coordinator.host, self.coordinator.topology()?);
        let holders = match host.backend() {
            Backend::Replicas => self.holders(&topology),
            Backend::Standalone | Backend::SharedStore => BTreeSet::from([host.id()]),
        };
        let lists = Vec::from_iter(holders.into_iter().map(|holder| self.list_intents(&topology, holder)));
        let keys = BTreeSet::from_iter(try_join_all(lists).await?.into_iter().flatten());
        self.seal_all(&Vec::from_iter(keys)).await
    }

    async fn list_intents(&self, topology: &Topology, host: HostId) -> Result<Vec<GrainKey>, Doubt> {
        // A database has an entry for every wanted value, while a replica has entries only in its type's indexes.
        let (index, mut range) = match self.coordinator.host.backend() {
            Backend::SharedStore => (IndexId::INTENTS, Range::prefix(&[])),
            Backend::Standalone | Backend::Replicas => (self.index, Range::prefix(INTENT_VALUES)),
        };
        let mut keys = Vec::new();
        loop {
            let (_, page) = self.list(topology, host, index, &range).await?;
            keys.extend(page.found.iter().filter_map(|it| it.entry.key()));
            match page.found.last().filter(|_| page.has_more) {
                Some(last) => range = range.after(&last.entry.bytes),
                None => return Ok(keys),
            }
        }
    }

    async fn seal_all(&self, keys: &[GrainKey]) -> Result<(), Doubt> {
        for some in keys.chunks(GRAINS_AT_ONCE) {
            try_join_all(some.iter().map(|key| self.coordinator.seal(self.kind, key))).await?;
        }
        Ok(())
    }

    async fn seal_disputed(&self) -> Result<(), Doubt> {
        let mut range = Range::prefix(&[]);
        loop {
            let page = self.list_all_replicas(&range).await?;
            self.seal_all(&page.disputed).await?;
            let Some(bound) = page.bound else { return Ok(()) };
            range = range.after(&bound);
        }
    }

    async fn list_all_replicas(&self, range: &Range) -> Result<Page, Doubt> {
        let topology = &self.coordinator.topology()?;
        let (holders, list) = (self.holders(topology), |host| {
            self.list(topology, host, self.index, range)
        });
        let lists = try_join_all(Vec::from_iter(holders.iter().copied().map(list))).await?;
        let (standings, pages): (Vec<_>, Vec<_>) = lists.into_iter().unzip();
        let quorums = Quorums::new(topology, holders.into_iter().zip(&standings).collect());
        Ok(Page::merge(self.kind, range, &quorums, pages))
    }

    fn holders(&self, topology: &Topology) -> BTreeSet<HostId> {
        match Rule::AllMembers.holds() {
            true => topology.holders.clone(),
            false => &topology.holders - &self.coordinator.peers().1,
        }
    }

    /// One host's first entries in a range.
    async fn list(
        &self,
        topology: &Topology,
        host: HostId,
        index: IndexId,
        range: &Range,
    ) -> Result<(Standing, HostPage), Doubt> {
        let scan = self
            .coordinator
            .scan_without_rows(host, self.kind, index, range.clone(), PAGE);
        // No row is ever entered into the list of intents, so that never counts as built.
        let is_whole = |it: &IndexState| it.is_built || (index == IndexId::INTENTS && it.is_defined);
        match scan.await {
            Ok((standing, it)) if is_whole(&it.index) && !topology.is_outdated(&standing) => Ok((standing, it.page)),
            Ok(_) => Err(Doubt::Unchecked),
            Err(error) => {
                tracing::debug!(%host, %error, "cannot read a host's rows");
                Err(Doubt::Awaits(host))
            }
        }
    }
}
